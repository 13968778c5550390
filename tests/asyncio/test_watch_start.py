"""An async watch begins at the call of watch(), and not at its first `await`."""

import asyncio
import math

import pytest

import redpaxos.asyncio
from redpaxos import NotDoneError
from redpaxos.client import Client, thread_of
from redpaxos.rpc.futures import Reply


def run(client: Client, body) -> None:
    async def main():
        async with asyncio.timeout(60):
            await body(redpaxos.asyncio.Client(client).kv)

    asyncio.run(main())


@pytest.fixture
def first_read(redpaxos_cluster, monkeypatch):
    """Return a reply for which the client's first read waits, as if its message were delayed.

    Finish it on the client's thread.
    """
    engine = thread_of(redpaxos_cluster).engine
    ask = engine.reads.ask
    arrival = Reply()

    async def delayed(*arguments):
        monkeypatch.setattr(engine.reads, "ask", ask)
        await engine.loop.wait(arrival)
        arrival.take()
        return await ask(*arguments)

    monkeypatch.setattr(engine.reads, "ask", delayed)
    return arrival


@pytest.mark.parametrize("timeout", [None, 60, math.inf])
def test_a_watch_has_the_changes_before_its_first_await_and_none_before_its_call(redpaxos_cluster, timeout):
    async def body(kv):
        for number in range(20):
            await kv.put("stock", "before")
            changes = kv.watch("stock", timeout=timeout)
            await kv.put("stock", f"after {number}")
            await kv.delete("stock")
            assert [(await anext(changes)).value for _ in range(2)] == [b"after %d" % number, None]

    run(redpaxos_cluster, body)


def test_no_write_or_linearizable_read_overtakes_the_start_of_a_watch(redpaxos_cluster, first_read):
    async def body(kv):
        changes = kv.watch("stock", timeout=60)
        for call in (lambda: kv.put("stock", "early", timeout=0.05), lambda: kv.get("stock", timeout=0.05)):
            with pytest.raises(NotDoneError, match="an earlier watch"):
                await call()
        assert await kv.get("stock", consistency="stale") is None
        writing = asyncio.create_task(kv.put("stock", "late"))
        asyncio.get_running_loop().call_soon(thread_of(redpaxos_cluster).post, first_read.finish)
        assert (await anext(changes)).revision == (await writing).revision

    run(redpaxos_cluster, body)


def test_a_watch_that_cannot_begin_fails_instead_of_beginning_later(redpaxos_cluster, first_read):
    async def body(kv):
        changes = kv.watch("stock")
        thread_of(redpaxos_cluster).post(first_read.finish, None, NotDoneError("no quorum"))
        await kv.put("stock", "unseen")
        with pytest.raises(NotDoneError, match="no quorum"):
            await anext(changes)

    run(redpaxos_cluster, body)


def test_a_watch_has_the_change_of_another_client_that_follows_its_call(redpaxos_nodes, monkeypatch):
    monkeypatch.setattr("redpaxos.kv._WATCH_START_SECONDS", 60)  # A busy machine must not look like an outage.
    other = redpaxos_nodes.connect()

    async def body(kv):
        for number in range(20):
            changes = kv.watch("stock")
            other.kv.put("stock", str(number))
            assert (await anext(changes)).value == b"%d" % number
            changes.stop()

    run(redpaxos_nodes.connect(), body)
