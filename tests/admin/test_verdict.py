"""The typed report and the health assessment, from synthetic responses."""

import pytest

from redpaxos.admin.health import Health
from redpaxos.admin.overview import node_row
from redpaxos.admin.report import read_reports
from tests.helpers.reports import answer, answers

ALL = [*answers("n1"), *answers("n2"), *answers("n3")]
LEADERLESS = {"leader": "", "phase": "idle"}


def test_a_report_of_another_release_is_parsed_despite_unknown_or_missing_keys():
    later = {
        "novelty": [1],
        "syncs": {"p99": 2},
        "servers": [{"address": "a", "zone": "b"}],
        "membership": {"number": 2, "era": 1},
    }
    old, new = read_reports([{"node": "n1", "kind": "acceptor"}, answer("n2", "archivist", release=9, **later)])
    assert (old.release, old.slots, old.awaits_admission, old.lacks_state) == (1, None, False, False)
    assert (new.release, new.membership.number, new.as_json()["actors"]["archivist"]["novelty"]) == (9, 2, [1])


def test_the_counts_of_a_nodes_actors_are_added():
    acceptor, proposer = answers("n1", refused={"forged": 1}, dropped=2)
    (report,) = read_reports([acceptor | {"refused": {"forged": 2, "group": 1}, "dropped": 3}, proposer])
    assert (report.refused, report.dropped) == ({"forged": 3, "group": 1}, 5)


def test_a_complete_cluster_is_healthy_without_remarks():
    health = Health(ALL)
    assert (health.healthy, health.absences(), health.line) == (
        True,
        [],
        "n1 is the leader with ballot 1.n1; 3 of 3 acceptors respond, which is a quorum",
    )


@pytest.mark.parametrize(
    ("state", "why"),
    [
        (LEADERLESS, ""),
        (LEADERLESS | {"refused_members": {"n2": "the tag is wrong"}}, ""),
        (
            {
                "refused_members": {"n2": "the tag is wrong"},
                "refused_leader": "n2: the tag is wrong",
                "up_seconds": 0.1,
            },
            "",
        ),
        (LEADERLESS | {"up_seconds": 0.1}, "it has just started"),
        (LEADERLESS | {"refused_leader": "n1: \x1b[2J"}, r"it rejects messages from the leader n1: \x1b[2J"),
        (
            LEADERLESS | {"refused_members": {"n1": "tag", "n2": "tag"}},
            "it has no quorum, because it rejects messages from n1, n2",
        ),
        ({"is_mute": True}, "it receives messages, but its own do not arrive"),
        ({"known_end": 5010}, "it is 5000 slots behind"),
    ],
    ids=[
        "alone",
        "alone beside a bad node",
        "following beside a bad node",
        "new",
        "secret",
        "no quorum",
        "ACL",
        "behind",
    ],
)
def test_a_node_is_ready_by_its_own_report_unless_a_cluster_works_without_it(state, why):
    found = Health(answers("n3", **state)).why_not_ready("n3")
    assert found.startswith(why)
    assert bool(found) == bool(why)


@pytest.mark.parametrize(("silent", "named"), [("acceptor", "n3 is missing"), ("proposer", "n3 is not ready")])
def test_a_member_with_one_silent_actor_is_named(silent, named):
    health = Health(each for each in ALL if (each["node"], each["kind"]) != ("n3", silent))
    assert health.absences() == [f"{named}: no response from its {silent} in time: its disk may be stalled"]
    assert node_row(health, "n3", ("state", "phase")) == ["stalled", "stalled"]


def test_the_health_summary_warns_when_one_more_failure_would_stop_the_cluster():
    assert Health(ALL[:4]).line.endswith("; one more failure would stop the cluster")
    assert (
        Health([*answers("n1"), answer("n2"), answer("n3")])
        .redundancy_warning()
        .startswith("the loss of n1 would stop the cluster")
    )


def test_the_most_up_to_date_replica_determines_whether_a_restore_is_finished():
    assert not Health([*answers("n1", slots=11, is_half_restored=True), *answers("n2")]).healthy
    assert Health([*answers("n1"), *answers("n2", slots=9, is_half_restored=True)]).healthy


def test_bootstrap_names_the_member_that_is_not_an_acceptor():
    waiting = [
        answer(node, admitted=False, acquainted=[other], acquaintances_needed=2)
        for node, other in (("n1", "n2"), ("n2", "n1"))
    ]
    health = Health([*waiting, answer("n3", "proposer")])
    for line in (health.line, health.why_unhealthy("n1")):
        assert "for n3; --members may name only acceptors, but there is none on n3" in line


NEW = {"release": 16, "highest_release": 16, "cluster_release": 15, "slots": 0, "promised": [0, ""]}


@pytest.mark.parametrize(
    "reports",
    [
        [answer(node, **NEW, admitted=False) for node in ("n1", "n2")],
        [*(answer(node, **NEW, admitted=False) for node in ("n1", "n2")), answer("n3", "learner", **NEW)],
        [answer(node, **NEW, admitted=True) for node in ("n1", "n2", "n3")],
    ],
    ids=["a member is missing", "a member is no acceptor", "nobody proposes"],
)
def test_a_cluster_that_has_not_bootstrapped_reports_no_release(reports):
    assert (
        Health(reports).release_line() == "the cluster has not been bootstrapped, according to the nodes that respond"
    )


@pytest.mark.parametrize("past", [{"slots": 3}, {"promised": [1, "n1"]}])
def test_an_upgraded_cluster_without_a_leader_does_not_promise_imminent_finalization(past):
    health = Health(answer(node, **NEW | past, admitted=True) for node in ("n1", "n2", "n3"))
    assert (
        health.release_line()
        == "the cluster version is 0.15, and will finalize the upgrade to 0.16 when it has a leader and a quorum"
    )


@pytest.mark.parametrize("state", [{"starting_actors": ["proposer"], "up_seconds": 90}, {"up_seconds": 0.1}])
def test_a_starting_actor_is_not_called_stalled(state):
    health = Health([*ALL[:4], ALL[4] | state])
    assert health.absences() == ["n3 is not ready: its proposer is still starting"]
    assert node_row(health, "n3", ("state", "phase")) == ["starting", "starting"]


@pytest.mark.parametrize("waiting", [(), ("n3",)])
def test_replacing_a_member_is_advised_only_while_a_majority_votes(waiting):
    known = [each | {"stores": {"n2": "b", "n3": "c"}} for each in ALL]
    assert "member replace n3" in Health(known[:4]).missing(waiting)["n3"]
    reasons = Health(known[:2]).missing(waiting).values()
    assert [("replace" in reason, "restore a backup" in reason) for reason in reasons] == [(False, True)] * 2
    assert all(reason.index("back up the survivors") < reason.index("restore") for reason in reasons)


@pytest.mark.parametrize(("state_bytes", "is_full"), [(9743, False), (9744, True), (20_000, True)])
def test_a_cluster_without_space_for_any_key_is_full_before_the_first_rejection(state_bytes, is_full):
    health = Health(each | {"state_bytes": state_bytes, "quota_bytes": 10_000} for each in ALL)
    assert (health.is_full, "is full" in health.line, health.healthy, health.absences()) == (is_full, is_full, True, [])


def test_failing_trial_connections_of_one_actor_are_a_warning():
    acceptor, proposer = answers("n1", servers=[{"address": "a:1"}])
    health = Health([acceptor | {"servers": [{"address": "a:1", "connect_problem": "expired"}]}, proposer])
    (warning,) = health.early_warnings()
    assert (warning.kind, warning.text.endswith("a:1: expired")) == ("redis_connect_failing", True)
    assert not health.why_not_ready("n1")
