"""The published proposals with an id that a node keeps in case it becomes the leader.

The leader may need much longer than the request timeout to process a burst, so proposals do not expire by age. The
leader works in arrival order, so a periodic sweep marks a proposal as *overdue* if a later proposal was executed, or if
no proposal was executed since the last sweep. A proposal expires after being overdue for the whole request timeout. No
method scans more proposals than it returns.
"""

from collections import OrderedDict, deque
from itertools import count, repeat
from typing import ClassVar

from msgspec import Struct

from redpaxos.protocol.slots.batch import action_size, action_sizes
from redpaxos.protocol.values import Command, LogCommand
from redpaxos.replica.requests.waiting_commands import Duplicate, WaitingCommand

SWEEPS_PER_TIMEOUT = 4
# The overhead of a proposal, excluding its size in a batch and its reply name.
_PROPOSAL_BYTES = 192
# Proposals without an id may be ahead of the whole backlog. They count as progress for this many consecutive sweeps.
_ANONYMOUS_SWEEP_COUNT = 20


class KeptProposal(Struct, gc=False):
    """A proposal in the backlog. Its value is empty if the backlog had room only for its id."""

    command: LogCommand
    reply: str
    number: int
    size_bytes: int
    duplicates: tuple[Duplicate, ...] = ()
    # Whether a trimmed slot may have decided it. It is then never proposed, and only waits for its answer.
    may_be_decided: bool = False
    # These match the fields of a WaitingCommand.
    clients: ClassVar[tuple[tuple[str, int], ...]] = ()
    is_published: ClassVar[bool] = True
    is_proposed: ClassVar[bool] = False
    may_be_chosen: ClassVar[bool] = False
    may_be_missed: ClassVar[bool] = False
    is_merged: ClassVar[bool] = False
    past_ballot: ClassVar[None] = None


Pending = WaitingCommand | KeptProposal


def has_value(command: LogCommand) -> bool:
    """Return False if the backlog was full and kept only the proposal's id."""
    return type(command) is not Command or bool(command.value)


class KeptProposals:
    """Proposals in arrival order.

    Once the backlog reaches `limit_bytes`, it keeps only the ids of new proposals, so that the node can reject those
    proposals later. It keeps nothing beyond twice that size.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._size_bytes = 0
        self.by_id: OrderedDict[str, KeptProposal] = OrderedDict()
        self._added_number = 0
        # The number of the proposal most recently removed since the last sweep, or 0.
        self._removed_number = 0
        # Whether a proposal without an id was executed since the last sweep.
        self.has_anonymous_progress = False
        self._stalled_sweep_count = 0
        # The highest overdue proposal number at each of the latest sweeps.
        self._overdue_numbers = deque([0] * SWEEPS_PER_TIMEOUT, maxlen=SWEEPS_PER_TIMEOUT)

    def add(self, command: LogCommand, reply: str) -> bool:
        """Add a proposal with a new id. Return False if not even the id fits."""
        size_bytes = _PROPOSAL_BYTES + action_size(command) + len(reply)
        if self._size_bytes + size_bytes > self._limit_bytes:
            command = Command(command.id, b"")
            size_bytes = _PROPOSAL_BYTES + action_size(command) + len(reply)
            if self._size_bytes + size_bytes > 2 * self._limit_bytes:
                return False
        self._size_bytes += size_bytes
        self._added_number += 1
        self.by_id[command.id] = KeptProposal(command, reply, self._added_number, size_bytes)
        return True

    def add_all(self, commands: tuple[LogCommand, ...], replies: tuple[str, ...]) -> bool:
        """Add proposals with distinct, new ids. If they do not all fit, add nothing and return False."""
        sizes = [
            _PROPOSAL_BYTES + size + len(reply) for size, reply in zip(action_sizes(commands), replies, strict=True)
        ]
        size_bytes = self._size_bytes + sum(sizes)
        if size_bytes > self._limit_bytes:
            return False
        self._size_bytes = size_bytes
        kept = map(KeptProposal, commands, replies, count(self._added_number + 1), sizes)
        self.by_id.update(zip([command.id for command in commands], kept, strict=True))
        self._added_number += len(commands)
        return True

    def add_duplicate(self, kept: KeptProposal, duplicate: Duplicate) -> bool:
        """Queue a duplicate behind the proposal with the same id. Return False if it does not fit."""
        command, reply = duplicate
        size_bytes = _PROPOSAL_BYTES + action_size(command) + len(reply)
        if self._size_bytes + size_bytes > self._limit_bytes:
            return False
        self._size_bytes += size_bytes
        kept.size_bytes += size_bytes
        kept.duplicates += (duplicate,)
        return True

    def remove(self, command_id: str) -> KeptProposal | None:
        """Remove and return the proposal with this id, which was executed or refused."""
        kept = self.by_id.pop(command_id, None)
        if kept is not None:
            self._size_bytes -= kept.size_bytes
            self._removed_number = kept.number
        return kept

    def remove_all(self, ids: list[str]) -> None:
        """Remove the proposals with these ids, which were executed."""
        if removed := list(filter(None, map(self.by_id.pop, ids, repeat(None)))):
            self._size_bytes -= sum([kept.size_bytes for kept in removed])
            self._removed_number = removed[-1].number

    def take(self) -> KeptProposal:
        """Remove and return the oldest proposal, so that the caller can propose it."""
        kept = self._pop_oldest()
        self._removed_number = kept.number
        return kept

    def sweep(self) -> None:
        """Record which proposals are overdue."""
        is_stalled = bool(self.by_id) and not self._removed_number
        self._stalled_sweep_count = self._stalled_sweep_count + 1 if is_stalled else 0
        is_excused = self.has_anonymous_progress and self._stalled_sweep_count <= _ANONYMOUS_SWEEP_COUNT
        self._overdue_numbers.append(self._added_number if is_stalled and not is_excused else self._removed_number)
        self._removed_number = 0
        self.has_anonymous_progress = False

    def restart_timeout(self) -> None:
        """Let every proposal wait for a whole request timeout again."""
        self._overdue_numbers.append(0)

    def take_expired(self, limit_count: int) -> list[KeptProposal]:
        """Remove and return the oldest expired proposals."""
        last_number = min(self._overdue_numbers)
        expired: list[KeptProposal] = []
        while self.by_id and len(expired) < limit_count and next(iter(self.by_id.values())).number <= last_number:
            expired.append(self._pop_oldest())
        return expired

    def _pop_oldest(self) -> KeptProposal:
        _, kept = self.by_id.popitem(last=False)
        self._size_bytes -= kept.size_bytes
        return kept
