"""Let other messages overtake a burst on the *bulk channel*, although they all share one subscriber connection.

A vote that follows 100,000 published requests cannot be read before them. Two steps keep its wait short:

1. split() cuts the burst's payloads out of the received bytes, which is much cheaper than parsing them as replies.
2. `BurstQueue` holds those payloads, and each poll delivers only a part of them.

The bulk channel's payloads and its bookmarks (../bookmarks.py) keep their order. A second connection would separate the
channels too, but small servers have none to spare, and an ACL may forbid the commands that count connections or move a
subscription.
"""

from collections import deque
from typing import Any, NamedTuple

from redpaxos.transport.bookmarks import as_bookmark, bookmark_channel
from redpaxos.transport.channel_names import encode_name
from redpaxos.transport.redis.subscriptions import Subscription, Subscriptions

PART_COUNT = 4000
"""One poll stops delivering a server's queued payloads once it has delivered this many."""
QUEUE_BYTES = 64 * 1024 * 1024
"""What exceeds this size for one server is delivered immediately."""
# The memory of a payload in addition to its content.
_PAYLOAD_BYTES = 48
_CRLF = b"\r\n"


class Run(NamedTuple):
    """The payloads of consecutive messages on the bulk channel."""

    payloads: list[bytes]


def split(parser: Any, data: bytes, header: bytes) -> list[Any]:
    """Return the replies that `data` completes, in order, with a `Run` in place of most bulk channel messages.

    `header` is what precedes the payload's size in such a message. A payload may contain those bytes too, so they count
    only where the previous reply is known to end. Everything else goes to the parser. Raises ValueError if the data is
    not RESP.
    """
    first, *pieces = data.split(_CRLF + header)
    replies: list[Any] = []
    payloads: list[bytes] = []
    if not pieces:
        return _parse(parser, data)
    last = pieces.pop()
    is_between_replies = _parse_line(parser, first, replies)
    for piece in pieces:
        size, _, payload = piece.partition(_CRLF)
        if is_between_replies and int(size) == len(payload):
            if not payloads:
                replies.append(Run(payloads))
            payloads.append(payload)
        else:
            payloads = []
            is_between_replies = _parse_line(parser, header + piece, replies)
    return replies + _parse(parser, header + last)


def _parse(parser: Any, data: bytes) -> list[Any]:
    parser.feed(data, 0, len(data))
    return list(iter(parser.gets, False))  # gets() returns False when no whole reply is left.


def _parse_line(parser: Any, data: bytes, replies: list[Any]) -> bool:
    """Parse the data and a CRLF into `replies`, and return whether a reply ends with the very last byte."""
    replies += _parse(parser, data + b"\r")
    completed = _parse(parser, b"\n")
    replies += completed
    return bool(completed)


class BurstQueue:
    """The payloads of the bulk channel that are received but not yet delivered. They outlast a lost connection."""

    def __init__(self, subscriptions: Subscriptions, subscription: Subscription) -> None:
        self._subscriptions = subscriptions
        self._subscription = subscription
        self._bookmark_head = [b"message", encode_name(bookmark_channel(subscription.name))]
        key = subscription.key
        self.header = b"*3\r\n$7\r\nmessage\r\n$%d\r\n%b\r\n$" % (len(key), key)
        # The lists of payloads with their sizes, for each server that has any. The servers advance together, because a
        # copy that one server forwards to another is recognized only for a short time (../relays.py).
        self.waiting: dict[int, deque[tuple[list[bytes], int]]] = {}
        self._waiting_bytes: dict[int, int] = {}

    def take_from(self, server: int, replies: list[Any]) -> list[Any]:
        """Queue the bulk channel's payloads, and return the other replies.

        If none was waiting, the first part is delivered now. Outside a burst, a node thus gets a proposal before the
        message that it was chosen.
        """
        was_idle = server not in self.waiting
        head = [b"message", self._subscription.key]
        others = []
        payloads: list[bytes] = []
        for reply in replies:
            if type(reply) is Run:
                payloads += reply.payloads
            elif type(reply) is list and reply[:2] == head:
                payloads.append(reply[2])
            elif type(reply) is list and reply[:2] == self._bookmark_head:
                payloads.append(as_bookmark(reply[2]))
            else:
                others.append(reply)
        for start in range(0, len(payloads), PART_COUNT):
            self._put(server, payloads[start : start + PART_COUNT])
        if payloads and was_idle:
            self._deliver_part(server)
        while self._waiting_bytes.get(server, 0) > QUEUE_BYTES:
            self._deliver_part(server)
        return others

    def deliver_parts(self) -> None:
        """Deliver the oldest payloads from each server."""
        for server in tuple(self.waiting):
            self._deliver_part(server)

    def _put(self, server: int, payloads: list[bytes]) -> None:
        size_bytes = sum(map(len, payloads)) + _PAYLOAD_BYTES * len(payloads)
        self.waiting.setdefault(server, deque()).append((payloads, size_bytes))
        self._waiting_bytes[server] = self._waiting_bytes.get(server, 0) + size_bytes

    def _deliver_part(self, server: int) -> None:
        waiting = self.waiting[server]
        part: list[bytes] = []
        while waiting and len(part) < PART_COUNT:
            payloads, size_bytes = waiting.popleft()
            part += payloads
            self._waiting_bytes[server] -= size_bytes
        if not waiting:
            del self.waiting[server]
        self._subscriptions.dispatch_many(server, self._subscription, part)
