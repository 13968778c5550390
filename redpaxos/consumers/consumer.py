"""The object through which a program runs and manages one consumer."""

import re
import reprlib
from collections.abc import Callable
from datetime import timedelta

from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.status import ConsumerStatus, status_of
from redpaxos.consumers.worker import Worker
from redpaxos.decisions import Decision
from redpaxos.errors import RejectedError
from redpaxos.kv import KeyValueStore
from redpaxos.paxos.machines.kv.consumers import Straggler
from redpaxos.rpc.arguments import check_type, checked_number, checked_stream
from redpaxos.rpc.futures import CLIENT_TIMEOUT, Reply, TimeBudget
from redpaxos.rpc.log_reader import LogReader
from redpaxos.rpc.reprs import Described


class Consumer(Described):
    """A named position in the log, which the cluster stores; `client.consumer()` returns it. Threads may share it.

    >>> _ = cluster.stream("order/1").append("placed", "paid")
    >>> billing = cluster.consumer("billing")
    >>> billing.run(lambda entry: print(entry.value), follow=False)
    placed
    paid

    Retention keeps the entries that a consumer needs, so delete one that you no longer run. status(), retry(), skip()
    and delete() raise RejectedError if the consumer does not exist.
    """

    def __init__(self, store: KeyValueStore, log_reader: LogReader, name: str) -> None:
        check_type("name", name, str)
        if not (valid := re.fullmatch(r"[A-Za-z0-9_.-]{1,64}", name)):
            expected = "1 to 64 letters, digits, '.', '_' or '-'"
            raise RejectedError(f"the name of a consumer has {expected}, found {reprlib.repr(name)}")
        self._keys = ConsumerKeys(store, valid[0])
        self._log_reader = log_reader
        self._stopped: Reply[None] = Reply()

    def _describe(self) -> str:
        return f"{self.name!r}, {self._keys.thread.where}"

    @property
    def name(self) -> str:
        """Return the consumer's name."""
        return self._keys.name

    def run(
        self,
        handler: Callable[[Decision], object],
        *,
        prefix: str = "",
        from_revision: int | None = None,
        attempts: int = 10,
        follow: bool = True,
    ) -> None:
        """Be a worker until stop(): call `handler(entry)` for a share of the streams that begin with `prefix`.

        Every entry is handled at least once, and in order within its stream. Entries without a stream form the stream
        "". Workers join and stop without repeating an entry. A worker that dies, or is silent for `ttl`, repeats at
        most 1,000. It finishes only its current call, and joins again by itself.

        - A missing consumer is created at `from_revision`, by default the oldest kept entry. Otherwise that argument is
          ignored.
        - If the handler returns a future of Pykka or `concurrent.futures`, the worker waits for it.
        - An entry whose handler raises gets `attempts` calls, with pauses that double from 0.5 to 30 seconds. Then its
          stream is parked until retry() or skip(). The count restarts on another worker. An entry that kills its
          workers is parked after at most `attempts` + 2 deaths. With 100 streams parked, the worker keeps retrying.
        - Without `follow`, this returns once every earlier entry is handled or parked, by any worker.
        - Ctrl-C, SystemExit and Pykka's ActorDeadError propagate, and leave the interrupted entry unhandled. However
          the run ends, it commits its finished calls, or logs a warning if it cannot.

        Raises RejectedError if the consumer has another prefix or was deleted, or if the cluster has not finalized its
        upgrade to 0.9. Raises TrimmedError if a needed entry is trimmed; delete the consumer to start again. Raises
        NotDoneError or OutcomeUnknownError if the worker cannot join within the client's timeout. Once it has joined,
        it survives any outage, and raises NotDoneError only if the client is closed or the cluster is replaced.
        """
        from redpaxos.consumers.handlers import blocking_call, drive  # Other clients need not import Pykka.

        call = blocking_call(handler)
        drive(self._worker(prefix, from_revision, attempts, follow), call)

    def stop(self) -> None:
        """End this object's present and future runs, after their current calls.

        This never blocks, so handlers and signal handlers may call it.
        """
        self._stopped.finish()

    def status(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> ConsumerStatus:
        """Return the committed position, the workers and the parked streams."""
        budget = self._budget(timeout)
        stored, _ = self._keys.read(budget.left)
        return status_of(stored, self._log_reader.end_revision(node="", needs_quorum=True, timeout=budget.left))

    def retry(self, stream: str | None = None, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> int:
        """Resume one parked stream or all, at the entry that failed. Return how many were resumed."""
        if stream is not None:
            check_type("stream", stream, str)
        return self._resume(lambda name, _: stream in (None, name), timeout, skipped_count=0)

    def skip(self, revision: int, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> None:
        """Resume a stream after its parked entry. Raises RejectedError if no stream is parked at this revision."""
        check_type("revision", revision, int)
        if not self._resume(lambda _, position: position == revision, timeout, skipped_count=1):
            raise RejectedError(f"consumer {self.name!r} has no stream that is parked at revision {revision}")

    def delete(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> None:
        """Remove the consumer with its position. Raises RejectedError while it has workers."""
        budget = self._budget(timeout)
        while True:
            stored, _ = self._keys.read(budget.left)
            if stored.workers:
                raise RejectedError(f"consumer {self.name!r} has workers: stop them first")
            if self._keys.delete(stored, budget.left):
                return

    def _worker(
        self, prefix: str, from_revision: int | None, attempts: int, follow: bool, timeout: float = CLIENT_TIMEOUT
    ) -> Worker:
        """Check the arguments of run(), and return a worker that has yet to join."""
        check_type("attempts", attempts, int)
        checked_number("attempts", attempts, lowest=1)
        return Worker(
            self._keys,
            self._log_reader,
            self._stopped,
            prefix="" if prefix == "" else checked_stream(prefix, "prefix"),
            from_revision=checked_number("from_revision", from_revision, lowest=1),
            attempts=attempts,
            follow=follow,
            timeout=self._keys.thread.seconds(timeout),
        )

    def _resume(self, is_meant: Callable[[str, int], bool], timeout: float | timedelta, skipped_count: int) -> int:
        """Resume the parked streams that are selected by name and revision, and return how many."""
        budget = self._budget(timeout)
        while True:
            stored, _ = self._keys.read(budget.left)
            resumed = {
                stream: Straggler(parked.position + skipped_count)
                for stream, parked in stored.record.parked.items()
                if is_meant(stream, parked.position)
            }
            stored.record.stragglers.update(resumed)
            if not resumed or self._keys.write_record(stored, None, budget.left):
                return len(resumed)

    def _budget(self, timeout: float | timedelta) -> TimeBudget:
        return TimeBudget(self._keys.thread.seconds(timeout))
