"""Send the chosen values to an application's actor, no faster than it handles them."""

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pykka
from pykka.messages import ProxyGetAttr

from redpaxos.decisions import Decision
from redpaxos.support.threads import start_thread

_log = logging.getLogger("redpaxos")

# After this many values or bytes, a feed waits until its receiver has handled them.
WINDOW_COUNT = 100
_WINDOW_BYTES = 1024 * 1024
# How often a waiting feed checks whether either actor has stopped.
_CHECK_SECONDS = 0.05


class Feed:
    """A thread that passes decisions to one receiver. Unread decisions stay in the learner's store."""

    def __init__(
        self,
        decisions: Iterator[Decision],
        receiver: pykka.ActorRef[Any],
        closing: threading.Event,
        fail: Callable[[Exception], None],
        stop_other: Callable[[], None] | None = None,
    ) -> None:
        """Start the thread. It ends when `closing` is set, and calls `fail` if it cannot continue without a gap.

        With `stop_other`, it outlasts its decisions, and calls that function once either actor has stopped.
        """
        self._decisions = decisions
        self._receiver = receiver
        self._closing = closing
        self._fail = fail
        self._stop_other = stop_other
        self.thread = start_thread("redpaxos-feed", self._run)

    def _run(self) -> None:
        try:
            self._send_all()
        except pykka.ActorDeadError:
            _log.info("%s has stopped, and gets no more chosen values", self._receiver, extra={"event": "feed_ended"})
        except Exception as error:
            if not self._closing.is_set():
                self._fail(error)
        if self._stop_other is not None:
            while self._receiver.is_alive() and not self._closing.is_set():
                self._closing.wait(_CHECK_SECONDS)
            self._stop_other()

    def _send_all(self) -> None:
        sent_count = 0
        sent_bytes = 0
        for decision in self._decisions:
            if self._closing.is_set():
                return
            self._receiver.tell(decision)
            sent_count += 1
            sent_bytes += len(decision.json)
            if sent_count >= WINDOW_COUNT or sent_bytes >= _WINDOW_BYTES:
                self._await_receiver()
                sent_count = 0
                sent_bytes = 0

    def _await_receiver(self) -> None:
        """Wait until the receiver has handled all sent messages. Pykka answers this request without on_receive()."""
        answer = self._receiver.ask(ProxyGetAttr(attr_path=("actor_urn",)), block=False)
        while self._receiver.is_alive() and not self._closing.is_set():
            with suppress(pykka.Timeout):
                answer.get(timeout=_CHECK_SECONDS)
                return
