"""Which clusters a wipe refuses, judged by the replies of their running stores."""

import pytest

from redpaxos.client.wipe_checks import absent_nodes, why_needed, why_no_quorum, why_too_few_copies
from redpaxos.protocol.disks import Disk
from redpaxos.protocol.messages.wipes import WipeProgress, store_of
from redpaxos.rpc.wipe_polls import Store

# The first letter of a node's name says which actors it has. A node with an m is in memory.
ACTORS = {"n": ("acceptor", "proposer"), "a": ("acceptor",), "p": ("proposer",), "l": ("learner",), "m": ("learner",)}


def replies(running, absent="", disk_of=Disk):
    names = f"{running} {absent}".split()
    members = tuple(name for name in names if name[0] in "na")
    others = tuple(name for name in names if name[0] in "pl")
    return {
        Store(name, store_of(kind)): WipeProgress(
            1,
            1,
            kind,
            ACTORS[name[0]],
            "clean",
            0,
            members,
            others,
            is_in_memory=name[0] == "m",
            used_bytes=10**9,
            disk=disk_of(name),
        )
        for name in running.split()
        for kind in ACTORS[name[0]]
    }


def test_a_node_is_absent_if_any_of_its_stores_is_silent():
    heard = replies("n1 n2", "n3 l1")
    del heard[Store("n2", "log")]
    assert absent_nodes(heard) == {"n2", "n3", "l1"}


def test_a_minority_cannot_be_wiped():
    assert why_no_quorum(replies("n1 l1", "n2 n3")) == "there is no quorum without n2, n3"
    assert why_no_quorum(replies("n1 n2", "n3 l1")) == ""


@pytest.mark.parametrize(
    ("running", "absent", "store", "is_needed"),
    [
        ("n1", "l1", "n1/acceptor", False),
        ("n1 n2", "l1", "n1/acceptor", False),
        ("n1 n2 n3", "l1", "n1/acceptor", False),
        ("n1 n2", "n3", "n1/acceptor", True),
        ("n1 n2", "n3", "n1/log", False),
        ("n1 n2 n3 n4", "n5", "n1/acceptor", False),
        ("n1 n2 n3", "n4 n5", "n1/acceptor", True),
        ("n1", "l1", "n1/log", False),
        ("a1 a2 a3 p1 l1", "", "p1/log", False),
        ("a1 a2 a3 p1 l1", "p2", "p1/log", True),
    ],
)
def test_a_store_may_pause_unless_an_absent_node_makes_it_indispensable(running, absent, store, is_needed):
    assert bool(why_needed(Store(*store.split("/")), replies(running, absent))) == is_needed


@pytest.mark.parametrize(
    ("running", "absent", "has_enough"),
    [("n1", "", True), ("n1 a1 a2 l1", "", True), ("n1 a1 a2 m1", "", False), ("n1 a1 l1", "n2", False)],
)
def test_only_the_copies_that_truncation_relies_on_count(running, absent, has_enough):
    assert (not why_too_few_copies(replies(running, absent))) == has_enough


@pytest.mark.parametrize(
    ("running", "absent", "sharing", "has_enough"),
    [
        ("a1 a2 a3 p1 l1", "", "p1 l1", False),
        ("a1 a2 a3 p1 l1", "", "a1 a2 p1 l1", False),
        ("a1 a2 a3 p1 l1 l2", "", "p1 l1", True),
        ("a1 a2 a3 p1 l1", "", "a1 a2 a3 p1 l1", True),
        ("n1 n2", "n3", "n1 n2", True),
        ("n1 n2 a1", "", "n1 n2", False),
        ("n1 n2 a1 l1", "", "n1 n2", True),
    ],
)
def test_replicas_on_one_disk_are_one_copy_unless_all_members_are_there(running, absent, sharing, has_enough):
    heard = replies(running, absent, lambda name: Disk("shared" if name in sharing else name))
    reason = why_too_few_copies(heard)
    assert reason == "" if has_enough else reason.endswith("on another disk")


def test_a_wipe_names_the_nodes_to_upgrade_if_their_disks_are_needed():
    heard = replies("a1 a2 a3 p1 l1", disk_of=lambda name: None if name == "l1" else Disk(name))
    assert why_too_few_copies(heard).endswith("name no disk: upgrade l1")
