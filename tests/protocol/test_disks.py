"""Disks count as several only if they are known to differ, and as the cluster's only one if they are the same."""

from itertools import permutations

import pytest

from redpaxos.protocol.disks import Disk, count_copies, count_separate, only_disk
from redpaxos.protocol.quorum import majority

FIRST = Disk("host", ("sda",))
SECOND = Disk("host", ("sdb",))
BOTH = Disk("host", ("sda", "sdb"))
DOUBTFUL = Disk("host", file_system="0:50")
REMOTE = Disk("other", ("sda",))


@pytest.mark.parametrize(
    ("disks", "count"),
    [
        ([], 0),
        ([FIRST, FIRST], 1),
        ([FIRST, SECOND], 2),
        ([FIRST, REMOTE], 2),
        ([FIRST, BOTH], 1),
        ([FIRST, SECOND, BOTH], 2),
        ([FIRST, DOUBTFUL], 1),
        ([DOUBTFUL, Disk("host", file_system="0:51")], 1),
        ([FIRST, SECOND, DOUBTFUL, REMOTE], 3),
        ([None, None], 1),
        ([None, FIRST], 1),
        ([None, DOUBTFUL, REMOTE], 2),
    ],
)
def test_only_disks_that_are_known_to_differ_add_up(disks, count):
    assert {count_separate(order) for order in permutations(disks)} == {count}


@pytest.mark.parametrize(
    ("disks", "found"),
    [
        ({"a1": FIRST, "a2": FIRST, "a3": FIRST, "l1": REMOTE}, FIRST),
        ({"a1": DOUBTFUL, "a2": DOUBTFUL}, DOUBTFUL),
        ({"a1": FIRST, "l1": FIRST}, None),
        ({"a1": FIRST, "a2": FIRST, "a3": SECOND}, None),
        ({"a1": FIRST, "a2": FIRST, "a3": DOUBTFUL}, None),
        ({"a1": FIRST, "a2": FIRST, "a3": None}, None),
        ({"a1": None, "a2": None, "a3": None}, None),
    ],
)
def test_a_cluster_is_on_one_disk_if_a_quorum_is_and_no_member_may_be_elsewhere(disks, found):
    assert only_disk(majority(("a1", "a2", "a3")), disks, in_memory=()) == found


def test_a_member_in_memory_is_on_no_other_disk():
    assert only_disk(majority(("a1", "a2", "a3")), {"a1": FIRST, "a2": REMOTE}, in_memory=["a2"]) == FIRST


def test_each_replica_counts_only_on_the_disk_of_all_members():
    assert count_copies([FIRST, FIRST], cluster_disk=FIRST) == 2
    assert count_copies([FIRST, FIRST], cluster_disk=REMOTE) == 1
    assert count_copies([None, None], cluster_disk=None) == 1
