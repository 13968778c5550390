"""The proposal queue: actions that wait to be proposed, in order of arrival.

The log's proposer proposes an action once, in one slot. A decree's proposer may propose it again at each of its ballots, until something
is decided. So a proposed action of a decree can no longer be withdrawn, and returns to the queue when the proposer steps down.
"""

from collections import deque
from collections.abc import Collection, Iterable

from redpaxos.paxos.batch import action_size
from redpaxos.paxos.values import Action, Command, Operations, split_operations


class ProposalQueue:
    """The actions that one group's proposer has yet to propose."""

    __slots__ = ("_batch_bytes", "_is_decree", "_piggybacked", "_proposed", "actions", "size_bytes")

    def __init__(self, batch_bytes: int, *, is_decree: bool) -> None:
        self._batch_bytes = batch_bytes
        self._is_decree = is_decree
        self.actions: deque[Action] = deque()
        # Roughly the bytes that all waiting actions would take in a batch.
        self.size_bytes = 0
        # Actions that go along with the next batch, but do not cause one.
        self._piggybacked: list[Action] = []
        # Commands of a decree that were proposed, in order.
        self._proposed: dict[Action, None] = {}

    def __bool__(self) -> bool:
        return bool(self.actions)

    def add(self, actions: Collection[Action]) -> None:
        """Queue the actions. Operations that are too large for a batch are split."""
        for action in actions:
            size = action_size(action)
            if size > self._batch_bytes and isinstance(action, Operations):
                pieces = split_operations(action, self._batch_bytes)
                self.actions.extend(pieces)
                self.size_bytes += sum(map(action_size, pieces))
            else:
                self.actions.append(action)
                self.size_bytes += size

    def piggyback(self, action: Action) -> None:
        """Add an action to the next batch, whenever there is one. It is too small to count."""
        self._piggybacked.append(action)

    def next_batch(self) -> tuple[Action, ...]:
        """Remove and return the actions of the next batch: as many as fit, at least one. A decree's batch has only one.

        Commands share a slot with no other actions, because the log keeps their slots for ever.
        """
        actions, limit_bytes = self.actions, self._batch_bytes
        batch: list[Action] = []
        size = 0
        has_commands = bool(actions) and isinstance(actions[0], Command)
        while actions and isinstance(actions[0], Command) == has_commands:
            more = action_size(actions[0])
            if batch and size + more > limit_bytes:
                break
            batch.append(actions.popleft())
            size += more
            if self._is_decree:
                self._proposed[batch[0]] = None
                break
        self.size_bytes -= size
        batch += self._piggybacked
        self._piggybacked.clear()
        return tuple(batch)

    def withdraw(self, wanted: Collection[Action]) -> tuple[Action, ...]:
        """Remove and return those of the actions that were never proposed."""
        withdrawn = tuple(action for action in self.actions if action in wanted and action not in self._proposed)
        gone = set(withdrawn)
        self._keep([action for action in self.actions if action not in gone])
        return withdrawn

    def step_down(self) -> tuple[Action, ...]:
        """Empty the log's queue and return its actions. A decree's proposed commands are queued again, before the others."""
        if not self._is_decree:
            left = tuple(self.actions)
            self._keep(())
            self._piggybacked.clear()
            return left
        again = [action for action in reversed(self._proposed) if action not in self.actions]
        self._keep((*again, *self.actions))
        return ()

    def clear(self) -> None:
        """Empty the queue, because the decree is decided."""
        self._keep(())
        self._proposed.clear()

    def _keep(self, actions: Iterable[Action]) -> None:
        self.actions = deque(actions)
        self.size_bytes = sum(map(action_size, self.actions))
