"""Tracks whether a replica may lack an erasure, in which case its node must send no value to a client.

Each heartbeat names the slot of the last erasure. A replica is *behind* until it has executed that slot. A replica
without state executes nothing, so it stays behind until the node restarts with a snapshot. A new leader may have had no
such heartbeat, and is behind until it has executed the erasures that its phase 1 has found.

A replica that is *starting* may have missed an erasure while its node was down. It waits for a heartbeat, or until it
leads and has executed the slots of earlier leaders. That wait is short, because reads must also work without a quorum.

A sender gets the erased set only from the barrier, and messages accept only the `VisibleEntry` that this set returns.
So a sender that forgets to wait, or to hide, has a type error.

During its wait, a starting replica answers reads with empty pages that continue at the same position. A timeout applies
to each page, so clients outlast the wait.
"""

from collections.abc import Callable
from operator import attrgetter
from typing import assert_never, get_args

from msgspec.structs import replace

from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.effects import NOTHING, Effects
from redpaxos.protocol.messages.local import Begin, Elected, Erased, Executed
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.slots.batch import decode_skeleton
from redpaxos.protocol.values import ERASED, Entry, Erase, VisibleEntry
from redpaxos.replica.execution.erasures import Erasures
from redpaxos.replica.execution.replica import Replica

ErasureBarrierMessage = Begin | Heartbeat | Elected | Erased

_WAIT_MILLISECONDS = 2000
_value_of = attrgetter("value")


class ErasureBarrier:
    """Tells the roles that send entries which values to hide, and when to send none."""

    handles = get_args(ErasureBarrierMessage)

    def __init__(self, replica: Replica, time: CycleTime) -> None:
        self._replica = replica
        self._time = time
        self._erasures = replica.executor.erasures
        self.is_behind = False
        # The slot after the last erasure that this node has heard of.
        self._required_end = 0
        # The slots of earlier leaders end here; END_SLOT until this node is elected.
        self._ready_slot = END_SLOT
        # Returns the values that this node has in flight, by slot. A learner has none.
        self.values_in_flight: Callable[[], dict[int, bytes]] = dict
        # This node's last ballot as leader, and the slot after the last erasure that it then had to recover.
        self._ballot = ZERO
        self._recovered_end = 0
        self._heartbeat_at_milliseconds = 0
        # A starting replica waits for a leader until this time; None once it has heard one.
        self._deadline_milliseconds: int | None = None

    def handle(self, source: str, message: ErasureBarrierMessage) -> Effects:
        """Note what the leader or the replica knows about erasures."""
        match message:
            case Begin():
                self._deadline_milliseconds = self._time.milliseconds + _WAIT_MILLISECONDS
            case Heartbeat():
                self._heartbeat_at_milliseconds = self._time.milliseconds
                # Without state, the replica does not even know the erasures in its own log, which may be newer.
                is_outdated = self._replica.is_without_state and message.chosen_through < self._replica.next_slot
                if not message.is_recovering and not is_outdated:
                    self._deadline_milliseconds = None
                    # A later leader knows better: the recovered erasure may never be chosen.
                    self._recovered_end = 0 if message.ballot > self._ballot else self._recovered_end
                self._required_end = max(self._required_end, message.erased_end)
            case Elected():
                self._ready_slot = message.free_slot
                self._ballot = message.ballot
                self._heartbeat_at_milliseconds = self._time.milliseconds
                self._recovered_end = self._find_recovered_end()
            case Erased():
                is_missed = self._replica.is_without_state and message.revisions
                self._required_end = END_SLOT if is_missed else self._required_end
            case _:
                assert_never(message)
        self.is_behind = self._erasures.end_slot < self._required_end or self._replica.next_slot < self._recovered_end
        return NOTHING

    def _find_recovered_end(self) -> int:
        """Return the slot after the last erasure that this new leader has yet to execute, or 0."""
        values = self.values_in_flight() | {each.slot: each.value for each in self._replica.backlog}
        actions = ((slot, action) for slot, value in values.items() for action in decode_skeleton(value).actions)
        return max((slot + 1 for slot, action in actions if isinstance(action, Erase) and action.revisions), default=0)

    def open(self, *, is_own: bool = False) -> Erasures | None:
        """Return the set that hides erased values, or None while it may be incomplete and no value may be sent.

        A starting node need not wait if it has proposed the value (`is_own`), because phase 1 has found any erasure.
        """
        must_wait = self.is_behind or (not is_own and self.is_starting())
        return None if must_wait else self._erasures

    def open_for_backup(self, replica: Replica) -> Erasures | None:
        """Like open(), for this replica or for a copy that has also executed votes.

        Without a quorum, a recovered erasure may never be chosen. It must not keep a survivor from serving its backup.
        """
        if max(replica.next_slot, self._replica.next_slot) < self._recovered_end and self.has_leader():
            return None
        erasures = replica.executor.erasures
        return None if self.is_starting() or erasures.end_slot < self._required_end else erasures

    def has_erased(self, entries: tuple[Entry, ...]) -> bool:
        """Return whether any of these entries is known to be erased."""
        return ERASED in map(_value_of, self._erasures.hide(entries))

    @property
    def erased_end(self) -> int:
        """The slot after the last erasure that the replica has executed."""
        return self._erasures.end_slot

    def is_starting(self) -> bool:
        """Return whether the replica still waits to hear which erasures it has missed."""
        is_early = self._deadline_milliseconds is not None and self._time.milliseconds < self._deadline_milliseconds
        return is_early and self._replica.next_slot < self._ready_slot

    def has_leader(self) -> bool:
        """Return whether a replica that is behind has had a recent heartbeat, and so can expect to catch up."""
        return self._time.milliseconds < self._heartbeat_at_milliseconds + _WAIT_MILLISECONDS

    def visible(self, executed: Executed) -> tuple[VisibleEntry, ...]:
        """Return the new entries that may be announced.

        An import appends erased entries, and a node that catches up may know of an erasure in a later slot.
        """
        if (erasures := self.open(is_own=True)) is None:
            return ()
        entries = erasures.hide(tuple(executed.entries), executed.slot)
        return tuple(each for each in entries if each.value != ERASED) if ERASED in map(_value_of, entries) else entries

    def complete(self, heartbeat: Heartbeat) -> Heartbeat:
        """Note a heartbeat of this node, and return it with what the replica has erased, trimmed and recovered."""
        self._heartbeat_at_milliseconds = self._time.milliseconds
        erased_end = max(self._erasures.end_slot, self._required_end)
        is_recovering = self._replica.next_slot < self._ready_slot
        first_revision = self._replica.horizon.first_revision
        return replace(heartbeat, erased_end=erased_end, is_recovering=is_recovering, first_revision=first_revision)
