"""Misuse of redpaxos.asyncio.connect() raises a one-line error that shows the correct usage."""

import asyncio

import pytest

import redpaxos.asyncio
from redpaxos import AddressError, RejectedError
from redpaxos.errors import NotAwaitedError
from tests.helpers.cluster import Cluster

USES = ["lock", "kv", "propose", "decide", "log", "machine", "name", "close"]


@pytest.mark.parametrize("name", USES)
def test_a_forgotten_await_is_reported(name: str) -> None:
    connecting = redpaxos.asyncio.connect("redis://localhost:1", cluster="test")
    with pytest.raises(NotAwaitedError, match=f"connect.. has no '{name}' before you await it: use `await connect"):
        getattr(connecting, name)
    assert not hasattr(connecting, name)  # Libraries that probe for a method continue without it.


def test_any_other_attribute_raises_the_normal_attribute_error() -> None:
    with pytest.raises(AttributeError, match="has no attribute 'colour'") as raised:
        _ = redpaxos.asyncio.connect("redis://localhost:1", cluster="test").colour
    assert not isinstance(raised.value, RejectedError)


@pytest.mark.server
def test_one_connect_serves_one_block_at_a_time(cluster: Cluster) -> None:
    async def main() -> None:
        connecting = redpaxos.asyncio.connect(cluster.server.unix_url, cluster="test")
        for _ in range(2):
            async with connecting as client:
                with pytest.raises(RejectedError, match="call connect"):
                    async with connecting:
                        pass
                assert client.lock("still open").name == "still open"
        with pytest.raises(AddressError):
            async with redpaxos.asyncio.connect("nonsense", cluster="test"):
                pass

    asyncio.run(main())
