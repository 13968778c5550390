"""Run the workers of Learner.consume(), for as long as their learner and their receivers run.

A request to stop the learner is held back until the workers have left. The learner keeps answering meanwhile, so a
running call that uses it can finish.
"""

import inspect
import logging
import threading
import time
import traceback
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any, TypedDict

import pykka

from redpaxos.actors import failures
from redpaxos.actors.runtime import Runtime
from redpaxos.client import thread_of
from redpaxos.consumers import Consumer
from redpaxos.consumers.handlers import ActorAnswer, blocking_call
from redpaxos.consumers.job import Options
from redpaxos.consumers.threads import drive
from redpaxos.consumers.worker import Worker
from redpaxos.errors import NotDoneError, OtherClusterError, OutcomeUnknownError
from redpaxos.support.threads import start_thread

_log = logging.getLogger("redpaxos")

# How often to check whether a receiver has stopped, and the pause between two attempts to join.
_CHECK_SECONDS = 0.2
# After the last call, a stopping learner waits at least this long for its commits. A failover takes less time.
_COMMIT_SECONDS = 3.0
# How often a stopping learner reports that a call is still running.
_REPORT_SECONDS = 10.0


class ConsumeOptions(TypedDict, total=False):
    """The options of Consumer.run() that Learner.consume() takes."""

    prefix: str
    from_revision: int | None
    attempts: int
    concurrency: int | None
    batch: int | None
    time_limit: float | timedelta | None
    max_calls: int | None
    retry_parked: float | timedelta | None
    fail_fast: bool


class ActorWorker:
    """A worker of a named consumer, on its own thread, whose handler asks an actor."""

    def __init__(
        self, consumer: Consumer, receiver: pykka.ActorRef[Any], options: Options, fail: Callable[[Exception], None]
    ) -> None:
        self.consumer = consumer
        self.receiver = receiver
        self._options = options
        self._fail = fail
        self._stopping = threading.Event()
        self._worker: Worker | None = None
        self.thread = start_thread("redpaxos-worker", self._run)

    @property
    def is_calling(self) -> bool:
        """Whether the worker waits for the receiver."""
        return self._worker is not None and self._worker.is_calling

    def stop(self) -> None:
        """Start no further call. This does not block."""
        self._stopping.set()
        self.consumer.stop()

    def _run(self) -> None:
        try:
            self._join_and_work()
        except BaseException as error:
            if self.receiver.is_alive() and not self._stopping.is_set():
                error.add_note(f"This has ended the worker of consumer {self.consumer.name!r}.")
                self._fail(error if isinstance(error, Exception) else RuntimeError(repr(error)))

    def _join_and_work(self) -> None:
        """Retry until the cluster answers. A worker that has joined outlasts an outage by itself."""
        handle = blocking_call(self._ask, is_batch=bool(self._options.batch))
        has_warned = False
        while not self._stopping.is_set():
            self._worker = self.consumer._worker(self._options)  # noqa: SLF001 - run() would log each attempt.
            try:
                drive(self._worker, handle)
            except (NotDoneError, OutcomeUnknownError) as error:
                self._worker.raise_failure()  # With `fail_fast`, the error may be the receiver's.
                if isinstance(error, OtherClusterError):
                    raise
                if not self._stopping.wait(_CHECK_SECONDS) and not has_warned:
                    _log.warning("consumer %s is waiting for the cluster: %s", self.consumer.name, str(error))
                has_warned = True

    def _ask(self, message: object) -> object:
        try:
            return ActorAnswer(self.receiver, self.receiver.ask(message, block=False)).get()
        except Exception as error:
            if not isinstance(error, pykka.ActorDeadError):
                failures.notify(failures.Failure(self.receiver, error, is_fatal=False))
            raise


class Workers:
    """The workers of one learner. The learner ends with any of them, and they all end before its node."""

    def __init__(
        self, runtime: Runtime, stop_learner: Callable[[], object], fail_learner: Callable[[Exception], None]
    ) -> None:
        # The workers whose receivers have stopped before the learner.
        self.orphans: list[ActorWorker] = []
        # A process that has time to stop sets this monotonic time, to wait longer for the commits.
        self.commit_deadline = 0.0
        self._runtime = runtime
        self._stop_learner = stop_learner
        self._fail_learner = fail_learner
        self._workers: list[ActorWorker] = []
        self._supervisor: threading.Thread | None = None
        self._changing = threading.Lock()
        self._stopping = threading.Event()
        # What to call once all workers have left. It is None while there are no workers.
        self._after_leaving: list[Callable[[], object]] | None = None

    def add(self, name: str, ttl: float | timedelta, receiver: pykka.ActorRef[Any], options: Options) -> None:
        """Start a worker. Raises ActorDeadError after stop()."""
        runtime = self._runtime
        with self._changing:
            if self._stopping.is_set():
                raise pykka.ActorDeadError(runtime.explain_failure() or f"learner {runtime.name} has stopped")
            consumer = runtime.leader_client().consumer(name, ttl=ttl)
            self._workers.append(ActorWorker(consumer, receiver, options, self._fail_learner))
            if self._supervisor is None:
                self._after_leaving = []
                close_client = thread_of(runtime.leader_client()).close_soon
                self._supervisor = start_thread("redpaxos-workers", partial(self._supervise, close_client))

    def stop(self, then: Callable[[], object] = lambda: None) -> bool:
        """Start no further call. Return whether workers have yet to leave, and if so, call `then` once they have."""
        with self._changing:
            if not self._stopping.is_set():
                self.orphans = self._find_orphans()
            self._stopping.set()
            for worker in self._workers:
                worker.stop()
            if self._after_leaving is None:
                return False
            self._after_leaving.append(then)
            return True

    def join(self) -> None:
        """After stop(), wait until the running calls have ended, and the positions are committed."""
        if self._supervisor is not None and not self.is_caller_a_receiver():
            self._supervisor.join()

    def is_caller_a_receiver(self) -> bool:
        """Return whether this is the thread of a running receiver, which must not wait for its own call to end."""
        urns = {each.receiver.actor_urn for each in self._workers if each.receiver.is_alive()}
        frames = traceback.walk_stack(inspect.currentframe()) if urns else ()
        return any(actor.actor_urn in urns for frame, _ in frames if (actor := failures.actor_of(frame)) is not None)

    def _find_orphans(self) -> list[ActorWorker]:
        return [each for each in self._workers if not each.receiver.is_alive()]

    def _supervise(self, close_client: Callable[[], object]) -> None:
        self._watch_receivers()
        self._await_commits()
        close_client()  # This ends a worker that still waits for the cluster.
        for worker in self._workers:
            worker.thread.join()
        with self._changing:
            for call in self._after_leaving or ():
                call()
            self._after_leaving = None

    def _watch_receivers(self) -> None:
        """Return once the workers stop. This polls, because Pykka calls no hook after a failed on_start()."""
        orphan = None
        while not self._stopping.wait(_CHECK_SECONDS):
            if orphan is not None:  # It was found a round ago. By now, a stop_all() would have reached the learner.
                line = "learner %s stops, because %s, the receiver of consumer %s, has stopped"
                _log.warning(
                    line, self._runtime.name, orphan.receiver, orphan.consumer.name, extra={"event": "feed_ended"}
                )
                self.stop()
                self._stop_learner()
            orphan = next(iter(self._find_orphans()), None)

    def _await_commits(self) -> None:
        """Wait for the running calls without a limit, and then for the cluster with one."""
        called_at = time.monotonic()
        reported_at = called_at
        while running := [each for each in self._workers if each.thread.is_alive()]:
            if busy := [each.receiver for each in running if each.is_calling]:
                called_at = time.monotonic()
                if called_at >= reported_at + _REPORT_SECONDS:
                    reported_at = called_at
                    _log.warning("learner %s cannot stop until %s has handled its entry", self._runtime.name, busy[0])
            elif time.monotonic() > max(called_at + _COMMIT_SECONDS, self.commit_deadline):
                return
            running[0].thread.join(_CHECK_SECONDS)
