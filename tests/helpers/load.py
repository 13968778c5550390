"""Threads that use a cluster while a test injects faults."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from tests.helpers.cluster import DEADLINE_SECONDS


@contextmanager
def working(*works: Callable[[], Iterator[bool]]) -> Iterator[Callable[[int], None]]:
    """Run these generators in threads until the `with` block exits. Fail if one of them raised.

    After each step, a generator yields whether it succeeded. The `with` target is a function that waits until each
    generator has had a given number of further successes.
    """
    stops, changed = threading.Event(), threading.Condition()
    successes = [0] * len(works)

    def run(place: int) -> None:
        for has_succeeded in works[place]():
            with changed:
                successes[place] += has_succeeded
                changed.notify_all()
            if stops.is_set():
                return

    def await_more(more: int) -> None:
        with changed:
            wanted = [done + more for done in successes]
            reached = changed.wait_for(lambda: all(map(int.__ge__, successes, wanted, strict=False)), DEADLINE_SECONDS)
            assert reached, f"{successes} steps succeeded instead of {wanted}"

    with ThreadPoolExecutor(len(works)) as pool:
        running = [pool.submit(run, place) for place in range(len(works))]
        try:
            yield await_more
        finally:
            stops.set()
            for work in running:
                work.result()


class Load:
    """Writes to the log and to the key-value store, and records which writes are acknowledged."""

    def __init__(self, client):
        self.acknowledged = {}
        self.added = 0
        self._client = client

    def propose(self):
        for number in count():
            try:
                self.acknowledged[f"w{number}"] = self._client.propose(number, id=f"w{number}", timeout=5.0).revision
            except NotDoneError, OutcomeUnknownError:
                yield False
            else:
                yield True

    def add(self):
        """Count with compare-and-set. If one write were lost or executed twice, the next would fail."""
        revision = 0
        while True:
            swap = self._client.kv.cas("counter", b"%d" % (self.added + 1), revision=revision, timeout=DEADLINE_SECONDS)
            assert swap.succeeded
            revision, self.added = swap.revision, self.added + 1
            yield True

    def require_nothing_lost(self, cluster):
        """Require that all running nodes have the same log, and that every acknowledged write is in it once."""
        first, *others = cluster.logs(self._client)
        assert all(log == first for log in others)
        # Only the first entry of a list has an id.
        with_ids = [decision for decision in first if decision.id]
        revisions = {decision.id: decision.revision for decision in with_ids}
        assert len(revisions) == len(with_ids), "a write executed twice"
        assert self.acknowledged.items() <= revisions.items()
        counter = self._client.kv.get("counter")
        assert counter is not None
        assert counter.value == b"%d" % self.added
