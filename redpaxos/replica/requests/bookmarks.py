"""Tell a successor exactly which proposals without an id are left, even if their values are equal.

A follower matches each decision to its oldest copy with the same values. After an outage, it also executes decisions
whose proposals it has missed. If values repeat, it then matches the wrong copies, and nothing in the log shows that.

One Redis server gives all proposers the published messages in the same order. So a leader that hands over publishes a
*bookmark* in that order (transport/bookmarks.py), and every proposer lists the proposals without an id that arrive
after it. The leader then reports which of those it has left, and includes any earlier ones that it had no time to
commit. The successor replaces its copies with these.

Without a bookmark, or if the two lists differ, the successor relies on the values (anonymous_copies.py).
"""

from collections.abc import Callable
from zlib import crc32

from msgspec import Struct, msgpack

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.command_checks import is_plain, value_bytes_of
from redpaxos.protocol.messages.leadership import Leftovers, TakeOver
from redpaxos.protocol.values import LogCommand
from redpaxos.replica.requests.size_limit import published_limit
from redpaxos.replica.requests.waiting_commands import Duplicate, WaitingCommands, request_bytes

_LIMIT_COUNT = 10_000
# A report is sent repeatedly, so it includes proposals from before the bookmark only up to this size.
_EARLIER_BYTES = 512 * 1024


class _Arrival(Struct, frozen=True, gc=False):
    """A proposal without an id that has arrived after the bookmark."""

    command: LogCommand
    reply: str
    # The number that its copy has, if this node has kept one.
    number: int
    # The checksum of the list up to and including this proposal.
    checksum: int
    # Whether the leader refuses it for its size. That refusal is final, even if the successor has a higher limit.
    is_too_large: bool


class Bookmarks:
    """One proposer's list of the proposals since the last bookmark."""

    def __init__(self, context: NodeContext, waiting: WaitingCommands) -> None:
        self._context = context
        self._waiting = waiting
        # Set by the event loop. Returns whether its transport can publish a bookmark.
        self.is_supported: Callable[[], bool] = lambda: False
        # The bookmark that the event loop must publish, or empty.
        self.due = b""
        # The last bookmark that this node has requested, until it arrives.
        self.awaited = b""
        self._requested_count = 0
        # The last bookmark that has arrived, and the number of the newest copy at that time.
        self._bookmark = b""
        self.number = 0
        # Whether `_arrivals` has all proposals since that bookmark.
        self._is_listing = False
        self._arrivals: list[_Arrival] = []
        self._size_bytes = 0
        self._expires_at = 0.0
        # The leader's report, until this node has executed the slots that it covers.
        self.leftovers: Leftovers | None = None

    def request(self) -> None:
        """Have a new bookmark published, if that is possible."""
        if self.is_supported():
            self.forget()
            self._requested_count += 1
            self.due = f"{self._context.node} {self._context.incarnation} {self._requested_count}".encode()
            self.awaited = self.due

    def note_bookmark(self, bookmark: bytes, number: int) -> None:
        """Begin a new list, because this bookmark has arrived after the copy with this number."""
        self.forget()
        self._bookmark = bookmark
        self._is_listing = True
        self.number = number
        settings = self._context.settings
        seconds = settings.request_timeout_seconds + 4 * settings.election_timeout_seconds
        self._expires_at = self._context.time.milliseconds + 1000 * seconds
        if bookmark == self.awaited:
            self.awaited = b""

    def note_arrival(self, command: LogCommand, reply: str, number: int) -> None:
        """List a proposal without an id. Give the list up if it has become too long or too old."""
        if not self._is_listing:
            return
        self._size_bytes += request_bytes(command)
        is_full = len(self._arrivals) == _LIMIT_COUNT or self._size_bytes > self._context.settings.waiting_bytes
        if is_full or self._context.time.milliseconds > self._expires_at:
            self.forget()
            return
        checksum = crc32(msgpack.encode((command, reply)), self._checksum(len(self._arrivals)))
        is_too_large = value_bytes_of(command) > published_limit(self._context)
        self._arrivals.append(_Arrival(command, reply, number, checksum, is_too_large))

    def forget(self) -> None:
        """Drop the list and the leader's report."""
        self._is_listing = False
        self._arrivals = []
        self._size_bytes = 0
        self.leftovers = None

    def report(self, next_slot: int) -> Leftovers | None:
        """Return which proposals this leader has left, or None if it has no list or too many earlier ones."""
        earlier = tuple(
            (each.command, each.reply) for number, each in self._waiting.numbered() if number <= self.number
        )
        if not self._is_listing or sum(request_bytes(command) for command, _ in earlier) > _EARLIER_BYTES:
            return None
        pending = [index for index, each in enumerate(self._arrivals) if (each.number,) in self._waiting.by_key]
        count = len(self._arrivals)
        return Leftovers(self._bookmark, next_slot, count, self._checksum(count), tuple(pending), earlier)

    def has_missed(self, take_over: TakeOver) -> bool:
        """Return whether this node may lack proposals that the leader leaves, as after a restart since the bookmark."""
        return (
            self.is_supported() and take_over.leftovers is not None and take_over.leftovers.bookmark != self._bookmark
        )

    def note_report(self, leftovers: Leftovers | None, next_slot: int) -> None:
        """Keep the leader's report if it describes the start of this node's list, and no later slot is executed."""
        if leftovers is None or leftovers.bookmark != self._bookmark or leftovers.next_slot < next_slot:
            return
        if (
            self._is_listing
            and leftovers.count <= len(self._arrivals)
            and leftovers.checksum == self._checksum(leftovers.count)
        ):
            self.leftovers = leftovers

    def take_left(self, slot: int) -> list[Duplicate] | None:
        """Return the proposals that are left before this slot is executed, or None if no report is due."""
        leftovers = self.leftovers
        if leftovers is None or slot < leftovers.next_slot:
            return None
        pending = set(leftovers.pending)
        left = [each for index, each in enumerate(self._arrivals) if index >= leftovers.count or index in pending]
        self.forget()
        if not leftovers.count:
            # No checksum confirms the order, which a proxy may not keep. A refusal must stay final even then.
            left = [each for each in left if is_plain(each.command) or (each.number,) in self._waiting.by_key]
        return [*leftovers.earlier, *((each.command, each.reply) for each in left if not each.is_too_large)]

    def _checksum(self, count: int) -> int:
        return self._arrivals[count - 1].checksum if count else 0
