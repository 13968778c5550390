"""Replaces damaged copies of chosen values with the copies of other stores, one row at a time.

A learned row is replaced by another learner's row. A damaged vote is replaced by a vote for the chosen value, which is
marked as `inherited` because this acceptor did not cast it. The new vote's ballot is at least as high as a ballot at
which the value was chosen. docs/internals/protocol.md#scrubbing-and-repair explains why that is safe. The node stops if
every store that could have a copy keeps replying that it has none. As long as any of those stores does not respond, the
repair keeps retrying.

A learned row takes a purged copy, or is deleted as on the other node, only once its own log is trimmed as far. A
compacted row may have to wait for a compacted copy. A replica that cannot replay a row has no state until the repair. A
log that takes a reduced copy is truncated past that slot. A damaged vote whose value is left only in reduced form is
deleted instead: its request makes the replicas report their snapshots again, which lets the acceptor truncate.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import EVERYONE, NOTHING, Effects, StartTimer, sending, sending_local
from redpaxos.protocol.errors import Diagnosis, Remedy, UnrepairableError
from redpaxos.protocol.messages.local import DamageFound, DamageRepaired
from redpaxos.protocol.messages.repair import AskCopy, LearnedCopy, LearnedRow, VoteCopy
from redpaxos.protocol.retry import RetryTimeout
from redpaxos.protocol.slots.forms import is_chosen_value, is_kept_for_notes, is_rewritten_by_truncation, keeps_commands
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Horizon, Record, Removed, Repaired, Truncated, Voted
from redpaxos.replica.scrub.replies import verified_page

REPAIR = "repair"
"""The name of the timer that ends an attempt."""

_TIMEOUT_FACTOR = 4
FAILED_ATTEMPT_COUNT = 10
"""The node stops after this many consecutive attempts in which no store had a copy."""


class _Attempt:
    """One request for copies of a row, and the state collected from the replies."""

    def __init__(self, damage: Damage) -> None:
        self.damage = damage
        # The stores, such as n2/log, that have no usable copy and will get none.
        self.lacking: set[str] = set()
        # For a vote whose value the learners have purged: a ballot at which it was chosen.
        self.chosen_ballot: Ballot | None = None
        # Whether a copy was accepted. If the row is still damaged afterwards, the attempt has failed.
        self.has_copy = False


class Repair:
    """Repairs one store."""

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._context = context
        self._store_reader = store_reader
        # The queue of damaged rows, each with its number of consecutive failed attempts.
        self.damaged: dict[Damage, int] = {}
        self._attempt: _Attempt | None = None
        self._timeout = RetryTimeout(context.settings.retry_seconds * _TIMEOUT_FACTOR)

    def add(self, damage: Damage) -> Effects:
        """Queue a damaged row, and start repairing it if the queue was empty."""
        is_idle = not self.damaged
        self.damaged.setdefault(damage, 0)
        return _continue_after(0.0) if is_idle else NOTHING

    def expired(self) -> Effects:
        """End the attempt, and request copies of the next row.

        Raise UnrepairableError if too many attempts have failed.
        """
        attempt = self._attempt
        self._attempt = None
        if attempt is not None and is_damaged(attempt.damage, self._store_reader):
            self._count_failure(attempt)
        damage = next(iter(self.damaged))
        if not is_damaged(damage, self._store_reader):
            # The last attempt's record is written, or the row was truncated.
            del self.damaged[damage]
            return sending_local(DamageRepaired(damage)) + (_continue_after(0.0) if self.damaged else NOTHING)
        self._attempt = _Attempt(damage)
        timeout = _continue_after(self._timeout.sent(self._context.time.seconds))
        return sending(EVERYONE, AskCopy(damage.group, damage.slot)) + timeout

    def take(self, source: str, copy: LearnedCopy | VoteCopy) -> Effects:
        """Repair the row with this copy, if possible."""
        attempt = self._attempt
        if attempt is None or attempt.has_copy:
            return NOTHING
        if (copy.group, copy.slot) != (attempt.damage.group, attempt.damage.slot):
            return NOTHING
        if source != self._context.node:
            self._timeout.answered(self._context.time.seconds)
        if isinstance(copy, VoteCopy):
            return self._take_vote(attempt, source, copy)
        if copy.is_damaged:
            attempt.lacking.add(f"{source}/log")
            return NOTHING
        if attempt.damage.kind == "vote":
            return NOTHING if copy.row is None else self._vote_from_learned(attempt, source, copy, copy.row)
        return self._take_learned(attempt, copy) + self._request_truncation(attempt, copy)

    # ---- votes -------------------------------------------------------------------------------------------------------

    def _vote_from_learned(self, attempt: _Attempt, source: str, copy: LearnedCopy, row: LearnedRow) -> Effects:
        """Replace the damaged vote with a vote for the learned value.

        If that value might be purged, ask the acceptors for their votes instead, because a purged value must never be
        proposed.
        """
        if not _may_be_purged(copy, row) and not is_rewritten_by_truncation(row.value):
            return self._replace(attempt, Voted(copy.group, copy.slot, row.ballot, row.value, inherited=True))
        # A reduced slot is truncated, so this acceptor will delete the vote too, and need not stop for lack of a copy.
        if not is_rewritten_by_truncation(row.value):
            attempt.lacking.add(f"{source}/log")
        if attempt.chosen_ballot is not None:
            return NOTHING
        attempt.chosen_ballot = row.ballot
        return sending(EVERYONE, AskCopy(copy.group, copy.slot, wants_vote=True))

    def _take_vote(self, attempt: _Attempt, source: str, copy: VoteCopy) -> Effects:
        """Copy a member's vote if its ballot is at least the ballot at which the value was chosen.

        Every such vote is for the chosen value.
        """
        if attempt.chosen_ballot is None or source not in self._context.quorum.members:
            return NOTHING
        if copy.ballot < attempt.chosen_ballot:
            attempt.lacking.add(f"{source}/acceptor")
            return NOTHING
        return self._replace(attempt, Voted(copy.group, copy.slot, copy.ballot, copy.value, inherited=True))

    # ---- learned rows ------------------------------------------------------------------------------------------------

    def _take_learned(self, attempt: _Attempt, copy: LearnedCopy) -> Effects:
        """Copy another learner's row, or delete the local row if that learner has deleted its own.

        Do nothing if this store still needs data that the other learner has discarded.
        """
        row = copy.row
        if row is None:
            is_deleted = copy.slot < copy.truncated_end
            if is_deleted and self._has_discarded_as_much(copy) and self._may_lose_notes(copy):
                return self._replace(attempt, Removed(copy.group, copy.slot, 0, 0, ()), *self._numbered_as(copy))
            return NOTHING
        if _may_be_purged(copy, row) and not self._has_discarded_as_much(copy):
            return NOTHING
        # A compacted slot cannot be executed, so a snapshot must cover it. It may also be a stub with fewer notes.
        if not keeps_commands(row.value) and not self._may_lose_notes(copy):
            return NOTHING
        # The purge never revisits a slot, so the trimmed values of this copy would stay on the disk.
        purged_slot = self._store_reader.horizon(copy.group).purged_slot
        if copy.horizon.purged_slot <= copy.slot < purged_slot:
            return NOTHING
        revisions = row.first_revision, row.command_count
        repaired = Repaired(copy.group, copy.slot, row.ballot, row.value, *revisions, row.notes)
        # If the row was compacted here, the store may accept only a compacted copy, which the sender will have later.
        # So the attempt stays open for other replies, and does not count as failed.
        may_be_compacted_here = copy.slot < purged_slot and self._is_truncated(copy)
        if may_be_compacted_here and keeps_commands(row.value):
            return Effects(persist=(repaired,))
        if is_rewritten_by_truncation(row.value):
            # The copy has the entries, but cannot be replayed. As in catch-up, this log is then truncated like the
            # sender's, and a replica that restarts with an older snapshot copies a newer one.
            return self._replace(attempt, repaired, Truncated(copy.group, copy.slot + 1))
        return self._replace(attempt, repaired, *(self._numbered_as(copy) if is_kept_for_notes(row.value) else ()))

    def _request_truncation(self, attempt: _Attempt, copy: LearnedCopy) -> Effects:
        """Let this log catch up with the sender's truncation, if the copy may be unusable until then.

        An interrupted wipe may have missed this node, and an idle log never truncates. The request for a vote makes the
        replicas report their snapshots, and makes this one truncate as far as they have (execution/truncation.py).
        """
        if attempt.has_copy or self._is_truncated(copy) or copy.slot >= copy.truncated_end:
            return NOTHING
        return sending(EVERYONE, AskCopy(copy.group, copy.slot, wants_vote=True))

    def _may_lose_notes(self, copy: LearnedCopy) -> bool:
        """Return whether a snapshot covers the slot, and this log has the slots that may have superseded its notes."""
        end_slot = self._store_reader.learned_end(copy.group)[0]
        return self._is_truncated(copy) and end_slot >= copy.horizon.end_slot

    def _numbered_as(self, copy: LearnedCopy) -> tuple[Horizon, ...]:
        """Return the record that makes other nodes learn those later slots with numberings (execution/purge.py)."""
        is_behind = self._store_reader.horizon(copy.group).end_slot < copy.horizon.end_slot
        return (Horizon(copy.group, copy.horizon.end_slot),) if is_behind else ()

    def _has_discarded_as_much(self, copy: LearnedCopy) -> bool:
        """Return whether this store has discarded all values and ids that the copy's store has discarded."""
        own = self._store_reader.horizon(copy.group)
        is_trimmed = own.first_revision >= copy.horizon.first_revision
        has_expired = own.first_id_revision >= copy.horizon.first_id_revision
        return is_trimmed and has_expired

    def _is_truncated(self, copy: LearnedCopy) -> bool:
        return copy.slot < self._store_reader.truncated(copy.group)

    # ---- attempts ----------------------------------------------------------------------------------------------------

    def _replace(self, attempt: _Attempt, *records: Record) -> Effects:
        """Write the records, unless the row has been replaced or truncated meanwhile.

        The next step of the repair verifies that the row is no longer damaged.
        """
        attempt.has_copy = True
        return Effects(persist=records if is_damaged(attempt.damage, self._store_reader) else ()) + _continue_after(0.0)

    def _count_failure(self, attempt: _Attempt) -> None:
        """Move the row to the end of the queue, and stop the node after too many failed attempts."""
        damage = attempt.damage
        failure_count = self.damaged.pop(damage) + 1
        has_failed = attempt.has_copy or self._asked_stores(attempt) <= attempt.lacking
        self.damaged[damage] = failure_count if has_failed else 0
        if self.damaged[damage] >= FAILED_ATTEMPT_COUNT:
            raise UnrepairableError(
                Diagnosis(
                    f"{DamageFound(damage)}, and no node has a copy to repair it: keep this directory, and first save "
                    "the data (docs/backup.md#an-entry-is-damaged); if other nodes can continue, ",
                    Remedy.REPLACE,
                )
            )

    def _asked_stores(self, attempt: _Attempt) -> set[str]:
        """Return the other stores that could have a copy, among those known to this store."""
        membership = self._context.membership
        members = self._context.quorum.members
        known = membership.present_stores(self._context.node, self._store_reader.peer_stores())
        retired = {f"{name}/log" for name in membership.former if name not in members}
        stores = {store for store in known if store.endswith("/log")} - retired
        if attempt.chosen_ballot is not None:
            stores |= {f"{name}/acceptor" for name in members}
        own_kind = "acceptor" if attempt.damage.kind == "vote" else "log"
        return stores - {f"{self._context.node}/{own_kind}"}


def is_damaged(damage: Damage, store_reader: StoreReader) -> bool:
    """Return whether the row is still damaged."""
    try:
        if damage.kind == "vote":
            store_reader.votes(damage.group, damage.slot, damage.slot, limit_bytes=0)
        else:
            verified_page(damage.group, damage.slot, store_reader)
    except DamagedValueError as error:
        return error.damage == damage
    return False


def _may_be_purged(copy: LearnedCopy, row: LearnedRow) -> bool:
    """Return whether the row's value may differ from the chosen value because trimmed entries were purged from it."""
    if row.command_count:
        return row.first_revision < copy.horizon.first_revision
    # A slot of duplicate or rejected commands has no entries, and is purged too.
    return not is_chosen_value(row.value)


def _continue_after(seconds: float) -> Effects:
    return Effects(timers=(StartTimer(REPAIR, seconds),))
