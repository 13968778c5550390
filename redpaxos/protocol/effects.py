"""Effects: the I/O that a role requests, as a value.

A role performs no I/O itself. It returns effects, and the event loop executes them in the only safe order: it writes
`persist` to disk first, and then sends. A role cannot express the unsafe order, because effects are unordered.
"""

from collections.abc import Sequence
from itertools import chain

from msgspec import Struct
from msgspec.structs import astuple

from redpaxos.protocol.messages.local import LocalMessage
from redpaxos.protocol.messages.wire import WireMessage
from redpaxos.protocol.store.records import Record
from redpaxos.protocol.store.snapshot import SnapshotPart

ACCEPTORS = "acceptors"
PROPOSERS = "proposers"
LEARNERS = "learners"
EVERYONE = "everyone"
BROADCAST_TARGETS = frozenset((ACCEPTORS, PROPOSERS, LEARNERS, EVERYONE))
"""Each reaches every event loop that has such a role. Any other target is the name of one node or client."""

THRIFTY_SUFFIX = "/others"
"""Appended to a member's name, this is the target for thrifty proposals (consensus/thrifty_quorum.py)."""

CLIENT_PREFIX = "client-"
"""Clients' names begin with this, and no node's name does.

A user whose ACL allows only such a name is treated as a client, regardless of what it sends.
"""


class Send(Struct, frozen=True, gc=False):
    """A message to all acceptors, proposers or learners, to everyone, or to one node."""

    target: str
    message: WireMessage


class Announcement(Struct, frozen=True, gc=False):
    """JSON text for the JSON channel `chosen` or `rejected`."""

    json_channel: str
    payload: bytes
    # Further messages for the same channel.
    more: tuple[bytes, ...] = ()


class StartTimer(Struct, frozen=True, gc=False):
    """Start or restart the timer of this name.

    It expires after `after_seconds` plus a random fraction of `jitter_seconds`.
    """

    name: str
    after_seconds: float
    jitter_seconds: float = 0.0


class CancelTimer(Struct, frozen=True, gc=False):
    """Stop the timer of this name, if it is running."""

    name: str


Timer = StartTimer | CancelTimer


class Effects(Struct, frozen=True, gc=False):
    """The records, messages, timers, announcements and snapshot parts for the event loop to process.

    `send_local` is for the other roles of the same role group.
    """

    persist: tuple[Record, ...] = ()
    send: tuple[Send, ...] = ()
    timers: tuple[Timer, ...] = ()
    send_local: tuple[LocalMessage, ...] = ()
    announce: tuple[Announcement, ...] = ()
    save: tuple[SnapshotPart, ...] = ()

    def __add__(self, other: Effects) -> Effects:
        if self is NOTHING:
            return other
        if other is NOTHING:
            return self
        return Effects(
            self.persist + other.persist,
            self.send + other.send,
            self.timers + other.timers,
            self.send_local + other.send_local,
            self.announce + other.announce,
            self.save + other.save,
        )


NOTHING = Effects()
"""No effects: the message was stale, repeated, or for another node."""


def merge_effects(parts: Sequence[Effects]) -> Effects:
    """Return the sum of these effects, in order."""
    count = len(parts)
    if count == 2:
        return parts[0] + parts[1]
    if count < 2:
        return parts[0] if parts else NOTHING
    # Each field is joined once, because repeated `+` would copy the earlier parts again and again.
    by_field = zip(*map(astuple, parts), strict=True)
    return Effects(*map(tuple, map(chain.from_iterable, by_field)))


def sending(target: str, message: WireMessage) -> Effects:
    """Return effects that send one message."""
    return Effects(send=(Send(target, message),))


def sending_local(*messages: LocalMessage) -> Effects:
    """Return effects that send messages to the other roles of the role group."""
    return Effects(send_local=messages)
