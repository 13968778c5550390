"""The asyncio client: the same results as for threads, waiting without a thread per task, and cancellation."""

import asyncio
import gc
import math
import subprocess
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any
from unittest.mock import Mock, create_autospec

import pytest

import redpaxos.asyncio
from redpaxos.client import Client, thread_of
from redpaxos.errors import AddressError, LockLostError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import Change, Condition, Put, Subject
from redpaxos.protocol.messages.wire import FindLeader, WireMessage
from redpaxos.rpc.connection import Connection
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import Cluster
from tests.helpers.scripted import script
from tests.helpers.stopwatch import within

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]

Body = Callable[[redpaxos.asyncio.Client], Coroutine[Any, Any, None]]


def run(behind: Client, body: Body) -> None:
    """Run a test in a new event loop."""

    async def main() -> None:
        async with asyncio.timeout(30):
            await body(redpaxos.asyncio.Client(behind))

    asyncio.run(main())


@pytest.mark.server
@pytest.mark.processes
def test_a_client_connects_and_closes(cluster: Cluster, watch_threads) -> None:
    async def main() -> None:
        url = cluster.server.unix_url
        async with redpaxos.asyncio.connect(url, cluster="test") as client:
            assert (await client.propose({"order": 1}, id="order-1", timeout=20)).revision == 1
            assert (await client.decide("colour", "blue")).value == "blue"
        with pytest.raises(NotDoneError, match="closed"):
            await client.propose({"order": 2})
        threads = watch_threads()
        with pytest.raises(TimeoutError):  # noqa: PT012 - a quick connect may end before its timeout can.
            for _ in range(20):
                async with asyncio.timeout(0):
                    quick = await redpaxos.asyncio.connect(url, cluster="test")
                await quick.close()
        while threads.running("transport"):
            await asyncio.sleep(0.01)
        other = await redpaxos.asyncio.connect(url, cluster="test")
        assert other.name != client.name
        assert [entry.value async for entry in other.log()] == [{"order": 1}]
        await other.close()
        with pytest.raises(AddressError):
            await redpaxos.asyncio.connect("nonsense", cluster="test")

    cluster.start()
    asyncio.run(main())


def test_operations_of_many_tasks_are_executed_once_each(redpaxos_cluster: Client) -> None:
    async def body(client: redpaxos.asyncio.Client) -> None:
        written = await asyncio.gather(*(client.kv.put(f"seat/{number}", b"free") for number in range(1000)))
        assert sorted(each.revision for each in written) == list(range(1, 1001))
        assert len([item async for item in client.kv.items("seat/")]) == 1000
        swap = await client.kv.cas("seat/1", b"taken", revision=0)
        assert not swap.succeeded

    run(redpaxos_cluster, body)


def test_many_tasks_share_one_search_for_the_leader(redpaxos_cluster: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    looked: list[WireMessage] = []
    send = Connection.send

    def spy(connection: Connection, target: str, group: str, message: WireMessage) -> None:
        looked.extend([message] if isinstance(message, FindLeader) else [])
        send(connection, target, group, message)

    async def body(client: redpaxos.asyncio.Client) -> None:
        assert await asyncio.gather(*(client.kv.get("seat") for _ in range(100))) == [None] * 100

    monkeypatch.setattr(Connection, "send", spy)
    run(redpaxos_cluster, body)
    assert len(looked) < 10


def test_a_task_without_references_is_not_collected_while_it_waits(redpaxos_cluster: Client) -> None:
    async def body(client: redpaxos.asyncio.Client) -> None:
        done: list[int] = []

        async def write(number: int) -> None:
            await client.kv.put("a", b"")
            await client.kv.put("b", b"")
            done.append(number)

        for number in range(5):
            asyncio.ensure_future(write(number))  # noqa: RUF006 - the test needs a task without references.
            await asyncio.sleep(0)
            gc.collect()
        while len(done) < 5:
            await asyncio.sleep(0.01)

    run(redpaxos_cluster, body)


def test_the_event_loop_runs_while_a_client_waits_for_capacity(
    redpaxos_cluster: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redpaxos.rpc.handles._WAITING_COUNT", 2)

    async def body(client: redpaxos.asyncio.Client) -> None:
        written = await asyncio.gather(*(client.kv.put("key", b"value") for _ in range(50)))
        assert len({each.revision for each in written}) == 50

    run(redpaxos_cluster, body)


def test_any_number_of_tasks_wait_for_a_lock_without_a_thread_each(redpaxos_cluster: Client, watch_threads) -> None:
    held: list[int] = []
    threads = watch_threads()

    async def work(client: redpaxos.asyncio.Client) -> None:
        async with client.lock("invoices") as lock:
            held.append(lock.token)
            assert lock.name == "invoices"
            assert len(threads.running()) < 20
            assert (await client.kv.txn([lock.guard], [Put("invoice", b"paid")])).succeeded

    async def body(client: redpaxos.asyncio.Client) -> None:
        await asyncio.gather(*(work(client) for _ in range(50)))

    run(redpaxos_cluster, body)
    assert held == sorted(set(held))
    assert len(held) == 50


def test_a_task_that_is_cancelled_leaves_the_queue_for_a_lock(redpaxos_cluster: Client) -> None:
    async def body(client: redpaxos.asyncio.Client) -> None:
        async with client.lock("job") as lock:
            waiting = asyncio.create_task(client.lock("job").acquire())
            while len(await lock.claims()) < 2:
                await asyncio.sleep(0.01)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            while len(await lock.claims()) > 1:
                await asyncio.sleep(0.01)
            assert await lock.holds()

    run(redpaxos_cluster, body)


def test_the_release_of_a_lock_never_waits_for_capacity(
    redpaxos_cluster: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def body(client: redpaxos.asyncio.Client) -> None:
        lock = client.lock("job")
        await lock.acquire()
        monkeypatch.setattr("redpaxos.rpc.handles._WAITING_COUNT", 0)
        await lock.release()
        monkeypatch.undo()
        assert await client.lock("job").acquire()

    run(redpaxos_cluster, body)


@pytest.mark.slow
def test_a_timeout_ends_a_block_though_its_lock_cannot_be_released(redpaxos_cluster: Client) -> None:
    async def work(client: redpaxos.asyncio.Client) -> None:
        async with asyncio.timeout(0.5), client.lock("job"):
            # From now on the cluster cannot be reached.
            thread_of(redpaxos_cluster).transport.close()  # The client must not notice.
            await asyncio.sleep(60)

    async def body(client: redpaxos.asyncio.Client) -> None:
        with within(5), pytest.raises(TimeoutError):
            await work(client)

    run(redpaxos_cluster, body)


def test_a_task_whose_loop_was_closed_leaves_the_queue_for_a_lock(redpaxos_cluster: Client) -> None:
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)  # No message about the task that is never finished.
    waiting = loop.create_task(redpaxos.asyncio.Client(redpaxos_cluster).lock("job").acquire())
    with redpaxos_cluster.lock("job") as lock:
        while len(lock.claims()) < 2:
            loop.run_until_complete(asyncio.sleep(0.01))
        loop.close()
        del waiting
        gc.collect()
    assert redpaxos_cluster.lock("job").acquire(5.0)


def test_the_event_loop_runs_while_the_server_accepts_no_data(
    redpaxos_cluster: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    transport = thread_of(redpaxos_cluster).transport
    publish, begun, accepts = transport.publish, threading.Event(), threading.Event()

    def slowly(channel: str, payload: bytes) -> None:
        begun.set()
        assert accepts.wait(10.0), "the event loop stands still"
        publish(channel, payload)

    async def body(client: redpaxos.asyncio.Client) -> None:
        putting = asyncio.create_task(client.kv.put("key", b"value"))
        while not begun.is_set():
            await asyncio.sleep(0.001)
        accepts.set()
        await putting

    monkeypatch.setattr(transport, "publish", slowly)
    run(redpaxos_cluster, body)


def test_leaving_a_lost_lock_raises_unless_the_block_raised(redpaxos_cluster: Client) -> None:
    async def lose(client: redpaxos.asyncio.Client, *, then: type[Exception] | None = None) -> None:
        async with client.lock("job"):
            await client.kv.delete_prefix("lock/job/")
            if then is not None:
                raise then

    async def body(client: redpaxos.asyncio.Client) -> None:
        with pytest.raises(LockLostError):
            await lose(client)
        with pytest.raises(ZeroDivisionError):
            await lose(client, then=ZeroDivisionError)

    run(redpaxos_cluster, body)


def test_a_watch_waits_for_changes_while_others_make_them(redpaxos_cluster: Client) -> None:
    async def body(client: redpaxos.asyncio.Client) -> None:
        async def follow() -> Change:
            return await anext(client.kv.watch("stock/", from_revision=1))

        following = asyncio.create_task(follow())
        await asyncio.sleep(0.1)
        assert not following.done()
        await client.kv.put("stock/42", b"7")
        assert await following == Change(1, "stock/42", b"7")

    run(redpaxos_cluster, body)


def test_a_watch_whose_wait_has_timed_out_continues_and_misses_nothing(redpaxos_cluster: Client) -> None:
    async def body(client: redpaxos.asyncio.Client) -> None:
        watch = client.kv.watch("stock/", from_revision=1)
        for number in range(3):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(watch), 0.01)
            await client.kv.put(f"stock/{number}", b"7")
            assert (await anext(watch)).key == f"stock/{number}"

    run(redpaxos_cluster, body)


@pytest.mark.parametrize("ending", ["closed", "dropped"])
def test_an_iteration_that_ends_after_a_cancelled_wait_ends_its_request(
    redpaxos_cluster: Client, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    waits, has_ended = threading.Event(), threading.Event()

    async def await_change(*_: object) -> None:
        waits.set()
        try:
            await thread_of(redpaxos_cluster).engine.loop.sleep(math.inf)
        finally:
            has_ended.set()

    async def body(client: redpaxos.asyncio.Client) -> None:
        leaders = client.observe("job")
        assert await anext(leaders) is None
        waiting = asyncio.ensure_future(anext(leaders))
        assert await asyncio.to_thread(waits.wait, 20)
        with pytest.raises(RuntimeError, match="already running"):
            await anext(leaders)
        waiting.cancel()
        await asyncio.wait([waiting])
        if ending == "closed":
            await leaders.aclose()
            assert [leader async for leader in leaders] == []
        else:
            del leaders
        assert has_ended.wait(20)

    monkeypatch.setattr("redpaxos.locks.claims.await_change", await_change)
    run(redpaxos_cluster, body)


def test_errors_are_the_same_as_for_threads(redpaxos_cluster: Client) -> None:
    async def body(client: redpaxos.asyncio.Client) -> None:
        with pytest.raises(RejectedError, match="a key must be text"):
            await client.kv.get(b"key")  # type: ignore[arg-type]
        with pytest.raises(RejectedError, match="no state machine is called 'votes'"):
            await client.machine("votes").ask(b"ann")
        with pytest.raises(RejectedError, match="is not held"):
            await client.lock("job").release()
        assert await client.kv.txn([Condition("none", Subject.REVISION, "=", 0)], []) is not None

    run(redpaxos_cluster, body)


def test_methods_have_the_docstrings_of_those_for_threads(redpaxos_cluster: Client) -> None:
    client = redpaxos.asyncio.Client(redpaxos_cluster)
    assert client.propose.__doc__ == Client.propose.__doc__
    assert client.log.__name__ == "log"


def test_without_greenlet_the_error_says_what_to_install() -> None:
    script = "import sys; sys.modules['greenlet'] = None; import redpaxos; import redpaxos.asyncio"
    outcome = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert "pip install 'redpaxos[asyncio]'" in outcome.stderr


def test_the_classes_can_be_mocked() -> None:
    assert hasattr(create_autospec(redpaxos.asyncio.Client, instance=True), "propose")
    assert "Append a JSON value" in (redpaxos.asyncio.Client.propose.__doc__ or "")


def test_a_retry_after_a_cancelled_call_is_unknown_rather_than_not_done(monkeypatch: pytest.MonkeyPatch) -> None:
    script(monkeypatch, lambda message: None)

    async def main() -> None:
        with Client(MemoryTransport(MemoryHub()), "test") as behind:
            client = redpaxos.asyncio.Client(behind)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(client.propose(1, id="once"), 0.2)
            monkeypatch.setattr(MemoryTransport, "publish", Mock(side_effect=TransportDownError))
            with pytest.raises(OutcomeUnknownError, match="an earlier request with id once may have succeeded"):
                await client.propose(1, id="once", timeout=0.2)

    asyncio.run(main())
