"""What the health check reports about the nodes' logs and their background checks."""

import pytest

from redpaxos.admin.health import Health
from redpaxos.admin.replicas import replica_warnings
from tests.helpers.reports import MEMBERS, answer, answers


def health_with(**of_n2):
    own = {"slot_revisions": [[256, 300], [272, 320], [280, 330]]}
    return Health([*answers("n1", **own), *answers("n2", **of_n2), *answers("n3")])


@pytest.mark.parametrize(
    "revisions", [[[280, 329]], [[280, 331]], [[256, 301], [900, 1000]], [[281, 329]], [[100, 301]]]
)
def test_a_cluster_is_unhealthy_while_two_nodes_have_revisions_of_different_logs(revisions):
    health = health_with(slot_revisions=revisions)
    assert not health.healthy
    assert health.line.startswith("the logs differ: slot ")
    assert "on n1" in health.line
    assert "on n2" in health.line


@pytest.mark.parametrize("revisions", [[], [[280, 330]], [[256, 300], [281, 330], [900, 1000]], [[100, 300]]])
def test_nodes_at_different_slots_of_one_log_agree(revisions):
    assert health_with(slot_revisions=revisions).healthy


def test_damaged_rows_are_a_warning():
    (warning,) = health_with(damaged_rows=2).early_warnings()
    assert (warning.node, warning.kind) == ("n2", "store_damaged")
    assert "start the other nodes" in warning.text


def test_an_overdue_check_is_a_warning_and_a_repair_is_noted():
    health = health_with(is_scrub_overdue=True, repaired_rows=1)
    assert [warning.kind for warning in health.early_warnings()] == ["scrub_overdue"]
    assert list(health.load_notes()) == ["n2 repaired damaged rows since startup: 1; check its disk"]


def test_the_check_of_a_node_is_as_old_as_that_of_its_slower_actor():
    acceptor, proposer = answers("n1", scrub_age_seconds=5)
    assert Health([acceptor, proposer]).nodes["n1"].scrub_age_seconds is None
    assert Health([acceptor | {"scrub_age_seconds": 9}, proposer]).nodes["n1"].scrub_age_seconds == 9


@pytest.mark.parametrize(
    ("has_deleted", "has_state", "kinds"), [(True, False, ["replicas_few"]), (True, True, []), (False, False, [])]
)
def test_too_few_copies_of_deleted_votes_are_a_warning(has_deleted, has_state, kinds):
    acceptors = [answer(name, relies_on_replicas=has_deleted) for name in MEMBERS]
    replicas = [
        answer("p1", "proposer", has_state=True),
        answer("l1", "learner", has_state=has_state),
    ]
    assert [warning.kind for warning in replica_warnings(Health(acceptors + replicas))] == kinds
