"""Keep a plug-in connected: watch its echo, and replace a connection that has failed."""

import logging
import os
import threading
from collections.abc import Sequence
from functools import partial

from redpaxos.support.threads import start_thread
from redpaxos.transport.base import (
    MAX_PAYLOAD_BYTES,
    Deliver,
    ServerStats,
    TransportClosedError,
    TransportDownError,
    TransportStats,
)
from redpaxos.transport.channel_names import ECHO_PREFIX
from redpaxos.transport.pieces import Joiner, SizeCheck
from redpaxos.transport.plugins.connection import Connection
from redpaxos.transport.plugins.loading import Plugin
from redpaxos.transport.redis.heartbeat import BEAT_SECONDS, SYSTEM_RANDOM, Backoff, HeartbeatTracker

_log = logging.getLogger(__name__)

# These are longer than for Redis, because a library's buffers may delay the echo.
SILENCE_SECONDS = 5.0
LOST_ECHO_SECONDS = 15.0
DISCONNECTED_COUNT = 2
"""A silent connection is replaced sooner, once this many heartbeats in a row have raised ConnectionError."""
CONNECT_SECONDS = 180.0
"""How long a constructor may block. Some libraries retry there for minutes while the broker is down."""
BLOCKED_COUNT = 8
"""No instance is opened while this many abandoned ones are still blocked in a call."""
ANSWER_SECONDS = 2.0
"""How long a caller waits for a connection or a subscription."""
CLOSE_SECONDS = 1.0
"""How long close() waits until the queued payloads are sent. One of them may release a lock."""


class PluginTransport:
    """A transport over a plug-in, which any thread may use; see `ServerTransport` for its methods."""

    def __init__(self, plugin: Plugin, wait_seconds: float = 0.0) -> None:
        """Wait for the first connection attempt, but do not raise if it fails."""
        self._plugin = plugin
        self._process = os.getpid()
        # A subscriber may publish, so a thread that needs both locks takes `_delivering` first.
        self._delivering = threading.RLock()
        self._lock = threading.RLock()
        self._subscriptions: list[tuple[str, Deliver]] = []
        self._joiner = Joiner()
        self._sizes = SizeCheck()
        self._connection = Connection(plugin, self._note_echo)  # A placeholder until the first attempt.
        self._problem = "not connected yet"
        self._loss = ""
        self._connect_count = 0
        self._recent_sent_count = 0
        self._tried = threading.Event()
        self._closed = threading.Event()
        self._thread = start_thread(f"transport {plugin.name}", self._supervise)
        try:
            self._tried.wait(min(max(wait_seconds, ANSWER_SECONDS), threading.TIMEOUT_MAX))
        except BaseException:
            self.close()  # After Ctrl-C, the caller gets no object that it could close.
            raise

    def subscribe(self, channel: str, deliver: Deliver) -> None:
        self._refuse_when_closed()
        with self._lock:
            receive = partial(self._deliver, self._joiner.joining(deliver))
            self._subscriptions.append((channel, receive))
            done = self._connection.subscribe(channel, receive)
        if not self._problem:
            done.wait(ANSWER_SECONDS)

    def publish(self, channel: str, payload: bytes) -> None:
        self.publish_together(((channel, payload),))

    def publish_together(self, frames: Sequence[tuple[str, bytes]]) -> None:
        self._refuse_when_closed()
        failure = None
        with self._lock:
            if self._problem:
                raise TransportDownError(self.stats().problem)
            connection = self._connection
        accepted = []
        for channel, payload in frames:  # A rejection is logged, so this does not hold the lock.
            if error := self._sizes.rejection(channel, payload, connection.limit_bytes or MAX_PAYLOAD_BYTES):
                failure = error
            else:
                accepted.append((channel, payload))
        with self._lock:
            if not connection.publish(accepted):
                raise TransportDownError(f"the queue for {self._plugin.name} is full; the broker is too slow")
        if failure is not None:
            raise failure

    def declared_limit(self) -> int:
        """Return the `max_payload_bytes` of the current instance, or 0."""
        return self._connection.limit_bytes

    def stats(self) -> TransportStats:
        trips = self._connection.round_trips
        name = self._plugin.name
        server = ServerStats(name, self._problem, self._recent_sent_count, trips.recent_seconds, trips.best_seconds)
        count = max(0, self._connect_count - 1)
        oversize = self._sizes.rejected_count
        denied = () if server.problem else self._connection.denied
        return TransportStats((server,), count, gaps=count, oversize=oversize, loss=self._loss, denied=denied)

    def close(self) -> None:
        if os.getpid() != self._process:
            return  # The connection belongs to the parent, and a lock may have been held during the fork.
        with self._delivering, self._lock:
            if self._closed.is_set():
                return
            self._closed.set()
            self._connection.close()
        threads = (self._thread, self._connection.thread)
        if not self._problem and threading.current_thread() not in threads:
            for thread in threads:
                thread.join(CLOSE_SECONDS)

    def _refuse_when_closed(self) -> None:
        if self._closed.is_set():
            raise TransportClosedError("the transport is closed")
        if os.getpid() != self._process:
            raise TransportClosedError("a forked process cannot use its parent's transport")

    def _deliver(self, deliver: Deliver, channel: str, payload: bytes) -> None:
        with self._delivering:
            try:
                if not self._closed.is_set():
                    deliver(channel, payload)
            except Exception:
                _log.exception("a subscriber of %r raised an exception", channel)

    def _note_echo(self, connection: Connection) -> None:
        with self._lock:
            if connection.is_abandoned or not self._problem:
                return
            self._connect_count += 1
            self._problem = ""
        _log.info("%s: connected", self._plugin.name, extra={"event": "redis_connected"})
        self._tried.set()

    def _note_problem(self, problem: str) -> None:
        """Update and log why there is no connection, unless that is unchanged or an echo has just arrived."""
        with self._lock:
            if self._problem in ("", problem):
                return
            self._problem = problem
        self._log_problem(problem)

    def _log_problem(self, problem: str) -> None:
        """The caller must not hold `_lock`, because a log handler may block."""
        _log.warning("%s: %s; retrying", self._plugin.name, problem, extra={"event": "redis_unreachable"})

    def _supervise(self) -> None:
        backoff = Backoff()
        blocked: list[Connection] = []
        while not self._closed.is_set():
            blocked = [each for each in blocked if each.thread.is_alive()]
            if len(blocked) < BLOCKED_COUNT:
                self._run_connection(backoff)
                blocked.append(self._connection)
            else:
                problem = f"{len(blocked)} instances are blocked, the oldest in {blocked[0].current_call}"
                self._note_problem(f"{problem}; give that call a timeout, and restart this process")
            self._closed.wait(backoff.next_delay(SYSTEM_RANDOM.random()))

    def _run_connection(self, backoff: Backoff) -> None:
        """Open a connection with all subscriptions, and return when it has failed or the transport is closed."""
        connection = Connection(self._plugin, self._note_echo)
        with self._lock:
            if self._closed.is_set():
                return
            self._connection = connection
            for channel, receive in self._subscriptions:
                connection.subscribe(channel, receive)
            connection.start_heartbeats()
        try:
            connection.thread.start()
        except RuntimeError as error:
            problem = str(error)  # The process is out of threads.
        else:
            problem = self._await_constructor(connection) or self._await_failure(connection)
        with self._lock:
            if self._closed.is_set():
                return
            connection.abandon()
            if not self._problem:
                self._loss = problem
                backoff.reset()
            is_new = problem != self._problem
            self._problem = problem
        if is_new:
            self._log_problem(problem)
        self._tried.set()

    def _await_constructor(self, connection: Connection) -> str:
        """Wait until the constructor has ended. Return the problem if it takes too long."""
        problem = "Transport(url) has not returned"
        waited_seconds = 0.0
        while not (connection.ending.wait(BEAT_SECONDS) or connection.is_open):
            waited_seconds += BEAT_SECONDS
            if waited_seconds >= CONNECT_SECONDS:
                return problem
            if waited_seconds >= SILENCE_SECONDS:
                self._note_problem(problem)
        return ""

    def _await_failure(self, connection: Connection) -> str:
        """Wait until a connection fails, and return the reason."""
        now = 0.0  # This clock counts the waits below, so that a pause of the process does not look like silence.
        tracker = HeartbeatTracker(now, timeouts=(SILENCE_SECONDS, LOST_ECHO_SECONDS))
        echo_count = 0
        received_count = 0
        sent_count = 0
        while not connection.ending.wait(BEAT_SECONDS):
            now += BEAT_SECONDS
            if connection.echo_count != echo_count:
                tracker.sent(now)  # The timeouts now apply to the next heartbeat.
            is_silent = connection.received_count == received_count
            if is_silent and connection.disconnected_count >= DISCONNECTED_COUNT:
                break
            if tracker.is_lost(now, idle=is_silent):
                call = connection.current_call
                if call and connection.sent_count == sent_count:
                    return f"{call} has not returned"
                advice = f"check that the broker is running, and allows {ECHO_PREFIX}*"
                return connection.error or f"heartbeats do not come back; {advice}"
            self._recent_sent_count = round((connection.sent_count - sent_count) / BEAT_SECONDS)
            echo_count = connection.echo_count
            received_count = connection.received_count
            sent_count = connection.sent_count
        return connection.error or "a call has failed"
