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


def delay_first_read(client, monkeypatch):
    """Return a reply for which the client's next read waits, as if its message were delayed.

    Finish it on the client's thread.
    """
    engine = thread_of(client).engine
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


@pytest.mark.parametrize("sees", ["write", "read", "watch"])
def test_a_late_watch_begins_after_the_last_revision_that_its_client_has_seen(redpaxos_nodes, monkeypatch, sees):
    client = redpaxos_nodes.connect()
    other = redpaxos_nodes.connect()
    other.kv.put("stock", "old")
    {
        "write": lambda: client.kv.put("other", ""),
        "read": lambda: client.kv.get("other"),
        "watch": lambda: next(client.kv.watch("stock", 1)),
    }[sees]()
    assert list(client.kv.watch("stock", 1000, timeout=0)) == []
    other.kv.put("stock", "earlier")
    delay_first_read(client, monkeypatch)

    async def body(kv):
        watches = [kv.watch("stock"), kv.watch("stock")]
        other.kv.put("stock", "later")
        for changes in watches:
            assert [(await anext(changes)).value for _ in range(2)] == [b"earlier", b"later"]

    run(client, body)


def test_a_late_watch_of_a_client_that_has_seen_no_revision_raises_and_can_be_repeated(redpaxos_nodes, monkeypatch):
    client = redpaxos_nodes.connect()
    other = redpaxos_nodes.connect()
    arrival = delay_first_read(client, monkeypatch)

    async def body(kv):
        changes = kv.watch("stock")
        other.kv.put("stock", "missed")
        thread_of(client).post(arrival.finish)
        with pytest.raises(NotDoneError, match=r"call watch\(\) again"):
            await anext(changes)
        changes = kv.watch("stock")
        other.kv.put("stock", "seen")
        assert (await anext(changes)).value == b"seen"

    run(client, body)


def test_a_watch_that_cannot_begin_fails_instead_of_beginning_later(redpaxos_cluster, monkeypatch):
    first_read = delay_first_read(redpaxos_cluster, monkeypatch)

    async def body(kv):
        changes = kv.watch("stock")
        thread_of(redpaxos_cluster).post(first_read.finish, None, NotDoneError("no quorum"))
        await kv.put("stock", "unseen")
        with pytest.raises(NotDoneError, match="no quorum"):
            await anext(changes)

    run(redpaxos_cluster, body)


def test_a_watch_has_the_change_of_another_client_that_follows_its_call(redpaxos_nodes):
    other = redpaxos_nodes.connect()

    async def body(kv):
        await kv.get("stock")
        for number in range(20):
            changes = kv.watch("stock")
            other.kv.put("stock", str(number))
            assert (await anext(changes)).value == b"%d" % number
            changes.stop()

    run(redpaxos_nodes.connect(), body)
