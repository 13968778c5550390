"""After a membership change, the start of a learner counts as no rejection, but a wrong list still does."""

import pytest
from msgspec.structs import replace

from redpaxos.event_loop.fast_path.known_senders import KnownSenders
from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.membership.peers import EnvelopeRejectedError, Peers
from redpaxos.protocol.members import first_members
from redpaxos.protocol.messages.membership import Members
from redpaxos.protocol.messages.wire import AskReport
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.node_context import context
from tests.paxos.membership.peer_checks import FOUNDERS, LATER, check

SHOP = "shop.eph-0123456789ab"
BOTH_SIDES = pytest.mark.parametrize(
    ("node", "mine", "source", "theirs"), [("a1", LATER, SHOP, FOUNDERS), (SHOP, FOUNDERS, "a1", LATER)]
)


def peers_of(node, membership, time):
    own = replace(context(node), membership=membership, quorum=membership.quorum, time=time)
    return Peers(own, MemoryStorage("demo", node, "store", 1), "log", lambda channel: 0, KnownSenders())


def counted_as(peers, source, membership, *messages):
    with pytest.raises(EnvelopeRejectedError) as rejected:
        check(peers, source, AskReport(), *messages, quorum=membership.quorum.fingerprint)
    return rejected.value.kind


@BOTH_SIDES
def test_frames_are_dropped_but_count_only_if_the_difference_lasts(node, mine, source, theirs):
    time = CycleTime()
    peers = peers_of(node, mine, time)
    assert {counted_as(peers, source, theirs) for _ in range(100)} == {""}
    time.milliseconds += 5000
    assert counted_as(peers, source, theirs) == "other members"


@BOTH_SIDES
def test_an_unrelated_list_counts_immediately(node, mine, source, theirs):
    peers = peers_of(node, mine, CycleTime())
    typo = first_members(("a1", "a2", "a33"))
    assert counted_as(peers, source, typo, Members(typo)) == "other members"
    assert counted_as(peers, source, theirs) == "other members"


def test_an_ephemeral_node_is_forgotten_once_it_has_the_members():
    time = CycleTime()
    peers = peers_of("a1", LATER, time)
    assert counted_as(peers, SHOP, FOUNDERS, Members(FOUNDERS)) == ""
    check(peers, SHOP, AskReport(), quorum=LATER.quorum.fingerprint)
    time.milliseconds += 5000
    assert counted_as(peers, SHOP, FOUNDERS) == ""
