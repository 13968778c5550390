"""Decide, on the leader, which entries to trim from the log, on a client's request or according to the settings.

The decision is a `Trim` action in the log, so all replicas trim the same entries at the same slot. Entries lose their
values first and their ids later. As long as an id is kept, a command with that id is not executed again. Ages are
measured on the log clock, which stops while there is no leader. replica/execution/purge.py reclaims the space, and
docs/internals/protocol.md#trimming has the correctness argument.

Revisions begin at 1, so a `Trim` to revision 1 removes nothing. Such a trim records the log clock in an idle log,
because the next leader resumes from the last slot's timestamp.

One node's settings must not empty the log of all nodes. So the leader trims only what its own settings delete, and what
the settings of most of the running nodes that can lead would delete too. It polls those nodes (retention_poll.py) only
while its own settings have something to delete, and applies each node's limits to its own log.

Each trim makes every replica rewrite pages of its store, however little it deletes. So after a trim, the leader waits
about ten seconds, or until the excess fills a page of the log.

The settings never trim what a named consumer needs. A client that requests a trim makes that check itself.

A change of leader loses at most about a minute of the entries' ages.
"""

from bisect import bisect_left
from collections.abc import Iterable
from typing import NamedTuple, assert_never, get_args

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.effects import NOTHING, Effects, sending, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    Deposed,
    Elected,
    Executed,
    Expired,
    Propose,
    TrimHeldBack,
    Trimming,
)
from redpaxos.protocol.messages.log import LogStart, TrimLog
from redpaxos.protocol.messages.wire import Report
from redpaxos.protocol.slots.batch import decode_skeleton
from redpaxos.protocol.slots.reading import append_start, learned_page
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import Trim
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.byte_limit import ByteLimit
from redpaxos.replica.requests.retention_poll import Limits, RetentionPoll
from redpaxos.replica.requests.trim_notices import TrimNotices

RetentionMessage = TrimLog | Elected | Deposed | Expired | Executed | Report

_DAY_MILLISECONDS = 24 * 60 * 60 * 1000
_CHECK_HEARTBEATS = 10
# After the other nodes have rejected a trim, the leader skips this many checks, to keep an idle cluster quiet.
_SKIPPED_CHECKS = 10
# The pause after a trim. The next poll takes another check or more.
_PAUSE_MILLISECONDS = 8500
# The old entries end here for another node's byte limit, which reads all entries from the store.
_END_REVISION = 1 << 63
# A leader change loses the time since the last slot, so an idle leader records the clock after this fraction of the age
# limit, within these bounds.
_IDLE_SHARE = 100
_MIN_IDLE_MILLISECONDS = 1000
_MAX_IDLE_MILLISECONDS = 60_000


class _Cut(NamedTuple):
    """The first revision that a node would keep, and the setting that deletes the revisions before it."""

    revision: int
    node: str
    setting: str
    limit: float


def _majority_cut(own: _Cut, others: Iterable[_Cut]) -> _Cut:
    """Return the highest cut that the leader and more than half of all the nodes reach."""
    cuts = sorted((own, *others), reverse=True)
    majority = cuts[len(cuts) // 2]
    return majority if majority.revision < own.revision else own


class Retention:
    """Proposes trims while this node leads."""

    def __init__(
        self, context: NodeContext, store_reader: StoreReader, replica: Replica, proposer: LogProposer
    ) -> None:
        # Only the byte limit needs to see every slot.
        self.handles = tuple(
            kind for kind in get_args(RetentionMessage) if kind is not Executed or context.settings.retention_bytes
        )
        self._context = context
        self._settings = context.settings
        self._limits = Limits(*(getattr(context.settings, name) for name in Limits.__struct_fields__))
        self._store_reader = store_reader
        self._replica = replica
        self._proposer = proposer
        # The leader acts once all slots below this one are executed; END_SLOT while this node does not lead.
        self._ready_slot = END_SLOT
        # The last trim that was proposed in this term.
        self._proposed = Trim(1, 1)
        self._heartbeat_count = 0
        # The log clock time at which this leader last proposed to record the clock.
        self._recorded_clock = 0
        self._poll = RetentionPoll(context, store_reader)
        # The checks to skip before the next poll.
        self._skipped_count = 0
        # A small excess waits until this time on the node's clock.
        self._pause_end = 0
        # The settings of this node that were reported as held back in this term.
        self._held_back: set[str] = set()
        # The consumers that need entries which this node's settings delete, as of the last check.
        self.holding_consumers: list[str] = []
        self._notices = TrimNotices(context.time)
        # A measurement for this node's `retention_bytes`, and for each other value that a node has voted for.
        self._byte_limits: dict[float, ByteLimit] = {}
        if own_bytes := self._limits.retention_bytes:
            self._byte_limits[own_bytes] = ByteLimit(own_bytes, store_reader, replica.next_revision)

    def handle(self, source: str, message: RetentionMessage) -> Effects:
        """Respond to a client, or apply the retention settings at a heartbeat."""
        # Only a leader that has caught up may trim. Until then, clients retry.
        is_ready = self._replica.next_slot >= self._ready_slot
        match message:
            case Elected() | Deposed():
                self._ready_slot = message.free_slot if isinstance(message, Elected) else END_SLOT
                self._proposed = Trim(1, 1)
                self._recorded_clock = 0
                self._poll = RetentionPoll(self._context, self._store_reader)
                self._skipped_count = 0
                self._pause_end = 0
                self._held_back.clear()
                self.holding_consumers = []
                return self._notices.due(is_last=True)
            case Executed():
                self._byte_limits[self._limits.retention_bytes].add(message.entries)
                return NOTHING
            case Report():
                self._poll.note_report(source, message)
                return NOTHING
            case TrimLog():
                return self._trim_requested(source, message) if is_ready else NOTHING
            case Expired():
                return self._heartbeat() if is_ready and message.timer == HEARTBEAT else NOTHING
            case _:
                assert_never(message)

    def _trim_requested(self, source: str, message: TrimLog) -> Effects:
        """Propose the requested trim if it is valid, and report where the log currently starts.

        The client polls until the start of the log changes.
        """
        end = self._replica.next_revision
        answer = sending(source, LogStart(message.number, self._replica.horizon.first_revision, end))
        if message.is_beginning:
            # The client wants the log to start at revision `before`, which requires a log that has never had an entry.
            is_possible = end == 1
            trim = Trim(message.before, message.before, is_beginning=True)
        else:
            is_possible = message.before <= end
            # Only values are trimmed; all ids are kept.
            trim = Trim(message.before, first_id_revision=1)
        proposal = self._propose(trim) if is_possible else NOTHING
        if proposal is NOTHING or trim.is_beginning:
            return answer + proposal
        return answer + proposal + self._notices.add("", Trimming("entries", message.before, "a client asked for it"))

    def _heartbeat(self) -> Effects:
        """Measure the log, and check every few heartbeats whether to trim it."""
        for byte_limit in self._byte_limits.values():
            byte_limit.measure(self._replica.horizon.first_revision)
        self._heartbeat_count += 1
        if self._heartbeat_count % _CHECK_HEARTBEATS:
            return NOTHING
        return self._check() + self._notices.due()

    def _check(self) -> Effects:
        """If this node's settings delete anything, count the last round's votes, and begin the next round."""
        if self._skipped_count:
            self._skipped_count -= 1
            return self._record_clock()
        horizon = self._replica.horizon
        own_entries, own_ids = self._cuts({})
        if own_entries.revision > horizon.first_revision:
            wanted = own_entries
        elif own_ids.revision > horizon.first_id_revision:
            wanted = own_ids
        else:
            self._poll.close()
            return self._record_clock()
        is_paused = self._context.time.milliseconds < self._pause_end
        if is_paused and not self._fills_page(Trim(own_entries.revision, own_ids.revision)):
            self._poll.close()
            return self._record_clock()
        if not self._poll.is_open:
            return self._poll.ask() + self._record_clock()
        votes = self._poll.votes()
        self._measure_for(votes.values())
        entries, ids = self._cuts(votes)
        trim = Trim(entries.revision, ids.revision)
        if self._trims_more(trim):
            self._pause_end = self._context.time.milliseconds + _PAUSE_MILLISECONDS
            # A heavy load needs the next votes in the next check.
            return self._propose_cuts(entries, ids) + self._poll.ask()
        if not self._poll.is_complete:
            return self._poll.ask() + self._record_clock()
        self._poll.close()
        self._skipped_count = _SKIPPED_CHECKS
        return self._report_held_back(wanted, votes) + self._record_clock()

    def _fills_page(self, trim: Trim) -> bool:
        """Return whether the entries or the ids that a trim would delete take at least a page of the log."""
        horizon = self._replica.horizon
        entries = range(horizon.first_revision, trim.first_revision)
        ids = range(horizon.first_id_revision, trim.first_id_revision)
        return any(map(self._exceeds_page, filter(None, (entries, ids))))

    def _exceeds_page(self, revisions: range) -> bool:
        """Return whether the page that begins with these revisions has no later one."""
        first = self._store_reader.learned_at_revision(LOG, revisions.start)
        page = learned_page(LOG, first.slot if first else 0, self._settings.page_bytes, self._store_reader)
        is_full = bool(page) and page[-1].slot + 1 < self._store_reader.learned_end(LOG)[0]
        return is_full and page[-1].first_revision + page[-1].command_count <= revisions.stop

    def _cuts(self, votes: dict[str, Limits]) -> tuple[_Cut, _Cut]:
        """Return the cuts of the entries and of the ids that follow from this node's limits and these votes."""
        node = self._context.node
        own = self._spare_consumers(self._entry_cut(node, self._limits))
        entries = _majority_cut(own, map(self._entry_cut, votes, votes.values(), strict=True))
        # An id expires only after its value is trimmed.
        end = entries.revision
        ids = _majority_cut(
            self._id_cut(node, self._limits, end), (self._id_cut(name, votes[name], end) for name in votes)
        )
        return entries, ids

    def _spare_consumers(self, cut: _Cut) -> _Cut:
        """Lower a cut to the oldest revision that a consumer needs, and note which consumers hold it back."""
        first = self._replica.horizon.first_revision
        store = self._replica.executor.key_value
        consumers = store.consumers() if store is not None and cut.revision > first else []
        needed = {each.name: each.record.next_revision for each in consumers}
        self.holding_consumers = [name for name, revision in needed.items() if revision < cut.revision]
        return cut._replace(revision=max(first, min([cut.revision, *needed.values()])))

    def _entry_cut(self, node: str, limits: Limits) -> _Cut:
        """Return the cut of the entries that a node's strictest limit requires."""
        end = self._replica.next_revision
        by_count = end - int(limits.retention_entries) if limits.retention_entries else 1
        by_bytes = self._byte_limits[limits.retention_bytes].first_kept if limits.retention_bytes else 1
        first = max(self._replica.horizon.first_revision, by_count, by_bytes)
        by_age = self._first_younger(first, end, limits.retention_days)
        if by_age > first:
            return _Cut(by_age, node, "retention_days", limits.retention_days)
        if by_bytes > by_count:
            return _Cut(first, node, "retention_bytes", limits.retention_bytes)
        return _Cut(first, node, "retention_entries", limits.retention_entries)

    def _id_cut(self, node: str, limits: Limits, end: int) -> _Cut:
        """Return the cut of the ids that a node's duplicate window requires, if the entries below `end` are trimmed."""
        kept = self._replica.horizon.first_id_revision
        first_id = self._first_younger(kept, end, limits.duplicate_window_days)
        if first_id > kept:
            # The entries of an append are found by its id, so the id stays until all of them are trimmed.
            first_id = append_start(LOG, first_id, self._store_reader)
        return _Cut(first_id, node, "duplicate_window_days", limits.duplicate_window_days)

    def _measure_for(self, votes: Iterable[Limits]) -> None:
        """Start measuring the log for each new byte limit in these votes, and stop for those that no node has."""
        needed = {limits.retention_bytes for limits in (self._limits, *votes)} - {0}
        # A silent node may vote again, and measuring a long log takes time.
        if self._poll.is_complete:
            self._byte_limits = {size: each for size, each in self._byte_limits.items() if size in needed}
        for size in sorted(needed - self._byte_limits.keys()):
            self._byte_limits[size] = ByteLimit(size, self._store_reader, _END_REVISION)

    def _propose_cuts(self, entries: _Cut, ids: _Cut) -> Effects:
        """Propose the trim of these cuts, and report its causes."""
        horizon = self._replica.horizon
        effects = self._propose(Trim(entries.revision, ids.revision))
        if effects is NOTHING:
            return NOTHING
        for what, cut, kept in (("entries", entries, horizon.first_revision), ("ids", ids, horizon.first_id_revision)):
            if cut.revision > kept:
                cause = f"{cut.setting} is {cut.limit} on {cut.node}"
                effects += self._notices.add(cut.setting, Trimming(what, cut.revision, cause))
        return effects

    def _report_held_back(self, wanted: _Cut, votes: dict[str, Limits]) -> Effects:
        """Report, once in a term, that too few nodes agree with one of this node's limits."""
        if wanted.setting in self._held_back:
            return NOTHING
        self._held_back.add(wanted.setting)
        others = tuple((name, getattr(votes[name], wanted.setting)) for name in sorted(votes))
        return sending_local(TrimHeldBack(wanted.setting, wanted.limit, others))

    def _record_clock(self) -> Effects:
        """Propose a slot that records the log clock, if the log has been idle and any entry or id has an age limit."""
        horizon = self._replica.horizon
        entry_days = self._settings.retention_days if horizon.first_revision < self._replica.next_revision else 0
        id_days = self._settings.duplicate_window_days if horizon.first_id_revision < horizon.first_revision else 0
        days = min(filter(None, (entry_days, id_days)), default=0)
        idle = min(max(days * _DAY_MILLISECONDS / _IDLE_SHARE, _MIN_IDLE_MILLISECONDS), _MAX_IDLE_MILLISECONDS)
        clock = self._proposer.advance_clock()
        if not days or clock < max(self._replica.executor.sessions.clock, self._recorded_clock) + idle:
            return NOTHING
        self._recorded_clock = clock
        return sending_local(Propose((Trim(1, 1),)))

    def _propose(self, trim: Trim) -> Effects:
        """Propose a trim, unless it is proposed already or would change nothing."""
        if trim == self._proposed or not self._trims_more(trim):
            return NOTHING
        self._proposed = trim
        return sending_local(Propose((trim,)))

    def _trims_more(self, trim: Trim) -> bool:
        horizon = self._replica.horizon
        return trim.first_revision > horizon.first_revision or trim.first_id_revision > horizon.first_id_revision

    def _first_younger(self, first: int, end: int, days: float) -> int:
        """Return the first revision in the range that was proposed less than `days` ago, or `end` if there is none.

        A `days` of 0 means no limit. Timestamps increase with the revision, so a binary search works.
        """
        oldest = self._proposer.advance_clock() - days * _DAY_MILLISECONDS

        def is_young(revision: int) -> bool:
            if revision >= self._store_reader.learned_end(LOG)[1]:
                # The newest entries are not in the store yet, because the event loop writes them after handling its
                # pending messages.
                return True
            # A removed entry has no id to keep, and is treated as having the age of the preceding stored slot.
            slot = self._store_reader.learned_at_revision(LOG, revision)
            return slot is not None and decode_skeleton(slot.value).timestamp > oldest

        if not days or first == end:
            return first
        if is_young(first):
            return first
        return first + bisect_left(range(first, end), True, key=is_young)
