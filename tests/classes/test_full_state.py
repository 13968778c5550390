"""Tests when the quota reports that it is rejecting writes."""

import pytest

from redpaxos.machines.kv.store import KeyValue


@pytest.fixture
def quota():
    quota = KeyValue().quota
    quota.set_limit(100_000)
    quota.count_class_bytes(90_000)
    return quota


def test_a_rejection_counts_until_there_is_space_for_that_write_and_a_margin(quota):
    assert (quota.has_room(10_001), quota.has_room(1), quota.is_rejecting) == (False, True, True)
    quota.count_class_bytes(-400)
    assert quota.is_rejecting
    quota.count_class_bytes(-5000)
    assert not quota.is_rejecting
    assert quota.has_room(6000)
    quota.count_class_bytes(6000)
    assert not quota.is_rejecting


def test_a_write_larger_than_the_whole_quota_does_not_count(quota):
    assert (quota.has_room(100_001), quota.is_rejecting) == (False, False)


@pytest.mark.parametrize("limit_bytes", [0, 100_000])
def test_setting_the_quota_forgets_the_rejection(quota, limit_bytes):
    assert not quota.has_room(20_000)
    quota.set_limit(limit_bytes)
    assert not quota.is_rejecting
