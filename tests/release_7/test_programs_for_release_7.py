"""Programs for 0.7.0 that depend on the shape of objects keep working."""

import copy
from dataclasses import dataclass

import msgspec
from msgspec.structs import asdict, astuple, replace

from redpaxos import TrimmedError
from redpaxos.paxos.values import Entry
from redpaxos.testing import LocalCluster
from redpaxos.textbook import Acceptor, Network, Proposer, memory_network


def test_an_entry_still_has_six_fields_and_equals_one_that_was_built_from_them():
    with LocalCluster() as nodes, nodes.connect() as client:
        client.stream("ann").append(1, id="x")
        (entry,) = client.entries()
    revision, slot, ballot, entry_id, value, count = astuple(entry)
    assert list(asdict(entry)) == ["revision", "slot", "ballot", "id", "value", "count"]
    assert len(msgspec.msgpack.decode(msgspec.msgpack.encode(entry))) == 6
    built = Entry(revision, slot, ballot, entry_id, value, count)
    assert entry == built == copy.deepcopy(entry) != replace(entry, value=b"2")
    assert len({entry, replace(entry)}) == 1
    assert (entry.stream, entry.version, replace(entry).stream) == ("ann", 1, "")
    assert copy.deepcopy(entry).time == entry.time > 0


def test_a_network_may_have_settings_of_its_own():
    @dataclass(frozen=True)
    class Configured(Network):
        settings: str = "the application's"

    network = Configured(memory_network().connect)
    with Acceptor.start(network, 1, [1]), Proposer.start(network, 1, [1]) as proposer:
        assert proposer.propose("blue").value == "blue"


def test_a_trimmed_error_that_skips_the_base_constructor_has_its_message():
    class OwnError(TrimmedError):
        def __init__(self):
            self.first_revision = 5

    assert "revision 5" in str(OwnError())
