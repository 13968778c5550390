"""The bytes of one connection: read requests, have them answered one after the other, and keep to the limits.

The gateway goes on reading while a command runs, so that it notices when the client has gone. An idle connection has
neither a task nor a buffer.
"""

import asyncio
from typing import cast

from redpaxos.gateway import limits, resp
from redpaxos.gateway.refusals import RefusalError
from redpaxos.gateway.serving.dialogue import Dialogue
from redpaxos.gateway.serving.shared import GatewayParts

CHUNK_BYTES = 64 * 1024
_TURN_COUNT = 32
"""After so many commands of a pipeline, the other connections get their turn."""
_CLOSE_SECONDS = 5.0
"""How long a client has to read the last replies of a connection that the gateway closes."""


class GatewayConnection(asyncio.BufferedProtocol):
    """One client's connection."""

    def __init__(self, parts: GatewayParts, chunk: memoryview) -> None:
        """All connections receive into the same `chunk`, and each copies its bytes out at once."""
        self._loop = asyncio.get_running_loop()
        self._counts = parts.counts
        self._chunk = chunk
        self.closed: asyncio.Future[None] = self._loop.create_future()
        self.answering: asyncio.Task[None] | None = None  # While there are requests.
        self._ending: asyncio.Future[None] = self._loop.create_future()  # Once it is done, no further command begins.
        self._dialogue = Dialogue(parts, self, ending=self._ending, gone=self.closed)
        self._parser = resp.RequestParser(most_bytes=limits.LOGIN_COMMAND_BYTES, skips=False)
        self._transport: asyncio.Transport | None = None  # None during the handshake of TLS.
        self._timer: asyncio.TimerHandle | None = None  # For the login, or for the closing.
        self._anonymous_count = 0  # The commands that have come without a login.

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
        self._parser.buffer += self._chunk[:nbytes]
        if self.answering is None:
            self.answering = self._loop.create_task(self._answer_all())
        elif len(self._parser.buffer) > min(limits.READ_AHEAD_BYTES, self._parser.most_bytes):
            self._transport.pause_reading()

    def eof_received(self) -> None:
        assert self._transport is not None
        self._begin_no_command()
        self._transport.abort()  # As for Redis, a client that sends no more has left.

    def connection_lost(self, exc: Exception | None) -> None:
        self._begin_no_command()
        self.closed.set_result(None)
        self._set_timer(None)
        self._dialogue.end()

    # ---- for the gateway
    # ------------------------------------------------------------------------------------------------

    def send(self, data: bytes) -> None:
        """Send bytes. Close the connection if the client has left too much unread."""
        assert self._transport is not None
        if self._transport.is_closing():
            return
        self._transport.write(data)
        if self._transport.get_write_buffer_size() > limits.UNREAD_BYTES:
            self.cut("slow_reader")

    def cut(self, reason: str) -> None:
        """Close the connection at once."""
        assert self._transport is not None
        self._counts.cuts[reason] += 1
        self._begin_no_command()
        self._transport.abort()

    def end(self) -> None:
        """Close the connection as soon as the present command is answered, and begin no other."""
        self._begin_no_command()
        if self.answering is None and self._transport is not None:
            self._close()

    def follow_users(self) -> None:
        """Take the rights that the user has now, or end the connection if its login holds no longer."""
        if not self._dialogue.greeting.follow_users():
            self._counts.cuts["user_changed"] += 1
            self.end()

    # ---- answering ---------------------------------------------------------------------------------------------------

    async def _answer_all(self) -> None:
        """Answer the requests that have come, and those that come meanwhile."""
        assert self._transport is not None
        count = 0
        while not self._ending.done() and await self._answer_next():
            count += 1
            if count % _TURN_COUNT == 0:
                await asyncio.sleep(0)
        self.answering = None
        if self._ending.done():
            self._close()
        else:
            self._transport.resume_reading()

    async def _answer_next(self) -> bool:
        """Answer one request. Return False if there is none."""
        try:
            words = self._parser.next_request()
        except RefusalError as error:
            self.send(self._dialogue.refuse(error))
            if isinstance(error, resp.ProtocolError):
                self._counts.cuts["protocol"] += 1
                self._begin_no_command()
            return True
        if words is None:
            return False
        self.send(await self._dialogue.answer(words))
        if self._dialogue.has_quit:
            self._begin_no_command()
        self._follow_login()
        return True

    def _follow_login(self) -> None:
        """Apply the limits for a connection with a login, or those for one without."""
        has_login = self._dialogue.greeting.user is not None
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

    def _begin_no_command(self) -> None:
        if not self._ending.done():
            self._ending.set_result(None)

    def _close(self) -> None:
        assert self._transport is not None
        if not self._transport.is_closing():
            self._transport.close()  # It first sends what is left.
            self._set_timer(self._loop.call_later(_CLOSE_SECONDS, self._transport.abort))

    def _set_timer(self, timer: asyncio.TimerHandle | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = timer
