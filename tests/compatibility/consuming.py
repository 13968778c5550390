"""Workers of this release and of the previous one, which share a consumer while a cluster is upgraded."""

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
    """Append and consume during the block. Each entry must be handled once, and both workers must take part."""
    handled, appended, consumer = [], [], client.consumer("billing", ttl=120)

    def handle(entries):
        handled.extend([entry.value for entry in entries])

    def append():
        for number in count():
            client.stream(f"order/{number % STREAM_COUNT}").append(number, timeout=DEADLINE_SECONDS)
            appended.append(number)
            yield True

    def await_both_workers():
        new_count, old_count = len(handled), old("len(handled)")
        eventually(lambda: len(handled) > new_count and old("len(handled)") > old_count, 60)

    with ThreadPoolExecutor() as pool:
        old(START)
        running = pool.submit(consumer.run, handle, prefix="order/", concurrency=4, batch=10)
        try:
            with working(append):
                await_both_workers()
                yield
                await_both_workers()
            eventually(lambda: {*handled, *old("handled")} == set(appended), 60)
        finally:
            consumer.stop()
            old("consumer.stop(); running.result(60)")
            running.result(60)
    assert sorted(handled + old("handled")) == appended
    for values in (handled, old("handled")):
        for stream in range(STREAM_COUNT):
            own = [value for value in values if value % STREAM_COUNT == stream]
            assert own == sorted(own)
    consumer.delete()
