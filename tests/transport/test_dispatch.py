"""Test which channel names a transport keeps in its cache."""

from redpaxos.transport.base import MAX_PAYLOAD_BYTES
from redpaxos.transport.redis.subscriptions import Subscriptions


def test_names_arrive_unchanged_and_the_cache_takes_neither_long_names_nor_too_many() -> None:
    names_delivered: list[str] = []
    table = Subscriptions(MAX_PAYLOAD_BYTES)
    pattern = table.add("a*", lambda channel, payload: names_delivered.append(channel)).key
    names = ["a" * 1_000_000, *(f"a{number}" for number in range(10_001)), "a7"]
    for name in names:
        assert table.dispatch(0, [b"pmessage", pattern, name.encode(), b""])
    assert names_delivered == names
    assert len(table._names) == 2  # noqa: SLF001 - the cache is private.
