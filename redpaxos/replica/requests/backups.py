"""The node's side of backups (redpaxos/admin/backup/): serves data in pages, and loads a log during a restore.

A backup starts with a `Moment`, at which the node takes a point-in-time copy of its keys and machines. The client then
reads the copy page by page while the node keeps running. Reading needs no quorum. The client retries any request that
gets no response.

Without a quorum, the client first collects the acceptors' votes, and a copy of the replica executes them
(replica/execution/recovery.py). The client then reads that copy.

The log is not copied. Instead, the purge pauses from the `Moment` until the client has read the streams' last versions
and the entries (replica/execution/backup_holds.py).

A machine's *image* is its snapshot together with its digest.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import accumulate
from typing import assert_never, get_args

from msgspec.msgpack import encode
from msgspec.structs import replace

from redpaxos.machines.kv.snapshot import FrozenKeys
from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.loading import Image
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.machines.port import UpgradableMachine, checked
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.command_checks import rejection_reason
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer, sending, sending_local
from redpaxos.protocol.groups import LOG, decree_group, decree_name
from redpaxos.protocol.messages.backups import (
    OVERTAKEN,
    BackupPage,
    ExecuteVotes,
    LoadLog,
    Moment,
    ReadBackup,
    ReadDecrees,
    ReadVotes,
    SavedDecree,
    SavedVote,
    Section,
)
from redpaxos.protocol.messages.decrees import NAME_COUNT
from redpaxos.protocol.messages.keys import KEY_VALUE
from redpaxos.protocol.messages.local import DamageFound, Deposed, Elected, Expired, Propose
from redpaxos.protocol.messages.wire import DISK_FULL
from redpaxos.protocol.notes import decode_notes, has_runs
from redpaxos.protocol.releases import DELAYED_ID_RELEASE
from redpaxos.protocol.settings import batch_limit
from redpaxos.protocol.slots.batch import action_size, decode_batch, in_pages
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.slots.reading import entries_from
from redpaxos.protocol.store.damage import DamagedValueError
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import Append, Command, Entry, LogCommand
from redpaxos.replica.execution.backup_holds import HeldLog
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.execution.executor import Executor, take_snapshot
from redpaxos.replica.execution.recovery import ReplicaCopy
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.scrub.descriptions import describe_damage

BackupRequest = ReadBackup | ExecuteVotes | LoadLog | Elected | Deposed | Expired

ABANDON = "abandon backups"
_ABANDON_SECONDS = 60
_ABANDON_TIMER = Effects(timers=(StartTimer(ABANDON, _ABANDON_SECONDS),))
# The last page of the log may be lost and requested again.
_LAST_PAGE_SECONDS = 10
_BACKUP_COUNT = 4
# Notes are small, so a full page of them would keep the event loop from its other work for too long.
_NOTES_BYTES = 128 * 1024
_ABANDONED = f"it has restarted, waited for a minute, or started {_BACKUP_COUNT} later backups"
_OUTDATED_READER = "this program would not save the keys of delayed values. Upgrade the program to redpaxos 0.16"
_LACKS_ERASURE = "it lacks an erasure. Let it catch up or, if the other nodes are lost, restart it"
# Copying the keys frees all garbage in one step, so the client must retry while there are more garbage items than this.
_LEFTOVER_COUNT = 20_000


class BackupHandler:
    """Serves keys, machines and entries for backups on any replica. On the leader, proposes a backup's entries."""

    handles = get_args(BackupRequest)

    def __init__(
        self,
        context: NodeContext,
        store_reader: StoreReader,
        replica: Replica,
        proposer: LogProposer | None,
        barrier: ErasureBarrier,
    ) -> None:
        self._barrier = barrier
        self._proposer = proposer
        self._settings = context.settings
        self._room = context.room
        self._time = context.time
        self._makers = dict(context.machines)
        self._store_reader = store_reader
        self._replica = replica
        self._store = replica.executor.key_value or KeyValue()
        # The backups whose keys are being read, by number, the oldest first.
        self._backups: dict[int, tuple[Moment, FrozenKeys, Callable[[], bytes]]] = {}
        # The copy that executes votes, by the number of its backup. It is as large as the state, so there is only one.
        self._copies: dict[int, ReplicaCopy] = {}
        self._holds = replica.backup_holds
        # The leader loads entries once all slots below this one are executed; END_SLOT while this node does not lead.
        self._ready_slot = END_SLOT
        # The first revision of the last batch that was loaded in this term.
        self._loaded_revision = 0
        # The revision after that batch.
        self._loaded_end = 0

    def handle(self, source: str, message: BackupRequest) -> Effects:
        """Respond to a client, or drop the backups that clients have abandoned."""
        match message:
            case Expired():
                if message.timer == ABANDON:
                    self._backups.clear()
                    self._copies.clear()
                return NOTHING
            case ExecuteVotes():
                # A copy reads its log from the store, so the client must retry until all slots are written.
                if self._store_reader.learned_end(LOG)[0] != self._replica.next_slot:
                    return NOTHING
                return sending(source, self._execute_votes(message)) + _ABANDON_TIMER
            case ReadBackup(has_votes=True) if message.backup not in self._copies:
                problem = "it has restarted, waited for a minute, or started a later backup"
                return sending(source, BackupPage(message.number, problem))
            case ReadBackup(section=Section.MOMENT):
                if self._store.leftover_count() > _LEFTOVER_COUNT:
                    return NOTHING
                return sending(source, self._begin(message)) + _ABANDON_TIMER
            case ReadBackup(section=Section.STREAMS | Section.LOG | Section.LOG_SAMPLE):
                return self._read_store(source, message)
            case ReadBackup():
                return sending(source, self._page_of_moment(message)) + _ABANDON_TIMER
            case LoadLog():
                return self._load(source, message) if self._replica.next_slot >= self._ready_slot else NOTHING
            case Elected() | Deposed():
                self._ready_slot = message.free_slot if isinstance(message, Elected) else END_SLOT
                self._loaded_revision = 0
                self._loaded_end = 0
                return NOTHING
            case _:
                assert_never(message)

    def _read_store(self, source: str, message: ReadBackup) -> Effects:
        """Respond with a page of notes or entries. If that page is damaged, say so and start the repair."""
        try:
            page = self._notes(message) if message.section is Section.STREAMS else self._entries(message)
        except DamagedValueError as error:
            page = BackupPage(message.number, describe_damage(error.damage, self._store_reader))
            return sending(source, page) + sending_local(DamageFound(error.damage)) + _ABANDON_TIMER
        return NOTHING if page is None else sending(source, page) + _ABANDON_TIMER

    def _execute_votes(self, message: ExecuteVotes) -> BackupPage:
        """Execute votes on this backup's copy of the replica, and respond with the copy's next slot.

        The copy is created if needed. If the copy was lost or is outdated, a new copy starts from the replica's state,
        and the response makes the client resend its votes.
        """
        copy = self._copies.get(message.backup)
        # A copy looks up ids in the store, which must not have later slots.
        if copy is None or copy.first_slot != self._replica.next_slot:
            copy = None
            self._copies.pop(message.backup, None)
            if not message.votes:
                return BackupPage(message.number, position=self._replica.next_slot)
            self._copies.clear()
        try:
            copy = copy or ReplicaCopy(self._replica, self._store_reader, tuple(self._makers.items()))
            copy.execute(message.votes)
        except Exception as error:  # User code and client input must not stop the node.
            self._copies.clear()
            return BackupPage(message.number, repr(error))
        self._copies[message.backup] = copy
        self._holds.pause(message.backup, self._time.milliseconds, _ABANDON_SECONDS)
        end_slot = copy.replica.next_slot
        return BackupPage(message.number, position=end_slot, unconfirmed_slot_count=end_slot - copy.first_slot)

    def _begin(self, message: ReadBackup) -> BackupPage:
        """Take a point-in-time copy of the keys and machines for a new backup, and return its `Moment`.

        A retried request gets the same `Moment`.
        """
        if message.backup not in self._backups:
            replica = self._copies[message.backup].replica if message.has_votes else self._replica
            self._holds.remember(message.backup, HeldLog(replica.horizon, replica.next_revision))
            # A copy has paused the purge since it was made, and a log that never had an entry needs no pause.
            if replica.next_revision > 1 and not message.has_votes:
                self._holds.pause(message.backup, self._time.milliseconds, _ABANDON_SECONDS)
            if len(self._backups) == _BACKUP_COUNT:
                del self._backups[next(iter(self._backups))]
            store = replica.executor.key_value or self._store
            keys = store.freeze(replica.executor.sessions.clock)
            machines = tuple(sorted(replica.executor.machines.keys() - {KEY_VALUE}))
            moment = Moment(
                replica.next_slot,
                keys.revision,
                len(keys.items),
                replica.next_revision,
                machines,
                store.restoration,
                store.quota.limit_bytes,
                replica.executor.release,
                replica.appender.has_streams,
                replica.appender.last_time,
                replica.horizon.first_revision,
                replica.horizon.first_id_revision,
                replica.executor.erasures.count,
                replica.executor.erasures.last_revision(),
                replica.executor.stream_erased_end,
            )
            self._backups[message.backup] = (moment, keys, self._freeze(replica.executor, machines))
        return BackupPage(message.number, moment=self._backups[message.backup][0])

    def _renew_pause(self, message: ReadBackup, seconds: int = _ABANDON_SECONDS) -> bool:
        return self._holds.renew(message.backup, self._time.milliseconds, seconds)

    def _notes(self, message: ReadBackup) -> BackupPage | None:
        """Return the notes of the next slots before the backup's moment, or None until the store has those slots."""
        if message.backup not in self._backups or not self._renew_pause(message):
            return BackupPage(message.number, _ABANDONED)
        copy = self._copies[message.backup] if message.has_votes else None
        stored_end = copy.first_slot if copy else self._backups[message.backup][0].slot
        if copy and message.position >= stored_end:
            pages = in_pages(copy.notes[message.position - stored_end :], len, self._settings.page_bytes)
            notes: Sequence[bytes] = next(pages, ())
            position = message.position + len(notes)
        elif self._store_reader.learned_end(LOG)[0] < stored_end:
            return None
        else:
            notes, position = self._stored_notes(message.position, stored_end)
        return BackupPage(message.number, position=position, notes=tuple(filter(has_runs, notes)))

    def _stored_notes(self, first_slot: int, end_slot: int) -> tuple[list[bytes], int]:
        """Return a page of the notes between two slots, and the next slot. This reads only three slots whole."""
        store = self._store_reader
        revisions = range(self._revision_at(first_slot), self._revision_at(end_slot))
        if not revisions:
            return [], end_slot
        page = store.notes_from(revisions.start, min(self._settings.page_bytes, _NOTES_BYTES))
        begin, end = (bisect_left(page.notes, bound, key=_first_noted) for bound in (revisions.start, revisions.stop))
        last = store.learned_at_revision(LOG, page.end_revision - 1)
        return page.notes[begin:end], min(end_slot, max(first_slot, last.slot if last else 0) + 1)

    def _revision_at(self, slot: int) -> int:
        """Return the first revision of the next stored slot from this one on, or the end of the stored log."""
        # A page of 0 bytes has one record.
        following = self._store_reader.learned(LOG, slot, 0)
        return following[0].first_revision if following else self._store_reader.learned_end(LOG)[1]

    def _freeze(self, executor: Executor, names: tuple[str, ...]) -> Callable[[], bytes]:
        """Return a function that encodes point-in-time images of these machines.

        A machine that raises is omitted, and the backup lists it as missing.
        """
        frozen = []
        # An image lists the open sessions. A restore must end them, because a new cluster reuses their numbers.
        sessions = [number for number, _ in executor.sessions.snapshot()] if names else []
        for name in names:
            with suppress(Exception):
                machine = executor.machines[name]
                digest = machine.digest()
                # The parts are added later. A machine counts as used if its digest differs from the initial one.
                head = Image(digest, [], sessions, is_used=digest != executor.initial_digests[name])
                frozen.append((name, head, take_snapshot(machine)))
        # Encoding is slow, so it runs only once, when the client requests the first page.
        return cache(partial(self._images, frozen, executor.release))

    def _images(self, frozen: list[tuple[str, Image, Iterator[bytes]]], release: int) -> bytes:
        """Encode the machines' snapshots. Omit any that a new machine cannot load, since it would fail the restore."""
        images = {}
        for name, head, parts in frozen:
            with suppress(Exception):
                image = replace(head, parts=list(parts))
                # Try the image on a new machine of the same release. If that raises, the image is left out.
                machine = checked(name, self._makers[name]())
                if isinstance(machine, UpgradableMachine):
                    machine.turn_to(release)
                image.load_into(machine)
                images[name] = image
        return encode(images)

    def _page_of_moment(self, message: ReadBackup) -> BackupPage:
        """Return a page of this backup's point-in-time copy of the keys or machines."""
        if message.backup not in self._backups:
            return BackupPage(message.number, _ABANDONED)
        self._renew_pause(message)
        _, frozen_keys, images = self._backups[message.backup]
        if message.section is Section.MACHINES:
            end = message.position + self._settings.page_bytes
            return BackupPage(message.number, images=images()[message.position : end])
        keys, position = frozen_keys.page(message.position)
        return BackupPage(message.number, position=position, keys=keys)

    def _entries(self, message: ReadBackup) -> BackupPage | None:
        """Return the entries whose ids had not expired at the moment, with digests in place of trimmed values.

        A client that reads LOG has already read the keys and the streams, so the point-in-time copy is dropped.
        Return None while the replica may have to catch up with an erasure.
        """
        if message.section is Section.LOG:
            self._backups.pop(message.backup, None)
        self._renew_pause(message)
        replica = self._replica
        horizon = self._replica.horizon
        read: Callable[[int, int], Sequence[Entry]] = partial(entries_from, LOG, store_reader=self._store_reader)
        if message.has_votes:
            copy = self._copies[message.backup]
            horizon = horizon.raised(copy.replica.horizon)
            read = copy.entries_from
            replica = copy.replica
        held = self._holds.logs.get(message.backup)
        horizon = held.horizon if held else horizon
        first = max(message.position, horizon.first_id_revision)
        if not message.has_votes and first < horizon.first_revision:
            # Only trimmed entries may be skipped, so that a slot lost by the store is never hidden.
            first = min(self._first_stored(first), horizon.first_revision)
        page = read(first, self._settings.page_bytes)
        if message.release < DELAYED_ID_RELEASE and any(entry.due for entry in page):
            return BackupPage(message.number, _OUTDATED_READER)
        erasures = self._barrier.open_for_backup(replica) if page else replica.executor.erasures
        if erasures is None:
            may_catch_up = self._barrier.is_starting() or self._barrier.has_leader()
            return None if may_catch_up else BackupPage(message.number, _LACKS_ERASURE)
        if held and not held.is_intact(page, first, self._store_reader):
            return BackupPage(message.number, OVERTAKEN)
        if held and message.section is Section.LOG and first + len(page) >= held.end_revision:
            self._renew_pause(message, _LAST_PAGE_SECONDS if first < held.end_revision else 0)
        entries = tuple(
            entry if entry.revision >= horizon.first_revision else replace(entry, value=trimmed_value(entry.value))
            for entry in erasures.hide(self._replica.executor.erasures.hide(tuple(page)))
        )
        return BackupPage(
            message.number,
            position=first,
            entries=entries,
            first_revision=horizon.first_revision,
            first_id_revision=horizon.first_id_revision,
            erased_count=erasures.count,
        )

    def _first_stored(self, revision: int) -> int:
        """Return this revision or, if its slot is removed, the first revision of the next slot in the store."""
        before = self._store_reader.learned_at_revision(LOG, revision)
        if before is not None and revision < before.first_revision + before.command_count:
            return revision
        # A page of 0 bytes has one record.
        following = self._store_reader.learned(LOG, 0 if before is None else before.slot + 1, 0)
        return max([revision, *(slot.first_revision for slot in following)])

    def _load(self, source: str, message: LoadLog) -> Effects:
        """Tell a restoring client where the log ends, and propose the client's commands if they start there.

        The client retries until the end advances. Only the commands that fit in one slot are proposed, so that a leader
        change cannot leave a gap. The commands may also continue those in flight.
        """
        log_end = self._replica.next_revision
        is_queued = self._proposer is not None and bool(self._proposer.queue)
        is_in_flight = self._proposer is not None and self._proposer.proposed_end > self._replica.next_slot
        end = max(log_end, self._loaded_end) if is_queued or is_in_flight else log_end
        restoration = self._store.restoration
        # A repeated request must not propose the same commands again while they are in flight.
        is_next = message.first_revision == end and self._loaded_revision != end
        # Behind a queued page, this one could be split between two slots, of which the second would have no position.
        may_be_split = is_queued and self._loaded_end > log_end
        if message.commands and self._room.refuses_entries:
            return sending(source, BackupPage(message.number, DISK_FULL))
        if not (message.commands and is_next and self._room.may_append) or may_be_split:
            return sending(source, BackupPage(message.number, position=log_end, loading_end=end))
        if restoration is None or restoration.is_done:
            return sending(source, BackupPage(message.number, "no restore is in progress"))
        offered = tuple(map(_with_own_time, message.commands))
        sizes_so_far = accumulate(map(action_size, offered))
        count = sum(1 for size in sizes_so_far if size <= batch_limit(self._settings))
        commands = offered[: max(1, count)]
        # A valid command has an empty reason, so max() returns a reason if any command is invalid.
        if reason := max(map(self._rejection_reason, commands)):
            return sending(source, BackupPage(message.number, reason))
        # A former leader's proposal of the same page may still be chosen (replica/execution/restores.py).
        commands = (replace(commands[0], if_last_revision=end - 1), *commands[1:])
        self._loaded_end = end + sum(len(command.values) for command in commands)
        self._loaded_revision = end
        answer = BackupPage(message.number, position=log_end, loading_end=self._loaded_end)
        return sending(source, answer) + sending_local(Propose(commands))

    def _rejection_reason(self, command: Append) -> str:
        """Return why a command of a backup cannot be loaded, or an empty string."""
        # A digest may be longer than the trimmed value that it replaces, so validate it as the shortest value.
        values = tuple(b"0" if trimmed_value(value) == value else value for value in command.values)
        return rejection_reason(replace(command, values=values), self._settings, allows_headers=True)


def _first_noted(notes: bytes) -> int:
    return decode_notes(notes).runs[0].revision


def _with_own_time(command: LogCommand) -> Append:
    """Return a backup's command in a form whose entries do not get the time of the restore."""
    if isinstance(command, Command):
        return Append(command.id, command.values, time=0)
    return replace(command, time=0) if command.time is None else command


class VoteSource:
    """Serves an acceptor's votes for the log."""

    handles = (ReadVotes,)

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._page_bytes = context.settings.page_bytes
        self._store_reader = store_reader

    def handle(self, source: str, message: ReadVotes) -> Effects:
        """Send a page of votes."""
        found = self._store_reader.votes(LOG, message.first_slot, END_SLOT, self._page_bytes)
        votes = tuple(SavedVote(vote.slot, vote.ballot, vote.value) for vote in found)
        return sending(source, BackupPage(message.number, votes=votes))


class DecreeSource:
    """Serves the decrees in one store: a learner's decisions, or an acceptor's votes."""

    handles = (ReadDecrees,)

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._page_bytes = context.settings.page_bytes
        self._store_reader = store_reader

    def handle(self, source: str, message: ReadDecrees) -> Effects:
        """Send the decrees after `message.after`, and the name at which to resume, which is empty on the last page."""
        decrees: list[SavedDecree] = []
        name = message.after
        size = 0
        for _ in range(NAME_COUNT):
            if size >= self._page_bytes:
                break
            group = self._store_reader.next_group(decree_group(name))
            name = decree_name(group)
            # The next group is not a decree, so all decrees have been read.
            if not name:
                break
            # A decree whose slot is truncated was forgotten on purpose, and is saved without a value.
            if self._store_reader.truncated(group):
                decrees.append(SavedDecree(name, None))
                continue
            # A decree has only slot 0, and a page of 1 byte has one record: the decision or the vote.
            for found in self._store_reader.learned(group, 0, 1) or self._store_reader.votes(group, 0, 0, 1):
                actions = decode_batch(found.value).actions
                decrees += [
                    SavedDecree(name, action, found.ballot) for action in actions if isinstance(action, Command)
                ]
                size += len(found.value)
        return sending(source, BackupPage(message.number, decrees=tuple(decrees), after=name))
