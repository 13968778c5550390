"""Status counts only complete copies on disk, and an incomplete replica is not ready."""

import pytest

from redpaxos.admin.health import Health
from redpaxos.admin.replicas import complete_replicas, copies_lines, replica_warnings, sharing_warnings
from tests.helpers.reports import MEMBERS, answer, answers


def on(machine, *devices):
    """Return the keys with which a node names its disk."""
    return {"machine": machine, "disk": {"machine": machine, "devices": devices}}


def cluster(*, deleted_slots=0, acceptors=None, proposer=None, learner=None):
    """Return the health of three acceptors, a leader and a learner. The dictionaries override their reports."""
    votes = {"deleted_slots": deleted_slots, "relies_on_replicas": bool(deleted_slots)}
    replica = {"has_state": True, "slots": 100}
    leading = {"phase": "leading", "leader": "p1"}
    return Health(
        [
            *(answer(name, **on(name) | votes | (acceptors or {})) for name in MEMBERS),
            answer("p1", "proposer", **on("p1") | replica | leading | (proposer or {})),
            answer("l1", "learner", **on("l1") | replica | (learner or {})),
        ]
    )


def test_a_learner_that_has_all_deleted_slots_is_a_copy_even_if_it_lags():
    health = cluster(deleted_slots=50, learner={"slots": 50})
    assert copies_lines(health) == ["complete copies on disk: 2 (l1, p1), of 2 needed"]
    assert (health.why_unhealthy("l1"), replica_warnings(health)) == ("", [])


@pytest.mark.parametrize("lack", [{"slots": 49}, {"required_slots": 101}, {"has_state": False}])
def test_a_replica_that_lacks_a_deleted_slot_is_not_ready_and_is_no_copy(lack):
    health = cluster(deleted_slots=50, learner=lack)
    assert health.why_not_ready("l1")
    assert health.why_unhealthy("l1")
    assert complete_replicas(health) == ["p1"]
    (warning,) = replica_warnings(health)
    assert (warning.kind, "l1 is catching up" in warning.text) == ("replicas_few", True)


@pytest.mark.parametrize(
    ("name", "lack"), [("p1", {"required_slots": 50}), ("n1", {"required_slots": 50}), ("p1", {"has_state": False})]
)
def test_an_incomplete_proposer_is_not_ready_even_without_a_leader(name, lack):
    assert Health([answer(name, "proposer", leader="", slots=10, **lack)]).why_not_ready(name)


def test_status_says_that_the_disks_grow_because_a_replica_is_in_memory():
    (warning,) = replica_warnings(cluster(learner={"is_in_memory": True}))
    assert warning.kind == "votes_kept"
    assert (
        "their disks grow: only 1 of the 2 needed complete copies are running (p1); l1 runs in memory" in warning.text
    )


def test_acceptors_in_memory_and_an_empty_log_get_no_warning():
    in_memory = {"is_in_memory": True}
    assert not replica_warnings(cluster(acceptors=in_memory, learner=in_memory))
    assert not replica_warnings(cluster(proposer={"slots": 0}, learner=in_memory | {"slots": 0}))


def test_a_learner_that_has_never_heard_the_leader_fails_the_check():
    assert "receives nothing from the leader p1" in cluster(learner={"leader_change_count": 0}).why_unhealthy("l1")


SHOP = on("shop", "sda")
SHOP_OF_OLD_NODE = {"machine": "shop", "disk": None}


@pytest.mark.parametrize(
    ("proposer", "learner"), [(SHOP, SHOP), (SHOP, on("shop")), (SHOP, SHOP_OF_OLD_NODE), (SHOP_OF_OLD_NODE,) * 2]
)
@pytest.mark.parametrize(
    ("deleted_slots", "kind", "risk"), [(0, "votes_kept", "keep all votes"), (50, "replicas_few", "already deleted")]
)
def test_status_names_the_copies_that_share_a_disk(proposer, learner, deleted_slots, kind, risk):
    health = cluster(deleted_slots=deleted_slots, proposer=proposer, learner=learner)
    assert copies_lines(health) == ["complete copies on disk: 1 (l1, p1), of 2 needed", "l1 and p1 share a disk"]
    count, sharing = replica_warnings(health)
    assert (count.kind, sharing.kind) == (kind, "copies_share_disk")
    assert all(part in sharing.text for part in ("l1 and p1 share a disk", risk, "on another disk"))
    assert [warning.node for warning in sharing_warnings(health)] == ["l1", "p1"]


def test_a_replica_on_another_disk_ends_the_warning_once_it_is_complete():
    health = cluster(deleted_slots=50, proposer=SHOP, learner=SHOP)
    reports = [raw for report in health.reports for raw in report.answers.values()]
    for slots, warning_count in ((49, 2), (50, 0)):
        new = answer("l2", "learner", has_state=True, slots=slots, **on("shop", "sdb"))
        assert len(replica_warnings(Health([*reports, new]))) == warning_count


@pytest.mark.parametrize("learner", [SHOP, SHOP_OF_OLD_NODE])
def test_a_cluster_on_one_disk_is_described_but_gets_no_warning(learner):
    health = cluster(deleted_slots=50, acceptors=SHOP, proposer=SHOP, learner=learner)
    assert copies_lines(health) == [
        "complete copies on disk: 2 (l1, p1), of 2 needed",
        "l1 and p1 share a disk, which holds all members",
    ]
    assert replica_warnings(health) == []


def test_members_that_share_a_disk_are_named_if_another_has_its_own():
    disks = {"n1": SHOP, "n2": on("n2"), "n3": SHOP}
    health = Health(raw | disk for node, disk in disks.items() for raw in answers(node))
    (warning,) = replica_warnings(health)
    assert warning.kind == "members_share_disk"
    assert warning.text.startswith("the members n1 and n3 share a disk")
    assert warning.text.endswith("redpaxos member replace")
