"""Long work shows its progress and its end, and casts no suspicion on the nodes that respond."""

import logging

import pytest

from redpaxos.admin.health import Health
from redpaxos.admin.members.changes import member_states
from redpaxos.node.progress_log import ProgressLog
from tests.helpers.logs import own_records
from tests.helpers.reports import MEMBERS, answers

CHANGED = {"membership": {"number": 1, "members": MEMBERS}}
NEW = CHANGED | {"admitted": False, "acquaintances_needed": 2}
COPYING = {"slots": 1000, "required_slots": 3000, "known_end": 4000, "has_state": False}
QUARTER = "copies the log: 1,000 of 4,000 slots (25 %)"


def cluster(state, others=("n1", "n2")):
    return Health([*answers("n3", **state), *(each for name in others for each in answers(name, **CHANGED))])


@pytest.mark.parametrize(
    ("state", "text"),
    [
        (COPYING, QUARTER),
        (COPYING | {"has_state": True}, QUARTER),
        ({"has_state": False, "snapshot_draft_bytes": 7_000_000}, "copies a snapshot: 7.0 MB so far"),
        ({"received_vote_bytes": 2_500_000}, "reads the votes of the others: 2.5 MB so far"),
    ],
)
def test_each_stage_of_a_replacement_has_numbers(state, text):
    health = cluster(NEW | state)
    assert member_states(health.reports[0].membership, health.reports)["n3"] == text
    assert f"new member: n3 {text}; keep the other members running" in health.line
    assert "has stopped" not in health.line
    alone = cluster(NEW | state, others=())
    assert alone.why_not_ready("n3").endswith(text.partition(":")[2])
    assert text in alone.why_unhealthy("n3")


def test_the_verdict_still_points_to_the_others_if_one_does_not_respond():
    assert "n3 waits for n1, n2; if one of these has stopped" in cluster(NEW | COPYING, others=("n1",)).line


def test_a_member_that_was_down_shows_its_progress_too():
    assert cluster(CHANGED | COPYING).why_not_ready("n3").endswith(QUARTER)


@pytest.mark.parametrize(
    ("state", "notes", "advice"),
    [
        ({}, [], "or trim the log"),
        ({"undeleted_entries": 5000}, ["n1 deletes trimmed entries: 5,000 left"], "wait while it deletes"),
        ({"returning_bytes": 10**8}, ["n1 returns free space to the file system: 100 MB left"], "wait while it"),
        ({"unreturnable_bytes": 0}, [], "trim the log and then run redpaxos log wipe"),
        ({"unreturnable_bytes": 10**9}, [], "1,000 MB are free"),
    ],
)
def test_a_low_disk_gets_the_advice_that_works(state, notes, advice):
    health = Health(answers("n1", disk_bytes=10**9, disk_free_bytes=1000, **state))
    [warning] = health.early_warnings()
    assert list(health.load_notes()) == notes
    assert advice in warning.text


@pytest.mark.parametrize(
    ("state", "check_count", "events"),
    [
        (COPYING, 8, ["copying", "copying", "copied"]),
        ({"undeleted_entries": 5}, 2, ["freeing_space", "space_freed"]),
        ({"undeleted_entries": 5}, 1, []),
    ],
)
def test_a_node_logs_long_work_periodically_and_its_end_once(caplog, state, check_count, events):
    caplog.set_level(logging.INFO, "redpaxos")
    log = ProgressLog()
    for each in [state] * check_count + [{}] * 3:
        log.note(Health(answers("n1", **each)).reports[0])
    assert [record.event for record in own_records(caplog)] == events
