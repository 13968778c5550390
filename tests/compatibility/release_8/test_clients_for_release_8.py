"""Programs that use the locks and producers of 0.8.0 behave as they did there."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from unittest import mock

import redpaxos.asyncio
from redpaxos.client.producer import Producer


def test_a_lock_that_a_worker_releases_for_its_acquirer_is_not_lost(redpaxos_cluster):
    lock = redpaxos_cluster.lock("report")
    lock.acquire()
    lost = lock.lost
    with ThreadPoolExecutor(1) as pool:
        pool.submit(Context().run, lock.release).result()
    assert (lost.is_set(), lock.lost.is_set()) == (False, False)


def test_a_job_that_returns_a_permit_does_not_stop_an_older_job(redpaxos_cluster):
    permits = redpaxos_cluster.semaphore("jobs", 2)
    permits.acquire()
    stop_older_job = permits.lost
    permits.acquire()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(Context().run, permits.release).result()
    assert not stop_older_job.is_set()


def test_closing_a_producer_calls_a_replaced_flush(redpaxos_cluster):
    producer = redpaxos_cluster.producer()
    with mock.patch.object(producer, "flush", wraps=producer.flush) as flush, producer:
        producer.send("blue")
    flush.assert_called_once_with()


def test_an_asyncio_client_wraps_a_mock_of_a_producer(redpaxos_cluster):
    producer = mock.create_autospec(Producer, instance=True)
    producer.resume.return_value = 7
    with mock.patch.object(redpaxos_cluster, "producer", return_value=producer):
        assert asyncio.run(redpaxos.asyncio.Client(redpaxos_cluster).producer().resume()) == 7
