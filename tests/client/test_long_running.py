"""A long-running service can stop its iterations, survives outages, and learns that its ephemeral keys are gone."""

import asyncio
import inspect
import math
import queue
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

import redpaxos.asyncio
from redpaxos import iteration
from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.protocol.settings import CALL_SETTINGS
from redpaxos.rpc import outages
from redpaxos.testing import LocalCluster

FOLLOWERS = {
    "watch": lambda client: client.kv.watch("", 1),
    "log": lambda client: client.log(follow=True, timeout=math.inf),
    "slots": lambda client: client.slots(follow=True, timeout=math.inf),
    "leader": lambda client: client.observe("job", timeout=math.inf),
    "party": lambda client: client.party("workers").observe(timeout=math.inf),
}
each_follower = pytest.mark.parametrize("follow", FOLLOWERS.values(), ids=FOLLOWERS)


@pytest.fixture(scope="module")
def nodes():
    with LocalCluster() as nodes:
        nodes.connect().propose("first")
        yield nodes


@pytest.fixture
def pool():
    with ThreadPoolExecutor() as pool:
        yield pool


@pytest.fixture
def client(nodes, pool):
    with nodes.connect() as client:
        yield client


@pytest.fixture
def waiting(monkeypatch):
    """An event that is set when an iteration waits."""
    event, wait = threading.Event(), iteration.Reply.sleep

    def sleep(reply, timeout):
        if iteration.YIELD_TO_LOOP.get():
            event.set()
        wait(reply, timeout)

    monkeypatch.setattr(iteration.Reply, "sleep", sleep)
    return event


@each_follower
@pytest.mark.parametrize(("method", "has_outage"), [("stop", True), ("close", False)])
def test_another_thread_stops_an_iteration(nodes, client, pool, waiting, *, follow, method, has_outage):
    if has_outage:
        nodes.cut_off(client)
    items = follow(client)
    assert inspect.isgenerator(items)
    consumed = pool.submit(list, items)
    assert waiting.wait(20)
    getattr(items, method)()
    getattr(items, method)()
    consumed.result(20)
    assert list(items) == []


@each_follower
def test_a_stop_before_the_first_item_counts(client, follow):
    items = follow(client)
    items.stop()
    assert list(items) == []


def test_an_item_in_flight_is_delivered_despite_a_stop():
    @iteration.never_ends_silently
    def generate():
        items.close()
        yield from (1, 2)

    items = generate()
    assert list(items) == [1]


def test_a_signal_handler_stops_a_watch_and_still_uses_the_client(client, pool, waiting):
    changes, written = client.kv.watch("quiet/"), []

    def handle(*_):
        changes.close()
        written.append(client.kv.put("farewell", "1"))

    former = signal.signal(signal.SIGINT, handle)
    try:
        pool.submit(lambda: waiting.wait(20) and signal.raise_signal(signal.SIGINT))
        assert list(changes) == []
    finally:
        signal.signal(signal.SIGINT, former)
    assert written[0].revision == client.kv.get("farewell").revision


@each_follower
@pytest.mark.parametrize("from_thread", [True, False])
def test_a_waiting_task_is_stopped(nodes, client, follow, from_thread):
    async def main():
        items = follow(redpaxos.asyncio.Client(client))
        step = asyncio.ensure_future(anext(items, "end"))
        await asyncio.sleep(0)
        await (asyncio.to_thread(items.stop) if from_thread else items.aclose())
        assert await asyncio.wait_for(step, 20) == "end"
        assert [item async for item in items] == []

    nodes.cut_off(client)
    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["log", "slots", "leader", "party"])
def test_a_follower_without_a_limit_warns_and_outlasts_an_outage(nodes, pool, monkeypatch, name):
    warned = threading.Event()
    monkeypatch.setattr(outages.log, "warning", lambda *_: warned.set())
    with nodes.connect(timeout=0.05) as client:
        nodes.cut_off(client)
        with pytest.raises(NotDoneError):
            next(client.party("workers").observe())
        first = pool.submit(next, FOLLOWERS[name](client))
        assert warned.wait(20)
        nodes.reconnect(client)
        assert first.exception(20) is None


@pytest.fixture
def service(nodes, client, monkeypatch):
    monkeypatch.setattr("redpaxos.client.CALL_SETTINGS", replace(CALL_SETTINGS, expiry_seconds=1.0))
    with nodes.connect() as service:
        yield service


def expire(nodes, client, service, key):
    changes = client.kv.watch(key, timeout=20)
    nodes.cut_off(service)
    assert next(changes).value is None
    nodes.reconnect(service)


@pytest.mark.slow
def test_an_idle_service_registers_again_after_each_loss(nodes, client, service, caplog):
    written, removed = queue.Queue(), threading.Event()
    service.on_ephemeral_lost(removed.set)()
    service.on_ephemeral_lost(lambda: 1 / 0)
    service.on_ephemeral_lost(lambda: written.put(service.kv.put("service/a", "up", ephemeral=True)))
    service.kv.put("service/a", "up", ephemeral=True)
    for _ in range(2):
        lost = service.ephemeral_lost
        assert not lost
        expire(nodes, client, service, "service/a")
        assert lost.wait(20)
        assert written.get(timeout=20).revision == client.kv.get("service/a").revision
    service.close()
    assert service.ephemeral_lost
    assert caplog.text.count("ephemeral keys were deleted") == 2
    assert not removed.is_set()


@pytest.mark.slow
def test_a_coroutine_registers_again(nodes, client, service):
    async def main():
        cluster, written = redpaxos.asyncio.Client(service), asyncio.Queue()

        async def register():
            written.put_nowait(await cluster.kv.put("service/b", "up", ephemeral=True))

        cluster.on_ephemeral_lost(register)
        lost = cluster.ephemeral_lost
        await register()
        first = await written.get()
        await asyncio.to_thread(expire, nodes, client, service, "service/b")
        assert await lost.wait(20)
        assert (await asyncio.wait_for(written.get(), 20)).revision > first.revision

    asyncio.run(main())


@pytest.mark.parametrize("callback", [None, lambda key: key, asyncio.Event().wait])
def test_a_callback_that_could_not_run_is_rejected(client, callback):
    with pytest.raises(RejectedError, match="callback"):
        client.on_ephemeral_lost(callback)
