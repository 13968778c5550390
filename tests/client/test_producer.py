"""A producer keeps its order, bounds its memory, and appends nothing after a failure, for threads and for tasks."""

import asyncio
import gc
import math
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from copy import deepcopy
from functools import partial

import pytest

import redpaxos.asyncio
from redpaxos import Client, ConflictError, Decision, IdUsedError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.protocol.settings import Settings
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.producers import send_all, values_in
from tests.helpers.servers import RedisServer


@pytest.fixture
def nodes() -> Iterator[LocalCluster]:
    with LocalCluster("memory") as running:
        yield running


@pytest.fixture
def client(nodes: LocalCluster) -> Client:
    return nodes.connect()


def test_values_are_appended_in_order_and_in_batches(client: Client) -> None:
    futures = send_all(client, range(1200))
    assert not wait(futures, timeout=0).not_done
    assert [(future.result().revision, future.result().value) for future in futures] == list(enumerate(range(1200), 1))
    assert values_in(client) == list(range(1200))
    assert max(future.result().count for future in futures) > 1


def test_each_of_many_threads_keeps_its_order(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.client.producer._WAITING_COUNT", 100)
    with client.producer() as producer, ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda thread: [producer.send([thread, number]) for number in range(100)], range(8)))
    values = values_in(client)
    for thread in range(8):
        assert [number for sender, number in values if sender == thread] == list(range(100))


def test_nothing_follows_an_invalid_value_even_if_its_error_is_caught(client: Client) -> None:
    producer = client.producer()
    producer.send(1)
    for value in (math.nan, 2):
        with pytest.raises(RejectedError, match="not JSON"):
            producer.send(value)
    with pytest.raises(RejectedError, match="not JSON"), producer:
        pass
    assert values_in(client) == [1]


@pytest.mark.slow
def test_batches_shrink_to_the_limit_of_the_nodes_and_stop_at_a_value_above_it() -> None:
    with LocalCluster("memory", settings=Settings(value_bytes=100)) as nodes:
        client = nodes.connect()
        with pytest.raises(RejectedError, match="100"):
            send_all(client, [*range(200), "x" * 100, "later"])
        assert values_in(client) == list(range(200))


def test_send_waits_for_capacity_and_raises_the_failure(
    nodes: LocalCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redpaxos.client.producer._WAITING_COUNT", 50)
    client.propose("first")
    nodes.cut_off(client)
    producer = client.producer(timeout=0.1)
    futures: list[Future[Decision]] = []
    with pytest.raises((NotDoneError, OutcomeUnknownError)), producer:
        futures.extend(producer.send(number) for number in range(100_000))
    assert len(futures) <= 51
    assert all(future.exception(0) for future in futures)


def test_an_exception_in_the_block_flushes_and_closes(client: Client) -> None:
    producer = client.producer()
    producer.send(1)
    with pytest.raises(ZeroDivisionError), producer:
        raise ZeroDivisionError
    assert values_in(client) == [1]
    with pytest.raises(RejectedError, match="closed"):
        producer.send(2)


def test_ctrl_c_does_not_wait_for_a_cluster_that_is_down(nodes: LocalCluster, client: Client) -> None:
    nodes.cut_off(client)
    producer = client.producer(timeout=math.inf)
    future = producer.send(1)
    with pytest.raises(KeyboardInterrupt), producer:
        raise KeyboardInterrupt
    client.close()
    assert isinstance(future.exception(0), NotDoneError)


def test_callbacks_may_fail_or_send_and_have_run_after_a_flush(nodes: LocalCluster, client: Client) -> None:
    with client.producer() as producer:
        nodes.cut_off(client)
        future = producer.send(1)
        future.add_done_callback(lambda _: sys.exit())
        second = producer.send(2)
        second.add_done_callback(lambda _: producer.send(3))
        assert not future.cancel()
        nodes.reconnect(client)
        producer.flush()
    assert values_in(client) == [1, 2, 3]


def test_closing_the_client_flushes_an_open_producer(nodes: LocalCluster, client: Client) -> None:
    producer = client.producer()
    producer.send(1)
    client.close()
    producer.flush()
    with pytest.raises(NotDoneError, match="closed"):
        producer.send(2)
    assert values_in(nodes.connect()) == [1]


def test_values_that_an_open_producer_loses_are_logged(nodes: LocalCluster, caplog: pytest.LogCaptureFixture) -> None:
    client = nodes.connect(timeout=0.05)
    nodes.cut_off(client)
    producer = client.producer(timeout=math.inf)
    producer.send(1)
    client.close()
    assert "a producer was not closed" in caplog.text
    with pytest.raises(NotDoneError):
        producer.flush()


@pytest.mark.parametrize("is_dropped", [False, True])
def test_an_earlier_failure_that_nobody_has_seen_is_logged_once(
    client: Client, caplog: pytest.LogCaptureFixture, is_dropped: bool
) -> None:
    producer = client.producer(if_last_revision=7)
    expected = f"values from number 1 on may be lost: its id is {producer.id!r}; conflict"
    wait([producer.send(1)])
    if is_dropped:
        del producer
        gc.collect()
        eventually(lambda: expected in caplog.text)
    client.close()
    assert caplog.text.count(expected) == 1


def test_a_failure_that_was_raised_is_not_logged(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    producer = client.producer(if_last_revision=7)
    producer.send(1)
    with pytest.raises(ConflictError):
        producer.flush()
    client.close()
    assert producer.id not in caplog.text


def test_a_decision_says_whether_it_is_a_repeat_and_is_otherwise_the_same(client: Client) -> None:
    for call in (
        partial(client.propose, 1, id="one"),
        lambda: client.propose_many([1, 2], id="many")[-1],
        lambda: client.stream("ann").append(1, if_version=0, id="stream")[0],
        lambda: send_all(client, [1], id="producer")[0].result(timeout=0),
    ):
        first, second = call(), call()
        assert (first.is_repeat, second.is_repeat, deepcopy(second).is_repeat) == (False, True, True)
        assert (first, repr(first)) == (second, repr(second))
    assert not any(entry.is_repeat for entry in client.log())


def test_a_producer_with_the_same_id_resumes_and_notices_a_changed_value(client: Client) -> None:
    send_all(client, range(30), id="import")
    client.trim(20)
    futures = send_all(client, range(50), id="import")
    assert [(future.result().revision, future.result().value) for future in futures] == list(enumerate(range(50), 1))
    with pytest.raises(IdUsedError, match="number 11, at revision 11"):
        send_all(client, [*range(10), "changed", *range(11, 60)], id="import")
    assert client.end_revision() == 51


@pytest.mark.slow
def test_two_producers_with_one_id_append_each_value_once(client: Client) -> None:
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda _: send_all(client, range(1500), id="import"), range(2)))
    assert values_in(client) == list(range(1500))


def test_a_conditional_producer_stops_when_another_writer_appends(client: Client) -> None:
    producer = client.producer(if_last_revision=0)
    assert [producer.send(value).result().revision for value in (1, 2)] == [1, 2]
    client.propose("other")
    producer.send(3)
    with pytest.raises(ConflictError):
        producer.close()
    assert values_in(client) == [1, 2, "other"]


def test_tasks_keep_their_order_while_they_wait_for_capacity(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.client.producer._WAITING_COUNT", 20)

    async def main() -> None:
        async with redpaxos.asyncio.Client(client).producer() as producer:
            futures = await asyncio.gather(*map(producer.send, range(200)))
            assert (await futures[0]).revision == 1
            futures[-2].cancel()
        assert futures[-1].result().value == 199

    asyncio.run(main())
    assert values_in(client) == list(range(200))


def test_a_task_that_never_waits_for_capacity_lets_its_futures_finish(client: Client) -> None:
    async def main() -> None:
        async with redpaxos.asyncio.Client(client).producer() as producer:
            first = await producer.send(1)
            producer._wrapped.flush()  # noqa: SLF001 - blocks the loop, as a busy task does.
            await producer.send(2)
            assert first.done()

    asyncio.run(main())


def test_a_failure_reaches_a_task_through_its_future_and_its_block(client: Client) -> None:
    async def main() -> None:
        producer = redpaxos.asyncio.Client(client).producer(if_last_revision=7)
        with pytest.raises(ConflictError):
            await (await producer.send(1))
        with pytest.raises(ConflictError):
            await producer.close()

    asyncio.run(main())


def test_a_cancelled_task_leaves_the_block_without_waiting(nodes: LocalCluster, client: Client) -> None:
    async def main() -> None:
        producer = redpaxos.asyncio.Client(client).producer(timeout=math.inf)
        future = await producer.send(1)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0), producer:
                pass
        await redpaxos.asyncio.Client(client).close()
        with pytest.raises(NotDoneError):
            await future

    nodes.cut_off(client)
    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_the_order_survives_killed_leaders_and_redis_restarts(cluster: Cluster, server: RedisServer) -> None:
    cluster.start()
    with redpaxos.connect(server.unix_url, cluster="test", timeout=60) as client:
        with client.producer() as producer:
            for number in range(40_000):
                producer.send(number)
                if number % 16_000 == 12_000:
                    cluster.kill_leader(client)
                elif number % 16_000 == 3_000:
                    server.restart()
        assert values_in(client) == list(range(40_000))


FORKING = """
import os, sys, redpaxos
producer = redpaxos.connect(sys.argv[1], cluster="test", timeout=60).producer()
for number in range(3000):
    producer.send(number)
if os.fork() == 0:
    try:
        with producer:
            producer.send("child")
    except redpaxos.RejectedError as error:
        print(error)
else:
    os.wait()
    producer.send(3000)
"""


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_fork_sends_nothing_and_the_end_of_the_process_flushes(cluster: Cluster, server: RedisServer) -> None:
    cluster.start()
    command = [sys.executable, "-c", FORKING, server.unix_url]
    assert "forked" in subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout
    with redpaxos.connect(server.unix_url, cluster="test") as client:
        assert values_in(client) == list(range(3001))
