"""One client connection: read requests, answer them in order, and enforce the limits.

The gateway continues to read while a command runs, and whatever arrives meanwhile forms the next group. An idle
connection has neither a task nor a buffer.
"""

import asyncio
from typing import cast

from redpaxos.gateway import limits
from redpaxos.gateway.serving.deadlines import Deadlines
from redpaxos.gateway.serving.dispatcher import Dispatcher
from redpaxos.gateway.serving.pipelines import PipelineGuard
from redpaxos.gateway.serving.shared import GatewayParts
from redpaxos.gateway.serving.unanswered import Unanswered

CHUNK_BYTES = 64 * 1024
_POLL_SECONDS = 0.01
_CLOSE_SECONDS = 5.0
"""How long a client has to read the last replies of a connection that the gateway closes."""


class GatewayConnection(asyncio.BufferedProtocol):
    """One client's connection."""

    def __init__(self, parts: GatewayParts, chunk: memoryview) -> None:
        """All connections share the receive buffer `chunk`, so each connection copies its bytes out immediately."""
        self._loop = asyncio.get_running_loop()
        self._counts = parts.counts
        self._chunk = chunk
        self.closed: asyncio.Future[None] = self._loop.create_future()  # Once the socket and the last command are done.
        self.answering: asyncio.Task[None] | None = None  # Set while there are requests.
        self._ending: asyncio.Future[None] = self._loop.create_future()  # Once it is done, no further command starts.
        self._gone: asyncio.Future[None] = self._loop.create_future()  # Once it is done, only lock releases commit.
        self._backlog = Unanswered()
        self._guard = PipelineGuard(self._backlog)
        self._deadlines = Deadlines(self._backlog)
        self._dispatcher = Dispatcher(parts, self, self._guard, self._deadlines, ending=self._ending, gone=self._gone)
        self._requests = self._backlog.requests
        self._parser = self._backlog.parser
        self._progress_at = 0.0  # When the current group started.
        self._has_left = False  # Whether the client has stopped sending.
        self._is_lost = False
        self._is_draining = False  # Whether the gateway is shutting down.
        self._drain_until: int | None = None  # The backlog's offset at shutdown, if a pipeline ended there.
        self._drain_timer: asyncio.TimerHandle | None = None
        self._transport: asyncio.Transport | None = None  # None during the TLS handshake.
        self._timer: asyncio.TimerHandle | None = None  # The login timeout or the close timeout.
        self._anonymous_count = 0  # The number of commands received before authentication.

    # ---- for asyncio -------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._follow_login()
        if self._ending.done():
            self._close()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._chunk if self._parser.skips else self._chunk[: limits.LOGIN_COMMAND_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        assert self._transport is not None
        if self._ending.done():
            return
        if self.answering is None:
            self._guard.note_idle()
            self._deadlines.note_idle(nbytes)
        self._deadlines.note_read(is_full=nbytes == len(self._chunk))
        self._backlog.add(self._chunk[:nbytes])
        if self.answering is None:
            self.answering = self._loop.create_task(self._answer_all())
            return
        self._guard.note_arrival()
        if len(self._parser.buffer) > min(limits.READ_AHEAD_BYTES, self._parser.most_bytes):
            self._transport.pause_reading()
            self._backlog.note_reading(is_paused=True)
            self._deadlines.note_pause()

    def eof_received(self) -> bool:
        assert self._transport is not None
        self._note_leaving()
        if self.answering is None:
            self.end()
        # The client may still read its replies, but TLS has no half-closed connections.
        return self._transport.get_extra_info("sslcontext") is None

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_lost = True
        self._note_leaving()
        if self.answering is None:
            self._clean_up()

    # ---- for the gateway ---------------------------------------------------------------------------------------------

    def send(self, data: bytes) -> None:
        """Send bytes. Close the connection if its output buffer exceeds the limit."""
        assert self._transport is not None
        if self._is_lost or self._transport.is_closing():
            return
        self._transport.write(data)
        if self._transport.get_write_buffer_size() > limits.UNREAD_BYTES:
            self.cut("slow_reader")

    def cut(self, reason: str) -> None:
        """Abort the connection immediately."""
        assert self._transport is not None
        self._counts.cuts[reason] += 1
        self._stop_taking_commands()
        _set_done(self._gone)
        self._transport.abort()

    def end(self) -> None:
        """Close the connection once the current command is answered, without starting another."""
        self._stop_taking_commands()
        if self.answering is None and self._transport is not None:
            self._close()

    def drain(self) -> None:
        """Close the connection once all its requests are answered.

        If only part of a pipeline were answered, the client would repeat the pipeline.
        """
        self._is_draining = True
        if self.answering is None:
            self.end()
            return
        if not self._backlog.may_continue and not self._backlog.is_cut:
            self._drain_until = self._backlog.received
        self._guard.end_waits()
        self._loop.call_later(limits.DRAIN_SECONDS, self._guard.refuse_all)

    def follow_users(self) -> None:
        """Apply the user's current permissions, or close the connection if its login is no longer valid."""
        if not self._dispatcher.greeting.follow_users():
            self._counts.cuts["user_changed"] += 1
            self.end()

    # ---- answering ---------------------------------------------------------------------------------------------------

    async def _answer_all(self) -> None:
        """Answer the received requests, including those that arrive meanwhile."""
        assert self._transport is not None
        while not self._ending.done() and self._parse():
            self._progress_at = self._loop.time()
            await self._dispatcher.answer(self._requests)
            if self._dispatcher.has_quit or (self._backlog.is_broken and not self._requests):
                self._stop_taking_commands()
            self._follow_login()
            if self._requests or self._parser.buffer:
                await asyncio.sleep(0)  # Yield to the other connections.
            if self._is_draining:
                await self._continue_draining()
        self.answering = None
        if self._is_lost:
            self._clean_up()
        elif self._ending.done() or self._has_left or self._is_draining:
            self.end()

    async def _continue_draining(self) -> None:
        """Stop after the requests received before shutdown, or wait for the rest of a long pipeline."""
        if self._drain_until is not None and self._backlog.taken >= self._drain_until:
            self._stop_taking_commands()
        while not self._ending.done() and not self._parse() and self._backlog.may_continue and not self._has_left:
            await asyncio.sleep(_POLL_SECONDS)

    def _parse(self) -> bool:
        """Parse the next group of requests, unless parsed requests remain. Return whether any request is ready."""
        assert self._transport is not None
        if self._requests:
            return True
        self._backlog.parse_group()
        self._counts.cuts["protocol"] += self._backlog.is_broken and bool(self._requests)
        if not self._has_left and not (self._requests and self._parser.buffer):
            self._transport.resume_reading()
            self._backlog.note_reading(is_paused=False)
        return bool(self._requests)

    def _note_leaving(self) -> None:
        """Handle a disconnect: still run the complete requests, as Redis does, but do not wait for locks."""
        self._guard.end_waits()
        if not self._has_left and self.answering is not None:
            self._drain_timer = self._loop.call_later(0, self._check_progress)
        self._has_left = True

    def _check_progress(self) -> None:
        """Limit the work done for a disconnected client.

        If the current group of requests takes too long, allow only lock releases from then on. The client may have
        reconnected and resent the requests, which would then run twice.
        """
        seconds = self._progress_at + limits.CLOSED_SECONDS - self._loop.time()
        if seconds > 0:
            self._drain_timer = self._loop.call_later(seconds, self._check_progress)
        else:
            _set_done(self._gone)
            self._drain_timer = self._loop.call_later(limits.ANSWER_SECONDS, self._stop_taking_commands)

    def _clean_up(self) -> None:
        self._stop_taking_commands()
        self.closed.set_result(None)
        self._set_timer(None)
        if self._drain_timer is not None:
            self._drain_timer.cancel()
        self._dispatcher.end()

    def _follow_login(self) -> None:
        """Apply the limits for an authenticated or unauthenticated connection, as appropriate."""
        has_login = self._dispatcher.greeting.user is not None
        self._parser.skips = has_login
        self._parser.most_bytes = limits.COMMAND_BYTES if has_login else limits.LOGIN_COMMAND_BYTES
        if has_login:
            self._anonymous_count = 0
            self._set_timer(None)
        elif not self._ending.done():
            if not self._anonymous_count:
                self._set_timer(self._loop.call_later(limits.LOGIN_SECONDS, self._end_without_login))
            self._anonymous_count += 1
            if self._anonymous_count > limits.LOGIN_COMMAND_COUNT:
                self._end_without_login()

    def _end_without_login(self) -> None:
        self._counts.cuts["no_login"] += 1
        self.end()

    def _stop_taking_commands(self) -> None:
        _set_done(self._ending)
        self._guard.end_waits()

    def _close(self) -> None:
        assert self._transport is not None
        if not self._is_lost and not self._transport.is_closing():
            self._transport.close()  # This flushes the output buffer first.
            self._set_timer(self._loop.call_later(_CLOSE_SECONDS, self._transport.abort))

    def _set_timer(self, timer: asyncio.TimerHandle | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = timer


def _set_done(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
