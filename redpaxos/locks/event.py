"""Notify a holder that its lock is lost. Unlike `threading.Event`, this event is safe to set in a signal handler."""

from datetime import timedelta

from redpaxos.rpc.futures import Reply, wait_for
from redpaxos.support.durations import to_seconds


class Event:
    """An event that is set once, with the methods of `threading.Event` that a waiting caller needs.

    >>> with cluster.lock("report") as lock:
    ...     lock.lost.wait(0.01)
    False
    """

    def __init__(self) -> None:
        self.future: Reply[None] = Reply()  # Done when the event is set.

    def is_set(self) -> bool:
        """Return whether the event is set."""
        return bool(self.future.outcomes)

    def wait(self, timeout: float | timedelta | None = None) -> bool:
        """Wait until the event is set, but at most `timeout` seconds, and return whether it is set."""
        timeout = to_seconds(timeout)
        if self.is_set() or wait_for(self.future, timeout):
            return True
        return self.is_set()  # A subclass reads the clock here, and may find a loss that no thread has detected yet.

    def set(self) -> bool:
        """Set the event. Returns False if it was set before."""
        return self.future.finish()

    def __bool__(self) -> bool:
        return self.is_set()
