"""Counting keys and bytes by prefix."""

import pytest

from redpaxos.machines.kv.usage import SCANNED_COUNT
from redpaxos.protocol.messages.keys import Delete, GetUsage, PrefixUsage, Put, encode
from tests.machines.kv.stores import filled


@pytest.mark.parametrize(
    ("prefix", "depth", "counts"),
    [
        ("", 0, {"": 5}),
        ("", 1, {"": 1, "a/": 3, "ü\n:": 1}),
        ("", 2, {"": 1, "a/": 1, "a/b/": 2, "ü\n:": 1}),
        ("a/", 1, {"a/": 1, "a/b/": 2}),
        ("none", 1, {}),
    ],
)
def test_each_key_is_in_one_group(prefix, depth, counts):
    page = filled("top", "a/1", "a/b/1", "a/b/c/1", "ü\n:1").ask(GetUsage(prefix, depth))
    assert {group.prefix: group.key_count for group in page.groups} == counts
    assert page.last is None


def test_an_answer_has_no_values_and_no_deleted_keys():
    store = filled(*(f"gone/{number}" for number in range(100)))
    store.do(Put("a/1", b"secret"))
    store.do(Delete("gone/", prefix=True))
    assert store.ask(GetUsage("", 1)).groups == (PrefixUsage("a/", 1, 3 + 6 + 256),)
    assert b"secret" not in store.machine.query(encode(GetUsage("", 1)))


@pytest.mark.parametrize(("length", "page_count"), [(8, SCANNED_COUNT), (1024, 256)])
def test_pages_are_bounded_and_add_up_to_what_the_quota_counts(length, page_count):
    store = filled(*(f"{number:0{length}}" for number in range(page_count + 1)))
    first = store.ask(GetUsage("", 1))
    groups = first.groups + store.ask(GetUsage("", 1, first.last)).groups
    assert [group.key_count for group in groups] == [page_count, 1]
    assert sum(group.size_bytes for group in groups) == store.machine.quota.used_bytes
