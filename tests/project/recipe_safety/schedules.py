"""Run two copies of a recipe, one step at a time.

In a schedule, the first copy runs some steps and is paused. The second runs some steps and is paused. Then the first
finishes, and then the second. A paused copy loses its locks, as it does when the pause outlasts their `ttl`.
"""

import threading
from contextlib import suppress
from itertools import count

from redpaxos.errors import LockLostError
from redpaxos.testing import LocalCluster


class Copy:
    """A thread that runs `program(copy)`, and stops whenever that calls `copy.pause()`."""

    def __init__(self, program, nodes):
        self.nodes = nodes
        self.cluster = nodes.connect()
        self.output = []
        self.error = None
        self.is_done = False
        self.has_lost = False
        self.is_blocked = lambda: False  # Whether it waits for a database lock of the other copy.
        self._is_busy = False
        self._may_run = threading.Semaphore(0)
        self._stopped = threading.Event()
        self._stopped.set()
        threading.Thread(target=self._run, args=(program,), daemon=True).start()

    def pause(self, *, is_busy=False):
        """Wait for the next step. With `is_busy`, the other copy has to run first."""
        self._is_busy = is_busy
        self._stopped.set()
        self._may_run.acquire()

    def advance(self, steps):
        """Run a step for each element of `steps`. Return False if the copy finished or was blocked."""
        for _ in steps:
            if self.is_done:
                return False
            if self._stopped.is_set():
                self._stopped.clear()
                self._may_run.release()
            while not self._stopped.wait(0.02):
                if self.is_blocked():
                    return False
            if self._is_busy:
                return False
        return not self.is_done

    def _run(self, program):
        self._may_run.acquire()
        try:
            with suppress(LockLostError):
                program(self)
        except BaseException as error:
            self.error = error
        self.is_done = True
        self._stopped.set()


def expire_claims(cluster):
    """Delete all ephemeral keys, as the end of a session does. Return whether there were any."""
    claims = [item.key for item in cluster.kv.items("") if item.session]
    for key in claims:
        cluster.kv.delete(key)
    return bool(claims)


def every_schedule(program, *, prepare=lambda cluster: None, expire=expire_claims, machines=()):
    """Run each schedule on a new cluster, and yield a client and the two finished copies."""

    def run(copy, steps):
        can_continue = copy.advance(steps)
        copy.has_lost |= bool(expire(cluster))
        return can_continue

    for first_steps in count(1):
        for second_steps in count(1):
            print(f"paused after {first_steps} and {second_steps} steps")  # noqa: T201 - shown if the test fails.
            with LocalCluster("memory", members=["n1"], machines=machines) as nodes:
                cluster = nodes.connect()
                prepare(cluster)
                copies = [Copy(program, nodes), Copy(program, nodes)]
                first_has_more = run(copies[0], range(first_steps))
                second_has_more = run(copies[1], range(second_steps))
                while not all(copy.is_done for copy in copies):
                    for copy in copies:
                        run(copy, count())
                for copy in copies:
                    if copy.error:
                        raise copy.error
                yield cluster, copies
            if not second_has_more:
                break
        if not first_has_more:
            assert first_steps > 1, "the program never paused"
            return
