"""Workers on threads, which record their calls for the checker."""

import asyncio
import inspect
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from time import monotonic

import redpaxos.asyncio
from tests.consumers.checker import calls_of, check, entries_of
from tests.helpers.cluster import eventually


class Workers:
    """The workers of the consumer `billing`."""

    def __init__(self, client):
        self.client = client
        self.billing = client.consumer("billing")
        self.calls, self.positions, self.runs = [], [], {}
        self.last_versions = Counter()
        self._pool = ThreadPoolExecutor(70)

    def append(self, stream_count, count=1):
        values = {f"order/{number}": [0] * count for number in range(stream_count)}
        self.client.append_to_streams(values)
        self.last_versions.update(dict.fromkeys(values, count))

    def start(self, handler=lambda entry: None, *, client=None, ttl=60, is_async=False, **options):
        consumer, number = (client or self.client).consumer("billing", ttl=ttl), len(self.runs)

        def handle(work):
            began = monotonic()
            handler(work)
            self.calls.extend(calls_of(work, began, number))

        async def handle_in_task(work):
            began = monotonic()
            result = handler(work)
            await (result if inspect.isawaitable(result) else asyncio.sleep(0))
            self.calls.extend(calls_of(work, began, number))

        if is_async or inspect.iscoroutinefunction(handler):
            run = redpaxos.asyncio.Consumer(consumer).run(handle_in_task, **options)
            self.runs[consumer] = self._pool.submit(asyncio.run, run)
        else:
            self.runs[consumer] = self._pool.submit(consumer.run, handle, **options)
        return consumer

    def drain(self, *handler, **options):
        self.runs[self.start(*handler, follow=False, **options)].result(60)

    def stop(self, consumer):
        consumer.stop()
        self.runs[consumer].result(60)

    def status(self):
        status = self.billing.status()
        self.positions.append(status.next_revision)
        return status

    def until(self, holds):
        eventually(lambda: bool(holds(self.status())), 60)

    def check(self, **faults):
        self.until(lambda status: not status.lag)
        check(self.last_versions, self.calls, self.positions, **faults)

    def close(self):
        for consumer in self.runs:
            consumer.stop()
        self._pool.shutdown()


def failing(*revisions):
    def handle(work):
        if any(entry.revision in revisions for entry in entries_of(work)):
            raise ValueError("declined")

    return handle
