"""Workers on threads, which record their calls for the checker."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from time import monotonic

from tests.consumers.checker import Call, check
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

    def start(self, handler=lambda entry: None, *, client=None, ttl=60, **options):
        consumer, number = (client or self.client).consumer("billing", ttl=ttl), len(self.runs)

        def handle(entry):
            began = monotonic()
            handler(entry)
            self.calls.append(Call(began, monotonic(), number, entry.stream, entry.version))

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
    def handle(entry):
        if entry.revision in revisions:
            raise ValueError("declined")

    return handle
