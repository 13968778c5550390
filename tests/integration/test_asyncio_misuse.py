"""Programs that use redpaxos.asyncio.connect() wrongly get one line that says how it is used."""

import asyncio

import pytest

import redpaxos.asyncio
from redpaxos import AddressError, RejectedError
from redpaxos.errors import NotAwaitedError
from tests.integration.cluster import Cluster

USES = ["lock", "kv", "propose", "decide", "log", "machine", "name", "close"]


@pytest.mark.parametrize("name", USES)
def test_a_forgotten_await_is_named(name: str) -> None:
    connecting = redpaxos.asyncio.connect("redis://localhost:1", cluster="test")
    with pytest.raises(NotAwaitedError, match=f"connect.. has no '{name}' before you await it: use `await connect"):
        getattr(connecting, name)
    assert not hasattr(connecting, name)  # Libraries that look for a method go on without it.


def test_another_attribute_is_missing_as_everywhere() -> None:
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
