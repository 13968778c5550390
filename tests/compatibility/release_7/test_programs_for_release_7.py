"""Programs for 0.7.0 that depend on the shape of objects keep working."""

import copy
import pickle
import subprocess
import sys
from dataclasses import dataclass

import msgspec
import pytest
from msgspec.structs import asdict, astuple, replace

from redpaxos import ConflictError, Decision, TrimmedError
from redpaxos.admin.health import Health
from redpaxos.admin.overview import node_row
from redpaxos.node import NodeConfig
from redpaxos.paxos.settings import Settings
from redpaxos.paxos.values import Entry
from redpaxos.rpc.log_reader import LoggedCommand
from redpaxos.testing import LocalCluster
from redpaxos.textbook import Acceptor, Network, Prepare, Proposer, Recording, memory_network

pytestmark = pytest.mark.slow

# Prints the fields of the pickled structs on its input, and then their pickles.
_REPICKLE = """
import pickle, sys
found = pickle.load(sys.stdin.buffer)
pickle.dump(([each.__struct_fields__ for each in found], found), sys.stdout.buffer)
"""


@pytest.fixture(scope="module")
def results():
    """Return one result of each kind that has gained attributes since 0.7.0, with the value of one such attribute."""
    with LocalCluster("memory") as nodes, nodes.connect() as client:
        (decision,) = client.stream("ann").append(1, id="x")
        (entry,) = client.entries()
        (command,) = [each for slot in client.slots() for each in slot.actions if isinstance(each, LoggedCommand)]
    network = memory_network()
    with Recording(network) as recording, Acceptor.start(network, 1, [1]), Proposer.start(network, 1, [1]) as proposer:
        proposer.propose("blue", id="x", timeout=60)
        event = recording.wait_for("accept", timeout=60)
    return [(decision, "version", 1), (entry, "stream", "ann"), (command, "stream", "ann"), (event, "ids", ("x",))]


def in_release_7(releases, structs, protocol=pickle.DEFAULT_PROTOCOL):
    """Return the fields that 0.7.0 finds in pickles of these structs, and the structs as it pickles them again."""
    command = [*releases[7].prefix, sys.executable, "-c", _REPICKLE]
    answer = subprocess.run(command, input=pickle.dumps(structs, protocol), stdout=subprocess.PIPE, check=True)
    return pickle.loads(answer.stdout)  # noqa: S301


@pytest.mark.parametrize("protocol", [0, pickle.HIGHEST_PROTOCOL])
def test_results_have_the_fields_of_release_7_and_their_pickles_open_in_both_releases(results, releases, protocol):
    structs = [struct for struct, _, _ in results]
    fields, returned = in_release_7(releases, structs, protocol)
    assert fields == [tuple(asdict(struct)) for struct in structs]
    assert returned == structs
    assert list(map(hash, returned)) == list(map(hash, structs))


def test_pickled_settings_open_in_both_releases(releases):
    config = NodeConfig("n1", "test", ("n1",), settings=Settings(kept_entry_count=4, retention_days=2))
    assert in_release_7(releases, [config])[1] == [config]


def test_pickles_and_copies_keep_the_attributes_that_are_not_fields(results):
    for struct, name, value in results:
        for each in (struct, copy.copy(struct), copy.deepcopy(struct), pickle.loads(pickle.dumps(struct))):  # noqa: S301
            assert (type(each), getattr(each, name)) == (type(struct), value)
            assert each == type(struct)(*astuple(struct))


@pytest.mark.parametrize("options", [{}, {"gc": False}, {"dict": False}, {"dict": True}, {"weakref": True}], ids=str)
def test_a_subclass_of_a_result_may_have_any_options_and_any_fields(results, options):
    for struct, name, _ in results:
        kind = msgspec.defstruct("Own", [(name, str, "")], bases=(type(struct),), **options)
        own = kind(*astuple(struct), "own")
        assert copy.copy(own) == copy.deepcopy(own) == own
        assert getattr(own, name) == "own"


def test_a_subclass_of_a_result_may_assign_an_attribute_with_a_new_name(results):
    for struct, name, _ in results:
        kind = msgspec.defstruct("Own", [], bases=(type(struct),), dict=True, frozen=False)
        own = kind(*astuple(struct))
        setattr(own, name, "own")
        assert getattr(own, name) == "own"


@pytest.mark.parametrize(("base", "arguments"), [(TrimmedError, (5,)), (ConflictError, ("text", 5))])
def test_a_subclass_of_an_error_may_have_a_stream_of_its_own(base, arguments):
    class Assigning(base):
        def __init__(self):
            self.stream = "own"
            super().__init__(*arguments)

    class ReadOnly(base):
        stream = property(lambda _: "own")

    for error in (Assigning(), ReadOnly(*arguments)):
        assert (error.stream, str(error)) == ("own", str(base(*arguments)))


def test_a_subclass_of_a_network_may_assign_settings_of_its_own():
    class Configured(Network):
        def __init__(self):
            self.settings = "the application's"
            super().__init__(memory_network().connect)

    network = Configured()
    with Acceptor.start(network, 1, [1]):
        assert network.settings == "the application's"


def test_a_copy_of_a_message_has_the_slots_of_its_subclass():
    @dataclass(frozen=True, slots=True)
    class Tagged(Prepare):
        tag: str = ""

    message = Tagged(*[1] * len(Prepare.__match_args__), tag="own")
    assert copy.copy(message) == copy.deepcopy(message) == message


def test_copying_a_subclass_of_a_decision_does_not_initialize_it_again():
    initialized = []

    class Counted(Decision, frozen=True):
        def __post_init__(self):
            initialized.append(self.id)

    copy.copy(Counted("a", (1, "n1"), 0, 1, "id", True, b'"a"'))
    assert initialized == ["id"]


def test_an_entry_is_an_instance_of_its_former_class(results):
    match results[1][0]:
        case Entry(revision, _, _, entry_id, value):
            assert (revision, entry_id, value) == (1, "x", b"1")
        case other:
            pytest.fail(f"{other} does not match")


def test_the_overview_has_the_released_word_for_the_server_in_use():
    with LocalCluster("memory") as nodes, nodes.connect() as client:
        report = client.status()[0] | {"servers": [{"address": "redis:6379", "state": "carries"}]}
    assert node_row(Health([report]), report["node"], ("Redis",)) == ["redis:6379 carries"]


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
