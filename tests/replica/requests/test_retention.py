"""The leader decides what to trim, and all replicas, including lagging ones, get the same revisions and ids."""

import pytest

from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import HEARTBEAT, Chosen, Expired, Propose, StartCampaign, StepDown
from redpaxos.protocol.messages.log import LogStart, TrimLog
from redpaxos.protocol.messages.wire import (
    AskChosen,
    ChosenPage,
    Decided,
    Promise,
    Vote,
)
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Horizon, Truncated
from redpaxos.protocol.values import Command, Trim, Upgrade
from redpaxos.replica.assembly import assemble_learner, assemble_proposer
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.retention import Retention
from tests.helpers.node_context import FIRST
from tests.replica.execution.stored_slots import number_from_store
from tests.replica.requests.retention_node import DAY, Node, command, leading


def test_trimmed_values_leave_the_store_and_a_late_reader_is_told_where_the_log_begins():
    leader = leading("a", "bc", "d")
    assert LogStart(7, 1, 5) in leader.receive(TrimLog(7, 3, False), "c")
    assert leader.receive(TrimLog(7, 3, False), "c") == [LogStart(7, 3, 5)]
    for _ in range(2):
        assert (leader.read(2), leader.read(3)) == (LogStart(7, 3, 5), [(3, "c"), (4, "d")])
        assert [command(name).value in leader.stored() for name in "abcd"] == [False, False, True, True]
        leader.restart()


def test_nothing_is_trimmed_beyond_the_end_or_by_a_node_that_does_not_lead():
    leader = leading("a")
    assert leader.receive(TrimLog(7, 3, False), "c") == leader.receive(TrimLog(7, 2, True), "c") == [LogStart(7, 1, 2)]
    leader.receive(Propose((Trim(9, 9), Trim(2, 2, is_beginning=True))))
    leader.receive(StepDown())
    assert leader.receive(TrimLog(7, 2, False), "c") == []
    assert leader.read(1) == [(1, "a")]


def test_an_empty_log_can_begin_later():
    leader = leading()
    leader.receive(TrimLog(7, 500, True), "c")
    assert assemble_learner(leader.context, LOG, leader.store).role(Replica).next_revision == 500
    assert leader.propose(command("a"))[0].revision == 500


def test_a_new_cluster_answers_a_trim_and_begins_later_before_its_first_write():
    leader = Node(assemble_proposer, "p1")
    leader.receive(StartCampaign(ZERO))
    for acceptor in ("a1", "a2"):
        leader.receive(Promise(FIRST, 0, END_SLOT, ()), acceptor)
    assert leader.receive(TrimLog(7, 1, False), "c") == [LogStart(7, 1, 1)]
    assert leader.replica.next_slot == 0
    leader.receive(TrimLog(7, 500, True), "c")
    assert leader.replica.executor.release == RELEASE
    leader.restart()
    assert leader.replica.next_revision == 500


def test_the_id_of_a_trimmed_entry_is_used_until_it_expires():
    leader = leading("a", "b", duplicate_window_days=2)
    leader.receive(TrimLog(7, 2, False), "c")
    leader.wait(1.5)
    again, other = leader.propose(command("a"), Command("a", b"0"))
    assert (again.revision, again.value, other.revision, other.value) == (
        1,
        command("a").value,
        1,
        trimmed_value(again.value),
    )
    leader.wait(1)
    assert [leader.propose(command(name))[0].revision for name in "aab"] == [3, 3, 2]


@pytest.mark.parametrize("setting", [{"retention_entries": 2}, {"retention_bytes": 20}, {"retention_days": 1}], ids=str)
def test_a_setting_keeps_the_latest_entries(setting):
    leader = leading("ab", "c", **setting)
    leader.receive(TrimLog(7, 2, False), "c")
    leader.wait(0.7)
    leader.propose(command("d"), command("e"))
    leader.wait(0.7)
    assert leader.read(1) == LogStart(7, 4, 6)
    end_slot = leader.replica.next_slot
    leader.wait()
    assert leader.replica.next_slot == end_slot


def test_a_replica_that_is_behind_executes_purged_slots_and_shows_no_digest():
    leader, late = leading("a", "bab", "cd", page_bytes=1), Node()
    leader.receive(TrimLog(7, 4, False), "c")
    for _ in range(4):
        late.learn_from(leader)
    assert (late.read(3), late.read(4)) == (LogStart(7, 4, 5), [(4, "d")])
    assert [late.store.revision_of(LOG, name) for name in "abcd"] == [1, 2, 3, 4]


def test_a_leader_that_is_behind_neither_disputes_nor_spreads_a_purged_slot():
    ahead, late = leading("a"), Node(assemble_proposer, "p1")
    votes = tuple(Vote(slot.slot, ZERO, slot.value) for slot in ahead.store.learned(LOG, 0, 1000))
    ahead.receive(TrimLog(7, 2, False), "c")
    late.receive(StartCampaign(ZERO))
    for acceptor in ("a1", "a2"):
        late.roles.handle(acceptor, Promise(FIRST, 0, END_SLOT, votes))
    (page,) = ahead.receive(AskChosen(0), "p1")
    said = late.receive(ChosenPage(0, page.values[:2], 2, (), page.numberings[:2], page.horizon), "a1")
    assert [one.slot for one in said if isinstance(one, Decided)] == [0]


def test_a_replica_that_skips_expired_ids_takes_the_revisions_from_the_others():
    leader, late = leading("a", "b", "ac", "ad", page_bytes=1), Node()
    repeating = Decided(FIRST, 4, leader.store.learned(LOG, 4, 1)[0].value)
    leader.store.write([Truncated(LOG, 3)], sync=True)
    leader.receive(Propose((Trim(3, 2),)))
    assert [leader.store.revision_of(LOG, name) for name in "ab"] == [None, 2]
    late.learn_from(leader)
    late.learn_from(leader)
    late.receive(Decided(FIRST, 0, encode_batch(FIRST, (Upgrade(RELEASE),))))
    assert late.replica.next_slot == 0, "its store has moved on, so it executes nothing before it restarts"
    late.restart()
    assert late.replica.is_without_state
    for _ in range(2):
        late.learn_from(leader)
    late.receive(repeating)
    late.receive(ChosenPage(4, ((FIRST, repeating.value),), 5))
    assert late.replica.next_slot == 4, "it cannot know that the slot repeats an id"
    for _ in range(2):
        late.learn_from(leader)
    number_from_store(late, command("b"), command("a"))
    assert late.read(3) == [(3, "c"), (4, "d"), (5, "a")]


def test_a_replica_whose_horizon_is_ahead_of_its_log_starts_without_state():
    late = Node()
    late.store.write([Horizon(LOG, 7, 5, 5)], sync=True)
    late.restart()
    assert late.replica.is_without_state


def test_the_bytes_from_before_a_restart_count_too():
    leader = leading("ab", "c", "d", retention_bytes=30)
    leader.restart()
    leader.receive(StartCampaign(FIRST))
    for acceptor in ("a1", "a2"):
        leader.receive(Promise(FIRST.above("p1"), 0, END_SLOT, ()), acceptor)
    leader.propose(command("e"))
    leader.wait()
    assert leader.read(1) == LogStart(7, 3, 6)


def test_an_entry_that_is_not_in_the_store_yet_counts_as_young():
    leader = leading(retention_days=1)
    leader.replica.handle("p1", Chosen(leader.replica.next_slot, FIRST, encode_batch(FIRST, (command("a"),))))
    leader.context.time.milliseconds += 2 * DAY
    retention = leader.roles.role(Retention)
    assert leader.replica.next_revision == 2
    proposed = [message for _ in range(10) for message in retention.handle("p1", Expired(HEARTBEAT)).send_local]
    assert proposed == [Propose((Trim(1, 1),))], "it only records the clock"


@pytest.mark.parametrize("setting", ["retention_days", "duplicate_window_days"])
def test_a_quiet_log_ages_across_restarts(setting):
    leader, ballot = leading("a", **{setting: 1}), FIRST
    if setting == "duplicate_window_days":
        leader.receive(TrimLog(7, 2, False), "c")
    for has_aged in (False, False, True):
        leader.wait()
        leader.wait(0.4)
        horizon = leader.replica.horizon
        assert (
            horizon.first_id_revision if setting == "duplicate_window_days" else horizon.first_revision
        ) == 1 + has_aged
        leader.restart()
        leader.receive(StartCampaign(ballot))
        ballot = ballot.above("p1")
        for acceptor in ("a1", "a2"):
            leader.receive(Promise(ballot, leader.replica.next_slot, END_SLOT, ()), acceptor)


def test_a_quiet_log_in_which_nothing_ages_gets_no_slots():
    leader = leading("a")
    end_slot = leader.replica.next_slot
    leader.wait(5)
    assert leader.replica.next_slot == end_slot
