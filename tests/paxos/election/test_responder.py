"""The election responder, the acceptor's side of an election: it responds to heartbeats and pre-votes."""

import pytest

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.election.leader_timeout import LEADER_TIMEOUT
from redpaxos.paxos.election.responder import ElectionResponder
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, Send, sending
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.leadership import Resigned
from redpaxos.protocol.messages.local import Expired
from redpaxos.protocol.messages.wire import Accept, Echo, Heartbeat, Prepare, Probe, ProbeReply
from redpaxos.protocol.store.records import KnownChosen
from tests.helpers.node_context import FIRST, SETTINGS, context, empty_store, started

LEADER = Ballot(3, "p2")


def new_responder(acceptor: Acceptor | None = None, priority: int = 0, time=None) -> ElectionResponder:
    """Return a responder that has seen no leader."""
    return ElectionResponder(context("a1", priority=priority, time=time), acceptor or Acceptor(LOG, empty_store("a1")))


@pytest.fixture
def responder() -> ElectionResponder:
    """Return a responder that has received a heartbeat from LEADER."""
    responder = new_responder()
    responder.handle("p2", Heartbeat(LEADER, 5))
    return responder


def test_a_responder_that_has_seen_no_leader_says_so() -> None:
    assert new_responder().handle("p1", Probe(4)) == sending("p1", ProbeReply(4, False, ZERO, 0))


def test_a_restarted_responder_reports_the_chosen_slots_of_its_store() -> None:
    store_reader = empty_store("a1")
    store_reader.write([KnownChosen(LOG, 7)], sync=True)
    responder = new_responder(Acceptor(LOG, store_reader))
    assert responder.handle("p1", Probe(4)) == sending("p1", ProbeReply(4, False, ZERO, 7))
    responder.handle("p2", Heartbeat(LEADER, 9))
    assert responder.handle("p1", Probe(5)) == sending("p1", ProbeReply(5, True, LEADER, 9))


def test_a_heartbeat_is_echoed_and_remembered_for_less_than_an_election_timeout() -> None:
    effects = new_responder().handle("p2", Heartbeat(LEADER, 5))
    assert effects.send == (Send("p2", Echo(LEADER)),)
    assert started(effects)[LEADER_TIMEOUT].after_seconds < SETTINGS.election_timeout_seconds


def test_an_echo_returns_the_bit_of_its_heartbeat() -> None:
    assert new_responder().handle("p2", Heartbeat(LEADER, 5, bit=True)).send == (Send("p2", Echo(LEADER, True)),)


def test_a_heartbeat_that_requests_no_echo_gets_none_but_still_counts() -> None:
    responder = new_responder()
    effects = responder.handle("p2", Heartbeat(LEADER, 5, wants_echo=False))
    assert effects.send == ()
    assert LEADER_TIMEOUT in started(effects)
    assert responder.handle("p1", Probe(4)) == sending("p1", ProbeReply(4, True, LEADER, 5))


def test_a_pre_vote_reply_reports_a_live_leader(responder: ElectionResponder) -> None:
    assert responder.handle("p1", Probe(4)) == sending("p1", ProbeReply(4, True, LEADER, 5))


def test_a_silent_leader_is_considered_dead(responder: ElectionResponder) -> None:
    assert responder.handle("a1", Expired("retry")) == NOTHING
    assert responder.handle("a1", Expired(LEADER_TIMEOUT)) == NOTHING
    assert responder.handle("p1", Probe(4)) == sending("p1", ProbeReply(4, False, LEADER, 5))


def test_a_leader_of_a_lower_ballot_gets_no_echo_but_its_chosen_slots_are_noted(responder: ElectionResponder) -> None:
    assert responder.handle("p1", Heartbeat(FIRST, 6)) == NOTHING
    assert responder.handle("p1", Probe(4)) == sending("p1", ProbeReply(4, True, LEADER, 6))


def test_a_heartbeat_that_the_owner_of_its_ballot_did_not_send_gets_no_echo(responder: ElectionResponder) -> None:
    assert responder.handle("p9", Heartbeat(Ballot(9, "p1"), 0)) == NOTHING
    assert responder.highest == LEADER


def test_a_leaders_proposals_count_as_heartbeats(responder: ElectionResponder) -> None:
    assert responder.handle("p2", Accept(LEADER, 0, b"", 0)) == NOTHING
    assert LEADER_TIMEOUT in started(responder.handle("a1", Expired(LEADER_TIMEOUT)))
    assert responder.handle("p1", Probe(1)) == sending("p1", ProbeReply(1, True, LEADER, 5))
    assert responder.handle("a1", Expired(LEADER_TIMEOUT)) == NOTHING
    assert responder.handle("p1", Probe(2)) == sending("p1", ProbeReply(2, False, LEADER, 5))


def test_proposals_of_other_nodes_do_not_count_for_the_leader(responder: ElectionResponder) -> None:
    responder.handle("p1", Accept(FIRST, 0, b"", 0))
    responder.handle("p1", Accept(LEADER, 0, b"", 0))
    assert responder.handle("a1", Expired(LEADER_TIMEOUT)) == NOTHING


def test_late_heartbeats_of_a_leader_that_resigned_are_ignored(responder: ElectionResponder) -> None:
    assert responder.handle("p2", Resigned(LEADER)) == NOTHING
    assert responder.handle("p1", Probe(1)) == sending("p1", ProbeReply(1, False, LEADER, 5))
    assert responder.handle("p2", Heartbeat(LEADER, 5)) == NOTHING
    higher = Ballot(4, "p1")
    assert responder.handle("p1", Heartbeat(higher, 5)).send == (Send("p1", Echo(higher)),)


@pytest.mark.parametrize(("source", "ballot"), [("p3", LEADER), ("p1", FIRST)])
def test_only_the_leader_itself_can_resign(responder: ElectionResponder, source: str, ballot: Ballot) -> None:
    assert responder.handle(source, Resigned(ballot)) == NOTHING
    assert responder.handle("p1", Probe(1)) == sending("p1", ProbeReply(1, True, LEADER, 5))


def test_each_heartbeat_of_the_leader_is_echoed(responder: ElectionResponder) -> None:
    effects = responder.handle("p2", Heartbeat(LEADER, 5))
    assert effects.send == (Send("p2", Echo(LEADER)),)
    assert LEADER_TIMEOUT in started(effects)


def test_a_timer_of_another_role_is_ignored(responder: ElectionResponder) -> None:
    responder.handle("a1", Expired("retry"))
    assert responder.handle("p1", Probe(4)) == sending("p1", ProbeReply(4, True, LEADER, 5))


def test_proposals_before_the_first_heartbeat_do_not_count() -> None:
    responder = new_responder()
    responder.handle("p2", Accept(LEADER, 0, b"", 0))
    responder.handle("p2", Heartbeat(LEADER, 5))
    assert responder.handle("a1", Expired(LEADER_TIMEOUT)) == NOTHING
    assert responder.handle("p1", Probe(1)) == sending("p1", ProbeReply(1, False, LEADER, 5))


def test_a_pre_vote_reply_reports_the_priority_of_the_node() -> None:
    assert new_responder(priority=7).handle("p1", Probe(1)) == sending("p1", ProbeReply(1, False, ZERO, 0, 7))


def test_a_leader_is_considered_dead_one_timeout_after_its_last_proposal() -> None:
    responder = new_responder(time=(time := CycleTime()))
    time.milliseconds = 1000
    responder.handle("p2", Heartbeat(LEADER, 0))
    time.milliseconds = 1060
    responder.handle("p2", Accept(LEADER, 0, b"", 0))
    assert started(responder.handle("a1", Expired(LEADER_TIMEOUT)))[LEADER_TIMEOUT].after_seconds == 0.06
    assert responder.handle("a1", Expired(LEADER_TIMEOUT)) == NOTHING


def test_a_pre_vote_reply_reports_the_promised_ballot_regardless_of_the_leader() -> None:
    """PMS 2.2: a proposal number is used once. So a node that forgot that it led with one must go above it."""
    acceptor = Acceptor(LOG, empty_store("a1"))
    responder = new_responder(acceptor)
    responder.handle("p1", Heartbeat(FIRST, 0))
    for ballot, highest in ((LEADER, LEADER), (Ballot(5, "p1"), Ballot(5, "p1"))):
        acceptor.handle(ballot.node, Prepare(ballot, 0))
        assert responder.handle("p3", Probe(1)) == sending("p3", ProbeReply(1, True, highest, 0))
    higher = Ballot(6, "p2")
    responder.handle("p2", Heartbeat(higher, 0))
    assert responder.handle("p3", Probe(1)) == sending("p3", ProbeReply(1, True, higher, 0))
