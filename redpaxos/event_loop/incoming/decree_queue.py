"""Queue requests for new decrees while many are in progress. More concurrency would only slow them all down."""

from collections import OrderedDict

from redpaxos.protocol.messages.local import JsonRequest
from redpaxos.protocol.messages.wire import Query, Submit
from redpaxos.protocol.values import Command

# The maximum number of requests in a queue.
_WAITING_DECREE_COUNT = 10_000
# The size charged for a queued request, in addition to its values.
_REQUEST_BYTES = 200

DecreeRequest = Submit | Query | JsonRequest


class DecreeQueue:
    """The queued requests for new decrees, oldest first, bounded by count and by bytes."""

    def __init__(self, limit_bytes: int, limit_count: int | None = _WAITING_DECREE_COUNT) -> None:
        self._limit_count = limit_count
        self._left_bytes = limit_bytes
        # Keyed by group, sender and request content. A client that waits too long resends its request with another
        # attempt number.
        self.waiting: OrderedDict[tuple[str, str, object], DecreeRequest] = OrderedDict()

    def put(self, group: str, source: str, message: DecreeRequest) -> bool:
        """Add a request, or replace an earlier attempt of it. Return False if the queue is full."""
        asked_for = message.id if isinstance(message, Query) else _commands(message)
        # Published requests with different ids or reply names each need a reply.
        key = (group, source, message if isinstance(message, JsonRequest) else asked_for)
        if key not in self.waiting:
            size_bytes = _size_bytes(message)
            if len(self.waiting) == self._limit_count or size_bytes > self._left_bytes:
                return False
            self._left_bytes -= size_bytes
        self.waiting[key] = message
        return True

    def take(self) -> tuple[str, str, DecreeRequest]:
        """Return the oldest request, with its group and sender."""
        (group, source, _), message = self.waiting.popitem(last=False)
        self._left_bytes += _size_bytes(message)
        return group, source, message


def _size_bytes(message: DecreeRequest) -> int:
    return _REQUEST_BYTES + sum(len(command.value) for command in _commands(message))


def _commands(message: DecreeRequest) -> tuple[Command, ...]:
    """Return the commands that a request proposes. The tuple is empty if the request only queries the decision."""
    match message:
        case Submit():
            return message.commands
        case JsonRequest() if message.command is not None:
            return (message.command,)
        case _:
            return ()
