"""A worker of the previous release consumes while a cluster is upgraded, and then one of this release takes over."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

from tests.helpers.cluster import DEADLINE_SECONDS, eventually
from tests.helpers.load import working

START = """
from concurrent.futures import ThreadPoolExecutor
handled, consumer = [], client.consumer("billing", ttl=120)
running = ThreadPoolExecutor().submit(consumer.run, lambda entry: handled.append(entry.value), prefix="order/")
"""
STREAM_COUNT = 16


@contextmanager
def consuming(client, old):
    """Append and consume during the block, which must finalize the upgrade. Each entry must be handled once."""
    handled, appended, consumer = [], [], client.consumer("billing", ttl=120)

    def handle(entries):
        handled.extend([entry.value for entry in entries])

    def append():
        for number in count():
            client.stream(f"order/{number % STREAM_COUNT}").append(number, timeout=DEADLINE_SECONDS)
            appended.append(number)
            yield True

    def await_old_worker():
        old_count = old("len(handled)")
        eventually(lambda: old("len(handled)") > old_count, 60)

    with ThreadPoolExecutor() as pool:
        old(START)
        try:
            with working(append):
                await_old_worker()
                yield
                await_old_worker()
                old("consumer.stop(); running.result(60)")
                running = pool.submit(consumer.run, handle, prefix="order/", concurrency=4, batch=10)
                eventually(lambda: len(handled) > 0, 60)
            eventually(lambda: {*handled, *old("handled")} == set(appended), 60)
        finally:
            consumer.stop()
            old("consumer.stop(); running.result(60)")
    running.result()
    values = old("handled") + handled
    assert sorted(values) == appended
    for stream in range(STREAM_COUNT):
        own = [value for value in values if value % STREAM_COUNT == stream]
        assert own == sorted(own)
    consumer.delete()
