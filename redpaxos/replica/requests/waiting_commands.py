"""Tracks one node's pending log commands and their memory use."""

from collections.abc import Iterator

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.command_checks import outline_of
from redpaxos.protocol.values import Command, LogCommand

_REQUEST_BYTES = 256
"""The approximate overhead of a request, or of each entry of an append, excluding the value."""
_ATTEMPT_BYTES = 100
"""The approximate size of each attempt after the first."""

Key = str | tuple[int]
"""A command's id. A command without an id gets a unique number in a tuple, which cannot equal any id."""

Duplicate = tuple[LogCommand, str]
"""A published proposal with the same id as an earlier pending one, and its reply name."""


class WaitingCommand(Struct, gc=False):
    """A command that is waiting for its outcome."""

    key: Key
    command: LogCommand
    # The clients to respond to, each with its attempt number; empty for a proposal from the JSON channel.
    clients: tuple[tuple[str, int], ...] = ()
    # Whether it arrived on the JSON channel, and its reply name, if any.
    is_published: bool = False
    reply: str = ""
    # Whether the proposer has it, in which case it may be in an Accept.
    is_proposed: bool = False
    # Its size, including its attempts and duplicates.
    size_bytes: int = 0
    # The number of sweeps (commands.py) since this command arrived.
    age: int = 0
    # Whether it may be in an Accept from an earlier term, and may therefore still be chosen.
    may_be_chosen: bool = False
    duplicates: tuple[Duplicate, ...] = ()
    # Whether the leader may have subscribed after it was published.
    may_be_missed: bool = False
    # Whether it has no id, and no request with equal values was ever pending beside it. The ballot of a past term that
    # proposed it then identifies its entry.
    is_unique: bool = False
    past_ballot: Ballot | None = None
    # Whether a trimmed command may be this one (anonymous_copies.py).
    is_doubtful: bool = False
    # Whether its first client has sent it in a merged request.
    is_merged: bool = False


def request_bytes(command: LogCommand) -> int:
    """Return the approximate memory size of a pending command."""
    if isinstance(command, Command):
        return len(command.value) + _REQUEST_BYTES
    return sum(map(len, command.values)) + _REQUEST_BYTES * len(command.values)


class WaitingCommands:
    """All pending commands, up to a size limit."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        # In order of arrival.
        self.by_key: dict[Key, WaitingCommand] = {}
        # Requests without an id, by their values and in order of arrival.
        self._without_id: dict[tuple[bytes, ...], dict[Key, WaitingCommand]] = {}
        # Their keys by outline. Only trimmed slots need this index, so it is built on demand.
        self._by_outline: dict[LogCommand, list[Key]] | None = None
        # Requests not yet passed to the proposer, in the order in which they will be.
        self.unproposed: dict[Key, WaitingCommand] = {}
        self.size_bytes = 0

    def has_room(self, size_bytes: int) -> bool:
        """Return whether requests of this size still fit."""
        return self.size_bytes + size_bytes <= self._limit_bytes

    def add(self, request: WaitingCommand) -> None:
        """Add a command that the proposer does not have yet."""
        self.by_key[request.key] = request
        if not request.command.id:
            if alike := self._without_id.setdefault(request.command.values, {}):
                next(reversed(alike.values())).is_unique = False
            request.is_unique = not alike
            alike[request.key] = request
            self._by_outline = None
        self.unproposed[request.key] = request
        self._grow(request, request_bytes(request.command))

    def add_proposed(self, commands: tuple[LogCommand, ...], replies: tuple[str, ...]) -> bool:
        """Add published commands with new ids that are about to be proposed. Add nothing if they do not all fit."""
        sizes = [
            len(each.value) + _REQUEST_BYTES if type(each) is Command else request_bytes(each) for each in commands
        ]
        if not self.has_room(sum(sizes)):
            return False
        self.size_bytes += sum(sizes)
        for command, reply, size_bytes in zip(commands, replies, sizes, strict=True):
            self.by_key[command.id] = WaitingCommand(command.id, command, (), True, reply, True, size_bytes)
        return True

    def add_merged(self, commands: tuple[LogCommand, ...], caller: tuple[str, int]) -> bool:
        """Like add_proposed(), but for the commands of a client's merged request."""
        if not self.add_proposed(commands, ("",) * len(commands)):
            return False
        clients = (caller,)
        for command in commands:
            request = self.by_key[command.id]
            request.clients = clients
            request.is_published = False
            request.is_merged = True
        return True

    def add_attempt(self, request: WaitingCommand, caller: tuple[str, int]) -> bool:
        """Attach a client's attempt to a pending command. Return False if it does not fit."""
        if not self.has_room(_ATTEMPT_BYTES):
            return False
        # The first client's attempt is part of the command's own size.
        if request.clients:
            self._grow(request, _ATTEMPT_BYTES)
        request.clients += (caller,)
        return True

    def add_duplicate(self, request: WaitingCommand, duplicate: Duplicate) -> bool:
        """Queue a published proposal behind the pending one with the same id. Return False if it does not fit."""
        size_bytes = request_bytes(duplicate[0])
        if not self.has_room(size_bytes):
            return False
        self._grow(request, size_bytes)
        request.duplicates += (duplicate,)
        return True

    def _grow(self, request: WaitingCommand, size_bytes: int) -> None:
        request.size_bytes += size_bytes
        self.size_bytes += size_bytes

    def take(self, command_id: str) -> WaitingCommand | None:
        """Remove and return the pending command with this id, if there is one."""
        request = self.by_key.pop(command_id, None)
        if request is not None:
            if not request.is_proposed:
                self.unproposed.pop(command_id, None)
            self.size_bytes -= request.size_bytes
        return request

    def drop(self, key: Key) -> None:
        """Remove a pending command."""
        request = self.by_key.pop(key)
        if not request.command.id:
            alike = self._without_id[request.command.values]
            del alike[key]
            if not alike:
                del self._without_id[request.command.values]
        # No client is waiting for it any more, so it must not be proposed.
        self.unproposed.pop(key, None)
        self.size_bytes -= request.size_bytes

    def numbered(self) -> Iterator[tuple[int, WaitingCommand]]:
        """Yield the requests without an id, with their numbers."""
        return ((key[0], request) for key, request in self.by_key.items() if isinstance(key, tuple))

    def find(self, command: LogCommand) -> WaitingCommand | None:
        """Return the pending request with this command's id. If the command has no id, match on the whole command."""
        if command.id:
            return self.by_key.get(command.id)
        alike = self._without_id.get(command.values, {}).values()
        return self._prefer_proposed(request for request in alike if request.command == command)

    def find_proposed(self, command: LogCommand) -> WaitingCommand | None:
        """Return the request that gave this very object to the proposer. An equal one may be in flight."""
        if command.id:
            return self.by_key.get(command.id)
        alike = self._without_id.get(command.values, {}).values()
        return next((request for request in alike if request.is_proposed and request.command is command), None)

    def match_trimmed(self, command: LogCommand) -> list[WaitingCommand]:
        """Return the requests that may be this command, whose values are trimmed.

        The caller must drop them, or mark them as doubtful.
        """
        if self._by_outline is None:
            self._by_outline = {}
            for alike in self._without_id.values():
                for key, request in alike.items():
                    if not request.is_doubtful:
                        self._by_outline.setdefault(outline_of(request.command), []).append(key)
        keys: list[Key] = [command.id] if command.id else self._by_outline.pop(outline_of(command), [])
        return [self.by_key[key] for key in keys if key in self.by_key]

    def _prefer_proposed(self, requests: Iterator[WaitingCommand]) -> WaitingCommand | None:
        first = next(requests, None)
        # On a follower nothing is proposed, and thousands of equal values may be pending, so skip the search.
        if first is None or first.is_proposed or len(self.unproposed) == len(self.by_key):
            return first
        return next((request for request in requests if request.is_proposed), first)
