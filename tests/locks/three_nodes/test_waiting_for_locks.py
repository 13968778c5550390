"""Waiting for a lock, on in-process nodes: many concurrent callers, an interrupted one, and lost messages."""

import asyncio
import math
import threading
import time
from typing import Any

import pytest

import redpaxos.asyncio
from redpaxos.client import thread_of
from redpaxos.protocol.messages.wire import Call, WireMessage
from redpaxos.rpc.futures import Reply
from tests.helpers.cluster import eventually
from tests.helpers.group import Group


@pytest.mark.slow
def test_many_callers_may_wait_for_one_lock(group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    # Enough for the unacknowledged results of 60 claims, but not for 60 copies of the queue.
    monkeypatch.setattr("redpaxos.replica.execution.sessions.KEPT_RESULT_BYTES", 200_000)

    async def main() -> None:
        client = redpaxos.asyncio.Client(group.client)

        async def take() -> None:
            async with client.lock("seat", holder="h" * 1000):
                pass

        await asyncio.gather(*(take() for _ in range(60)))

    asyncio.run(main())
    assert group.client.lock("seat").claims() == []


def test_a_caller_interrupted_while_its_claim_is_sent_leaves_none(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = group.client.lock("job")
    lock.acquire()
    lock.release()
    thread, lost = thread_of(group.client), threading.Event()
    send = thread.engine.connection.send

    def lose_one(target: str, group_name: str, message: WireMessage) -> bool:
        if isinstance(message, Call) and not lost.is_set():
            lost.set()
            return True
        return send(target, group_name, message)

    def interrupt(reply: Reply[Any], timeout: float | None) -> None:
        assert lost.wait(20.0)
        raise KeyboardInterrupt

    monkeypatch.setattr(thread.engine.connection, "send", lose_one)
    with monkeypatch.context() as patch:
        patch.setattr(Reply, "sleep", interrupt)
        with pytest.raises(KeyboardInterrupt):
            lock.acquire()
    # This waits for the removal, which waits for the claim that is sent again.
    assert lock.acquire(0)
    assert len(lock.claims()) == 1


def test_a_waiting_caller_replaces_a_lost_claim(group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.locks.claims._CHECK_SECONDS", 0.1)
    held = group.client.lock("job", holder="a")
    held.acquire()
    with group.connect() as waiting:
        thread = threading.Thread(target=lambda: waiting.lock("job", holder="b").acquire(math.inf, timeout=20.0))
        thread.start()
        eventually(lambda: _require([claim.holder for claim in held.claims()] == ["a", "b"]))
        before = held.claims()[1].token
        # The end of its session would do the same.
        store = held._store  # noqa: SLF001 - the chronicle does not record writes of locks.
        store.delete(max(store.items("lock/job/"), key=lambda item: item.revision).key)
        eventually(lambda: _require([claim.holder for claim in held.claims()] == ["a", "b"]))
        assert held.claims()[1].token > before
        held.release()
        thread.join(20.0)
        assert not thread.is_alive()


@pytest.mark.slow
def test_a_waiting_caller_survives_a_temporary_loss_of_the_cluster(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The loss outlasts the caller's timeout, which has to be enough for its claim on a busy machine."""
    monkeypatch.setattr("redpaxos.locks.claims._CHECK_SECONDS", 0.1)
    held = group.client.lock("job", holder="a")
    held.acquire()
    with group.connect() as waiting:
        acquired: list[bool] = []
        thread = threading.Thread(
            target=lambda: acquired.append(waiting.lock("job", holder="b").acquire(math.inf, timeout=2.0))
        )
        thread.start()
        eventually(lambda: _require(len(held.claims()) == 2))
        looked = threading.Semaphore(0)

        def lose(target: str, group_name: str, message: WireMessage) -> bool:
            looked.release()
            return True

        with monkeypatch.context() as patch:
            patch.setattr(thread_of(waiting).engine.connection, "send", lose)
            assert looked.acquire(timeout=20.0)
            end = time.monotonic() + 2.5
            while time.monotonic() < end:
                assert looked.acquire(timeout=20.0), "it gave up"
        held.release()
        thread.join(20.0)
        assert acquired == [True]


def _require(holds: bool) -> None:
    assert holds
