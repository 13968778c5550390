"""Send the first copies of concurrent delayed proposals in one message.

Such a request is idempotent, and each gets its own answer. So only the sending is shared, and delays.py does the rest.
"""

from redpaxos.protocol.effects import PROPOSERS
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.log import Delay, DelayMany
from redpaxos.protocol.releases import DELAY_MANY_RELEASE
from redpaxos.rpc.connection import Connection
from redpaxos.rpc.loop import Timer, cancel_timer
from redpaxos.rpc.merging import BUSY_COUNT, ENOUGH_COUNT, REQUEST_BYTES, VALUE_BYTES

_WAIT_SECONDS = 0.002


class DelayOutbox:
    """The delayed proposals of one client that wait for others."""

    def __init__(self, connection: Connection) -> None:
        self.open_count = 0  # The number of calls without an answer, which delays.py maintains.
        self._connection = connection
        self._requests: list[Delay] = []
        self._size_bytes = 0
        self._timer: Timer | None = None

    def offer(self, request: Delay) -> bool:
        """Take a request that is worth waiting with. Return False if the caller has to send it."""
        connection = self._connection
        is_busy = self.open_count > BUSY_COUNT and not connection.last_error
        if not is_busy or len(request.value) > VALUE_BYTES or connection.release < DELAY_MANY_RELEASE:
            return False
        if not self._requests:
            self._timer = connection.loop.at(connection.loop.now + _WAIT_SECONDS, self._send)
        self._requests.append(request)
        self._size_bytes += len(request.value)
        if len(self._requests) >= ENOUGH_COUNT or self._size_bytes >= REQUEST_BYTES:
            self._send()
        return True

    def _send(self) -> None:
        message = DelayMany(self._requests[-1].number, tuple(self._requests))
        cancel_timer(self._timer)
        self._requests = []
        self._size_bytes = 0
        self._connection.send(PROPOSERS, LOG, message)
