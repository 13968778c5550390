"""The queue gives each item to one worker at a time, in order."""

import asyncio
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import count

import pytest

import redpaxos.asyncio
from redpaxos import LockLostError, NotDoneError, RejectedError
from redpaxos.client import Client
from redpaxos.kv import Append, Put
from redpaxos.locks.holding import Holding
from redpaxos.locks.requests import ClaimRequests
from redpaxos.recipes import EmptyError
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.memory import MemoryTransport
from tests.helpers.cluster import eventually
from tests.helpers.inbox import wait_until

pytestmark = pytest.mark.slow


def test_items_come_by_priority_and_then_by_age_and_leave_no_key(cluster):
    mails = cluster.queue("q")
    ids = [
        mails.put("b"),
        mails.put(b"c"),
        mails.put("d", priority=999),
        mails.put("a", priority=9),
        mails.put("", priority=0),
    ]
    items = [mails.get() for _ in ids]
    assert [item.value for item in items] == [b"", b"a", b"b", b"c", b"d"]
    assert sorted(item.id for item in items) == ids
    assert mails.size() == 5
    for item in items:
        item.done()
    assert mails.size() == 0
    eventually(lambda: list_keys(cluster) == [])


def list_keys(cluster):
    return [item.key for item in cluster.kv.ls("").items]


@pytest.mark.parametrize("timeout", [0, 0.02])
def test_get_raises_if_no_item_is_free(cluster, timeout):
    cluster.queue("q/other").put("not here")
    mails = cluster.queue("q")
    mails.put("claimed")
    with mails.get(), pytest.raises(EmptyError, match="queue 'q' had no free item") as raised:
        mails.get(timeout=timeout)
    assert isinstance(raised.value, queue.Empty)


def test_a_waiting_worker_gets_a_new_item_and_a_released_one(cluster, threads):
    mails = cluster.queue("q")
    waiting = threads.submit(mails.get)
    mails.put("a")
    item = waiting.result(8)
    waiting = threads.submit(mails.get)
    item.release()
    again = waiting.result(8)
    assert (item.attempt, again.attempt, again.id) == (1, 2, item.id)
    assert again.token > item.token


def test_an_exception_returns_the_item_to_its_position(cluster):
    mails = cluster.queue("q")
    mails.put("a")
    mails.put("b")
    with pytest.raises(ZeroDivisionError), mails.get():
        raise ZeroDivisionError
    assert [mails.get().value for _ in range(2)] == [b"a", b"b"]


def test_an_item_that_is_released_with_a_delay_starves_no_other(cluster):
    mails = cluster.queue("q")
    mails.put("fails")
    mails.put("b")
    with mails.get() as item:
        item.release(delay=timedelta(hours=1))
    with mails.get() as item:
        assert item.value == b"b"
    with pytest.raises(EmptyError):
        mails.get(timeout=0)
    assert mails.size() == 1


def test_a_delay_outlasts_its_worker_and_then_the_item_is_first_again(cluster, connect):
    worker, mails = connect(), cluster.queue("q")
    mails.put("a")
    item, began = worker.queue("q").get(), time.monotonic()
    item.release(delay=0.05)
    worker.close()
    with mails.get(timeout=20) as again:
        assert (again.id, again.attempt, time.monotonic() - began >= 0.05) == (item.id, 2, True)
    eventually(lambda: list_keys(cluster) == [])


def test_an_invalid_delay_leaves_the_item_claimed(cluster):
    cluster.queue("q").put("a")
    with cluster.queue("q").get() as item:
        for delay in (-1, "5", None, True, float("nan"), float("inf")):
            with pytest.raises(RejectedError, match="delay must be a number of seconds"):
                item.release(delay=delay)
    assert cluster.queue("q").size() == 0


def test_a_worker_that_lost_its_claim_delays_nothing(cluster):
    mails = cluster.queue("q")
    mails.put("a")
    late = mails.get()
    cluster.kv.delete(late.guard.key)
    with pytest.raises(LockLostError):
        late.release(delay=3600)
    assert mails.get(timeout=0).attempt == 2


def test_a_key_of_another_program_among_the_items_is_named(cluster):
    cluster.kv.put("queue/q/#order/stray", "")
    with pytest.raises(RejectedError, match="'queue/q/#order/stray' is not an item of queue 'q'"):
        cluster.queue("q").get()


def test_a_waiting_worker_outlasts_the_removal_of_all_keys(cluster, threads):
    waiting = threads.submit(cluster.queue("q").get)
    cluster.kv.put("queue/q/#", "")
    cluster.kv.delete_prefix("queue/")
    cluster.queue("q").put("a")
    assert waiting.result(20).value == b"a"


def test_the_item_of_a_worker_that_is_gone_comes_back(cluster, connect):
    worker = connect()
    cluster.queue("q").put("a")
    lost = worker.queue("q").get().lost
    worker.close()
    with cluster.queue("q").get(timeout=20) as item:
        assert (item.value, item.attempt, lost.is_set()) == (b"a", 2, True)


def test_a_worker_that_lost_its_claim_writes_nothing(cluster):
    mails = cluster.queue("q")
    mails.put("a")
    late = mails.get()
    cluster.kv.delete(late.guard.key)
    item = mails.get()
    with pytest.raises(LockLostError, match="another worker may have it"):
        late.done([Put("sent", b"late")])
    assert (mails.size(), cluster.kv.get("sent")) == (1, None)
    with item:
        item.done([Put("sent", b"in time")])
    assert (mails.size(), cluster.kv.get("sent").value) == (0, b"in time")
    with pytest.raises(RejectedError, match="already done or released"):
        item.done()


def test_many_workers_do_each_item_once(cluster, threads):
    mails = cluster.queue("q/claim/")
    ids = list(threads.map(mails.put, map(str, range(40))))
    # In the end the items and their claims do not fit the first page.
    items = [mails.get() for _ in range(28)] + list(threads.map(lambda _: mails.get(), ids[28:]))
    list(threads.map(lambda item: item.done([Append("sent/", item.value)]), items))
    assert sorted(int(item.value) for item in cluster.kv.ls("sent/").items) == list(range(40))


@pytest.mark.parametrize(
    ("value", "priority"), [("a", -1), ("a", 1000), ("a", "1"), ("a", True), ({"a": 1}, 1), (None, 1)]
)
def test_an_invalid_item_is_not_added(cluster, value, priority):
    with pytest.raises(RejectedError):
        cluster.queue("q").put(value, priority=priority)
    assert list_keys(cluster) == []


def test_a_task_that_is_cancelled_at_any_moment_of_get_leaves_no_claim(hub):
    async def main():
        async with redpaxos.asyncio.Client(Client(MemoryTransport(hub), "test")) as cluster:
            mails = cluster.queue("cancelled")
            await mails.put("a")
            for step in range(30):
                try:
                    async with asyncio.timeout(step / 10_000):
                        item = await mails.get()
                except TimeoutError:
                    item = await mails.get(timeout=20)
                assert item.value == b"a"
                await item.release()

    asyncio.run(main())


def test_workers_that_do_not_wait_all_get_one_of_many_free_items(cluster, threads):
    mails = cluster.queue("q")
    ids = [mails.put("a") for _ in range(24)]
    assert sorted(item.id for item in threads.map(lambda _: mails.get(timeout=0), ids)) == ids


def test_a_worker_that_is_always_late_to_pick_up_its_claim_gets_the_free_item(cluster, monkeypatch):
    """Every claim that can be revoked is revoked.

    A failed attempt's claim is removed slowly, and must not hide the item.
    """
    limit_pick_up, remove = Holding._limit_pick_up, ClaimRequests.remove  # noqa: SLF001
    removal_numbers = count(1)

    def revoke_immediately(holding, *limits):
        limit_pick_up(holding, *limits)
        if holding._timers:  # noqa: SLF001
            holding._revoke()  # noqa: SLF001

    async def remove_second_slowly(requests, making, session):
        if next(removal_numbers) == 2:
            loop = requests._engine.loop  # noqa: SLF001
            await loop.sleep(loop.now + 0.1)
        return await remove(requests, making, session)

    mails = cluster.queue("late")
    item_id = mails.put("a")
    monkeypatch.setattr(Holding, "_limit_pick_up", revoke_immediately)
    monkeypatch.setattr(ClaimRequests, "remove", remove_second_slowly)
    assert mails.get(timeout=0).id == item_id


def test_a_worker_with_a_blocked_event_loop_releases_its_item_at_the_timeout(hub, monkeypatch):
    monkeypatch.setattr("redpaxos.locks.holding._PROMPT_SECONDS", 0.01)
    items, take = [], Holding.take

    def block_loop(claim, turn):
        """Block the loop between the response and the task that awaits it, while another worker asks for an item."""
        # On a busy machine the client's thread comes first, to revoke the claim. The other worker needs that thread.
        if threading.current_thread() is not claim.acquired_on:
            return take(claim, turn)
        monkeypatch.setattr(Holding, "take", take)
        with ThreadPoolExecutor(1) as other:
            items.append(other.submit(client.queue("stands").get, timeout=20).result())
        return take(claim, turn)

    with Client(MemoryTransport(hub), "test") as client:
        client.queue("stands").put("a")
        monkeypatch.setattr(Holding, "take", block_loop)
        with pytest.raises(EmptyError):
            asyncio.run(redpaxos.asyncio.Client(client).queue("stands").get(timeout=0.1))
        items[0].done()


class Unplugged(MemoryTransport):
    """Sends nothing while it `is_away`."""

    is_away = True

    def publish(self, channel, payload):
        if self.is_away:
            raise TransportDownError("the server is away")
        super().publish(channel, payload)


def test_a_worker_without_a_limit_survives_a_server_outage(hub, threads, caplog):
    transport = Unplugged(hub)
    with Client(transport, "test", timeout=0.05) as client, Client(MemoryTransport(hub), "test") as producer:
        with pytest.raises(NotDoneError, match="the server is away"):
            client.queue("outage").get(timeout=60)
        waiting = threads.submit(client.queue("outage").get)
        wait_until(lambda: "is still waiting for the cluster" in caplog.text, "a try has failed")
        transport.is_away = False
        producer.queue("outage").put("late")
        item = waiting.result(60)
        item.done(timeout=60)
        assert item.value == b"late"


def test_closing_its_client_ends_a_worker_that_waits_for_a_server(hub, threads, caplog):
    with Client(Unplugged(hub), "test", timeout=0.05) as client:
        waiting = threads.submit(client.queue("outage").get)
        wait_until(lambda: "is still waiting for the cluster" in caplog.text, "a try has failed")
    assert isinstance(waiting.exception(60), NotDoneError)
