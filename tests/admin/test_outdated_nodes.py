"""Status, health and doctor name the nodes that must be upgraded."""

import pytest

from redpaxos.admin.doctor import examine_nodes
from redpaxos.admin.health import Health
from redpaxos.protocol.settings import Settings, shared_values
from tests.helpers.reports import answers

OLD = {"release": 9, "highest_release": 9, "cluster_release": 9}
HELD_BACK = {"release": 15, "highest_release": 9, "cluster_release": 9}
WAITING = {"release": 15, "highest_release": 15, "cluster_release": 9}
NEW = {"release": 15, "highest_release": 15, "cluster_release": 15}


def cluster(*versions, **more):
    """Return the health of n1, which leads, n2 and n3, with these versions."""
    common = {"settings": shared_values(Settings())} | more
    return Health(each | own | common for number, own in enumerate(versions, 1) for each in answers(f"n{number}"))


def version_findings(health):
    return [(finding.verdict, finding.text) for finding in examine_nodes(health.reports) if finding.check == "version"]


@pytest.mark.parametrize(
    ("versions", "names"),
    [((OLD, OLD, OLD), "n1, n2, n3"), ((WAITING, HELD_BACK, OLD), "n2, n3"), ((OLD, OLD, NEW), "n1, n2")],
    ids=["all old", "not finalized", "one upgraded alone"],
)
def test_a_cluster_below_version_15_is_unhealthy_and_its_outdated_nodes_are_named(versions, names):
    health = cluster(*versions)
    assert not health.healthy
    assert health.line == f"the cluster version is 0.9, and this client needs 0.15 or later: upgrade {names}"
    ((verdict, text),) = version_findings(health)
    assert (verdict, f"upgrade {names}, and remove any max_cluster_version below 15" in text) == ("warning", True)


def test_a_cluster_works_without_its_one_old_node_which_is_named():
    health = cluster(NEW, NEW, OLD | {"other_versions": {"n1": 21}})
    assert health.healthy
    assert health.line.endswith(
        "2 of 3 acceptors respond, which is a quorum; older nodes cannot participate: upgrade n3; "
        "one more failure would stop the cluster"
    )
    assert health.why_not_ready("n3") == "it runs 0.9, and the cluster version is 0.15: upgrade it"
    assert health.release_line().endswith("upgrade n3")
    ((_, text),) = version_findings(health)
    assert "upgrade n3," in text


def test_an_old_node_is_named_if_the_others_have_no_quorum_without_it():
    line = cluster(NEW, OLD, leader="", phase="idle").line
    assert line.startswith("no quorum: only 1 of 3")
    assert line.endswith("older nodes cannot participate: upgrade n2")


def test_nothing_is_said_about_nodes_that_are_recent_enough():
    health = cluster(NEW, NEW, NEW)
    assert (health.healthy, "upgrade" in health.line, version_findings(health)) == (True, False, [])
