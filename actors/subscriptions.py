"""Send the chosen values to an application's actor, no faster than it handles them."""

import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pykka
from pykka.messages import ProxyGetAttr

from redpaxos.actors.runtime import Runtime
from redpaxos.errors import TrimmedError
from redpaxos.support.threads import start_thread

_log = logging.getLogger("redpaxos")

# After this many values or bytes, a subscription waits until its receiver has handled them.
WINDOW_COUNT = 100
_WINDOW_BYTES = 1024 * 1024
# How often a waiting subscription checks whether either actor has stopped.
_CHECK_SECONDS = 0.05
# A learner that stops within this time of its receiver, as in stop_all(), does not warn.
_STOP_ALL_SECONDS = 0.5

OnError = Callable[[Exception], object]


class Subscription:
    """One subscription. Its threads pass decisions to the receiver, and unread ones stay in the learner's store."""

    def __init__(
        self,
        runtime: Runtime,
        closing: threading.Event,
        receiver: pykka.ActorRef[Any],
        *,
        from_revision: int | None,
        cluster_id: str,
        report: Callable[[Subscription, Exception], None],
    ) -> None:
        """The subscription ends when `closing` is set, and calls `report` once if it cannot continue without a gap."""
        self.receiver = receiver
        self.has_sent_entry = False
        self.threads: list[threading.Thread] = []
        self._runtime = runtime
        self._closing = closing
        self._from_revision = from_revision
        self._cluster_id = cluster_id
        self._report = report
        self._entries = runtime.follow_log(from_revision)
        self._errors: list[Exception] = []

    def start(self) -> None:
        """Start a thread for each task, because any of them may wait indefinitely."""
        for task in (self._send_entries, self._send_decision, self._check_start):
            self.threads.append(start_thread("redpaxos-feed", partial(self._run, task)))
        self.threads.append(start_thread("redpaxos-feed", self._watch_receiver))

    def is_active(self) -> bool:
        """Return whether both actors are running, and the subscription has had no error."""
        return self.receiver.is_alive() and not self._closing.is_set() and not self._errors

    def _run(self, task: Callable[[], None]) -> None:
        try:
            self._runtime.require_cluster(self._cluster_id, self.is_active)
            if self.is_active():
                task()
        except Exception as error:
            self._errors.append(error)
            self._entries.stop()
            if error is self._errors[0]:
                self._report(self, error)

    def _send_entries(self) -> None:
        sent_count = 0
        sent_bytes = 0
        for entry in self._entries:
            if self._closing.is_set():
                return
            self.receiver.tell(entry)
            self.has_sent_entry = True
            sent_count += 1
            sent_bytes += len(entry.json)
            if sent_count >= WINDOW_COUNT or sent_bytes >= _WINDOW_BYTES:
                self._await_receiver()
                sent_count = 0
                sent_bytes = 0

    def _await_receiver(self) -> None:
        """Wait until the receiver has handled all sent messages. Pykka answers this request without on_receive()."""
        answer = self.receiver.ask(ProxyGetAttr(attr_path=("actor_urn",)), block=False)
        while self.is_active():
            with suppress(pykka.Timeout):
                answer.get(timeout=_CHECK_SECONDS)
                return

    def _send_decision(self) -> None:
        decision = self._runtime.await_decision(self.is_active)
        if decision is not None and self.is_active():
            self.receiver.tell(decision)

    def _watch_receiver(self) -> None:
        """End the subscription with its receiver, which the thread of an idle log cannot notice."""
        while self.is_active():
            self._closing.wait(_CHECK_SECONDS)
        self._entries.stop()
        if not self.receiver.is_alive() and not self._closing.wait(_STOP_ALL_SECONDS):
            line = "%s has stopped, and gets no more chosen values; learner %s keeps running"
            _log.warning(line, self.receiver, self._runtime.name, extra={"event": "feed_ended"})

    def _check_start(self) -> None:
        if self._from_revision is not None:
            self._runtime.warn_if_beyond_end(self._from_revision, self.is_active)


class Subscriptions:
    """The subscriptions of one learner. This class decides what an error in one of them means for the learner."""

    def __init__(self, runtime: Runtime, closing: threading.Event, fail_learner: OnError) -> None:
        self._runtime = runtime
        self._closing = closing
        self._fail_learner = fail_learner
        self._adding = threading.Lock()
        self._subscriptions: list[Subscription] = []

    def add(
        self, receiver: pykka.ActorRef[Any], from_revision: int | None, cluster_id: str, on_error: OnError | None
    ) -> None:
        """Start a subscription, and forget those that have ended."""
        report = partial(self._report, on_error)
        subscription = Subscription(
            self._runtime, self._closing, receiver, from_revision=from_revision, cluster_id=cluster_id, report=report
        )
        with self._adding:
            running = [each for each in self._subscriptions if any(thread.is_alive() for thread in each.threads)]
            self._subscriptions = [*running, subscription]
            subscription.start()

    def join(self) -> None:
        """Wait for the subscriptions' threads, which end once the runtime is closed. The caller may be one of them."""
        for thread in {thread for subscription in self._subscriptions for thread in subscription.threads} - {
            threading.current_thread()
        }:
            thread.join()

    def _report(self, on_error: OnError | None, subscription: Subscription, error: Exception) -> None:
        if self._closing.is_set() or self._runtime.explain_failure():
            return  # The learner's own end has caused the error.
        if not subscription.receiver.is_alive():
            return  # The subscription logs that.
        # The learner fails for a slow receiver, or if it would be left with no receiver at all.
        concerns_learner = subscription.has_sent_entry or not any(each.is_active() for each in self._subscriptions)
        if on_error is None and isinstance(error, TrimmedError) and concerns_learner:
            self._fail_learner(error)
            return
        line = "learner %s has ended the subscription of %s after %s: %s"
        _log.error(
            line, self._runtime.name, subscription.receiver, type(error).__name__, error, extra={"event": "feed_ended"}
        )
        if on_error is not None:
            on_error(error)
