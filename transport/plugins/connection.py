"""Call one instance of a plug-in from its own thread, so that a call that blocks or raises harms no caller."""

import logging
import math
import secrets
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue

from redpaxos.support.threads import make_thread
from redpaxos.transport.base import Deliver
from redpaxos.transport.channel_names import ECHO_PREFIX, decode_name, matches
from redpaxos.transport.custom import PubSub
from redpaxos.transport.pieces import limit_faults, split
from redpaxos.transport.plugins.loading import Plugin
from redpaxos.transport.plugins.redaction import describe_error
from redpaxos.transport.redis.heartbeat import BEAT_SECONDS, RoundTrips

_log = logging.getLogger(__name__)

QUEUE_BYTES = 64 * 1024 * 1024
# What a queued frame costs besides its payload.
_FRAME_BYTES = 512
_LOG_PAUSE_SECONDS = 60.0


def _denied_channels(instance: PubSub) -> tuple[str, ...]:
    """Return the channels in a plug-in's optional `denied_by_broker`. A mistake in it must not end the connection."""
    with suppress(Exception):
        channels = getattr(instance, "denied_by_broker", ())
        return tuple(sorted(channel for channel in channels if channel.startswith("redpaxos:")))
    return ()


class Connection:
    """One instance of a plug-in, and the calls that wait for it. Only one thread at a time may queue calls."""

    def __init__(self, plugin: Plugin, on_echo: Callable[[Connection], None]) -> None:
        """The instance is created once `thread` is started."""
        self._plugin = plugin
        self._on_echo = on_echo
        self._calls: SimpleQueue[Callable[[PubSub], None] | None] = SimpleQueue()  # None closes the instance.
        self._echo_channel = ECHO_PREFIX + secrets.token_hex(8)
        self._beat_at = math.inf
        self._logged_at = -math.inf
        # Two totals, so that each has only one writer.
        self._queued_bytes = 0
        self._sent_bytes = 0
        self.thread = make_thread(f"connection {plugin.name}", self._run)
        self.ending = threading.Event()  # Set once it has failed, or was told to close.
        self.is_open = False  # Whether the constructor has returned.
        self.is_abandoned = False
        self.limit_bytes = 0
        self.current_call = "Transport(url)"  # Empty between calls.
        self.error = ""  # The last exception since the last echo.
        self.round_trips = RoundTrips()
        self.sent_count = 0
        self.disconnected_count = 0  # The heartbeats that raised ConnectionError since a publish last succeeded.
        self.denied: tuple[str, ...] = ()  # `denied_by_broker`, as of the last heartbeat or subscription.
        # Each confirmed subscription counts as both, since no heartbeat is sent while subscribe() waits.
        self.received_count = 0
        self.echo_count = 0

    def subscribe(self, name: str, deliver: Deliver) -> threading.Event:
        """Queue a subscription. The event is set once it is active."""
        done = threading.Event()
        self._calls.put(partial(self._subscribe, name, deliver, done))
        return done

    def start_heartbeats(self) -> None:
        """Queue the start of the heartbeats. An echo then shows that the earlier subscriptions are active too."""
        self.subscribe(self._echo_channel, self._note_echo)
        self._calls.put(self._beat)

    def publish(self, frames: Sequence[tuple[str, bytes]]) -> bool:
        """Queue frames, or return False if the queue is full."""
        if self._queued_bytes - self._sent_bytes >= QUEUE_BYTES:
            return False
        size = sum([len(payload) + _FRAME_BYTES for _, payload in frames])
        self._queued_bytes += size
        self._calls.put(partial(self._send, frames, size))
        return True

    def close(self) -> None:
        """Close the instance after the queued calls."""
        self._calls.put(None)
        self.ending.set()

    def abandon(self) -> None:
        """Discard the queued calls, deliver nothing more, and close the instance when its current call returns."""
        self.is_abandoned = True
        with suppress(Empty):
            while True:
                self._calls.get_nowait()
        self.close()

    def _run(self) -> None:
        instance = None
        try:
            instance = self._plugin.connect(self._plugin.url)
            limit = getattr(instance, "max_payload_bytes", None)
            self.error = "".join(limit_faults(limit))
            if not self.error:
                self.limit_bytes = limit or 0
                self.current_call = ""
                self.is_open = True
                self._serve(instance)
        except BaseException as error:  # This includes asyncio's CancelledError.
            self._note_error(error)
        finally:
            self.ending.set()
        if instance is not None:
            self.current_call = "close()"
            with suppress(BaseException):  # Many libraries raise if the connection is already lost.
                instance.close()

    def _serve(self, instance: PubSub) -> None:
        while not self.is_abandoned:
            try:
                call = self._calls.get(timeout=min(BEAT_SECONDS, max(0.0, self._beat_at - time.monotonic())))
            except Empty:
                call = self._beat
            if call is None:
                return
            call(instance)

    def _subscribe(self, name: str, deliver: Deliver, done: threading.Event, instance: PubSub) -> None:
        self.current_call = f"subscribe({name!r})".replace(self._echo_channel, f"{ECHO_PREFIX}…")
        instance.subscribe(name, partial(self._receive, name, deliver))
        self.denied = _denied_channels(instance)
        self.current_call = ""
        self.received_count += 1
        self.echo_count += 1
        done.set()

    def _send(self, frames: Sequence[tuple[str, bytes]], size: int, instance: PubSub) -> None:
        for channel, payload in frames:
            for piece in split(payload, self.limit_bytes):
                if self.is_abandoned:
                    return
                # Heartbeats bypass the queue, so that a backlog does not look like an outage.
                if time.monotonic() >= self._beat_at:
                    self._beat(instance)
                self._publish(instance, channel, piece)
        self._sent_bytes += size

    def _beat(self, instance: PubSub) -> None:
        now = time.monotonic()
        self._beat_at = now + BEAT_SECONDS
        self.denied = _denied_channels(instance)
        self.round_trips.sending(now)
        self._publish(instance, self._echo_channel, b".")

    def _publish(self, instance: PubSub, channel: str, payload: bytes) -> None:
        """Publish a payload. An exception loses only that payload, and the echo shows if the connection still works."""
        self.current_call = "publish()"
        try:
            instance.publish(channel, payload)
        except Exception as error:
            self._note_error(error)
            if channel == self._echo_channel and isinstance(error, ConnectionError):
                self.disconnected_count += 1
            if time.monotonic() - self._logged_at >= _LOG_PAUSE_SECONDS:
                self._logged_at = time.monotonic()
                line = "%s: dropped a payload on %r: %s"
                _log.warning(line, self._plugin.name, channel, self.error, extra={"event": "payload_dropped"})
        else:
            self.disconnected_count = 0
        self.current_call = ""
        self.sent_count += 1

    def _note_error(self, error: BaseException) -> None:
        """Keep only a description, because a traceback would show the password that a library has quoted."""
        self.error = f"{self.current_call} raised {describe_error(error, self._plugin.url)}"

    def _receive(self, name: str, deliver: Deliver, channel: str | bytes, payload: bytes) -> None:
        channel = channel if isinstance(channel, str) else decode_name(channel)
        is_foreign_echo = channel != name and channel.startswith(ECHO_PREFIX)
        if matches(name, channel) and not (is_foreign_echo or self.is_abandoned):
            self.received_count += 1
            deliver(channel, bytes(payload))

    def _note_echo(self, _channel: str, _payload: bytes) -> None:
        if not self.ending.is_set():
            self.error = ""
            self.echo_count += 1
            self.round_trips.received(time.monotonic())
            self._on_echo(self)
