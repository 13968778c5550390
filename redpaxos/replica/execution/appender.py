"""Decide which commands of a chosen slot become entries, and at which revisions.

Every replica makes the same decision, based on the next revision, the ids in use and the last version of each stream.
The leader cannot decide beforehand, because it has many commands in flight. For each command, in this order:

1. If its id is in use, it is a duplicate and adds nothing, so retrying a successful append never conflicts.
2. If a delayed value with its id is waiting or cancelled, it is refused, unless it is the append of that value. A check
   at the leader would not do, because a deposed leader's command can be chosen late. Since release 16.
3. If its `after` names no id in use, its `if_last_revision` is not the last revision, or an `if_version` is not the
   last version of its stream, it is refused. Its id stays free.
4. Otherwise all its values get consecutive revisions, and those in a stream get that stream's next versions. Their time
   is the batch's, unless the previous entry has a later one. The slot's notes record both (protocol/notes.py).

No rule depends on a value, so a packed slot is executed from its skeleton (slots/packs.py).

A store does not record which commands of a slot were refused; slots/entries.py derives that from the ids. For this to
work, only the first command with an id counts in each slot, and a conditional append without an id must be the only
command of its slot. Proposers follow both rules, and a command that breaks one is skipped.
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import repeat
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from redpaxos.machines.kv.delays import Status, Ticket
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.headers import bare
from redpaxos.protocol.messages.local import Refusal, RefusalCause
from redpaxos.protocol.notes import Run, decode_notes, encode_notes
from redpaxos.protocol.slots.batch import commands_in, needs_own_slot
from redpaxos.protocol.slots.packs import Packs
from redpaxos.protocol.slots.placeholders import NO_DIGEST, trimmed_value, trimmed_values
from redpaxos.protocol.slots.reading import entries_at
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import Action, Append, Batch, Command, Entry, LogCommand, Part

_id_of = attrgetter("id")
_value_of = attrgetter("value")
_NO_STREAM = Part("", 1)


class Appender:
    """Turns the commands of one group's slots into entries."""

    def __init__(self, group: str, store_reader: StoreReader) -> None:
        self._group = group
        self.store_reader = store_reader
        # The entries of recent ids. They are kept at least until they are stored, because writes may be deferred.
        self.unwritten: dict[str, tuple[Entry, ...]] = {}
        # Those of a packed slot have references in place of their values. These are the packs of such slots.
        self.packs: dict[int, Packs] = {}
        # Like `unwritten`, the last version of each stream with a recent entry, and the slot of that entry.
        self.heads: dict[str, tuple[int, int]] = {}
        # The last slot that may have added to these.
        self._last_slot = 0
        # The time of the last entry.
        self.last_time = store_reader.last_time() if group == LOG else 0
        # The first revision that the latest trim has kept. The store may not have that trim yet.
        self._trimmed_end = 0

    @property
    def first_revision(self) -> int:
        """The first revision that is not trimmed. Earlier entries may have placeholders instead of values."""
        return max(self._trimmed_end, self.store_reader.horizon(self._group).first_revision)

    @property
    def has_streams(self) -> bool:
        """Whether the log has ever had an entry in a stream, even if that entry is not written yet."""
        return bool(self.heads) or self.store_reader.has_streams()

    def append(
        self,
        slot: int,
        batch: Batch,
        first_revision: int,
        first_id_revision: int,
        tickets_of: Callable[[list[str]], Mapping[str, Ticket]] | None = None,
    ) -> tuple[tuple[Entry, ...], tuple[Refusal, ...], bytes]:
        """Return the slot's entries, numbered from `first_revision`, its refusals and its notes.

        The ids of entries below `first_id_revision` have expired. `tickets_of` finds the ids of delayed values.
        """
        self._last_slot = slot
        commands = commands_in(batch)
        ids = list(map(_id_of, commands))
        are_new = len(commands) > 1 and self.are_new(ids)
        tickets = tickets_of(ids) if tickets_of else {}
        if are_new and not tickets and batch.time >= self.last_time:
            streams = self._streams_if_all_succeed(batch.actions[: len(commands)], first_id_revision)
            if streams is not None:
                return self._append_all(slot, batch, commands, streams, first_revision)
        entries: list[Entry] = []
        refusals: list[Refusal] = []
        refused_ids: set[str] = set()
        runs: list[Run] = []
        times: list[tuple[int, int]] = []
        noted_time = batch.time
        for index, command in enumerate(batch.actions):
            if type(command) is not Append and type(command) is not Command:
                continue
            if not are_new:
                if command.id and self.revision_of(command.id) >= first_id_revision:
                    continue
                if command.id in refused_ids or (len(commands) > 1 and needs_own_slot(command)):
                    continue
            revision = first_revision + len(entries)
            own_runs: list[Run] | Refusal = []
            refusal = _refusal_for_id(command, tickets[command.id], revision - 1) if command.id in tickets else None
            if refusal:
                own_runs = refusal
            elif isinstance(command, Append):
                own_runs = self._admit(command, index, revision, first_id_revision)
            if isinstance(own_runs, Refusal):
                refusals.append(own_runs)
                refused_ids.add(command.id)
                continue
            if isinstance(command, Command):
                time = max(batch.time, self.last_time)
                new: tuple[Entry, ...] = (Entry(revision, slot, batch.ballot, command.id, command.value, 0, time),)
            else:
                time = max(batch.time if command.time is None else command.time, self.last_time)
                stream, version = (own_runs[0].stream, own_runs[0].version) if own_runs else ("", 0)
                content = command.id, command.values[0], command.count
                first = Entry(revision, slot, batch.ballot, *content, time, stream, version, command.due)
                new = (first, *_entries_after(first, command, own_runs)) if len(command.values) > 1 else (first,)
                runs += own_runs
                self._note_heads(slot, own_runs)
            if time != noted_time:
                noted_time = time
                times.append((revision, time))
            self.last_time = time
            entries += new
            if command.id:
                self.unwritten[command.id] = new
        return tuple(entries), tuple(refusals), encode_notes(runs, times)

    def _streams_if_all_succeed(self, actions: Iterable[Action], first_id_revision: int) -> list[str] | None:
        """Return the stream of each action if all are single values whose conditions surely hold, or else None.

        That is the usual case in a burst, a chain and merged calls. The caller knows that all ids are new.
        """
        streams = []
        previous_id = ""
        for each in actions:
            if type(each) is Command:
                streams.append("")
                previous_id = each.id
                continue
            if type(each) is not Append or len(each.values) > 1 or len(each.parts) > 1:
                return None
            if each.is_batch or each.due or each.time is not None or each.if_last_revision is not None:
                return None
            if each.after and each.after != previous_id and self.revision_of(each.after) < first_id_revision:
                return None
            part = each.parts[0] if each.parts else _NO_STREAM
            if part.if_version is not None or part.version:
                return None
            streams.append(part.stream)
            previous_id = each.id
        return streams

    def _append_all(
        self, slot: int, batch: Batch, commands: list[LogCommand], streams: list[str], first_revision: int
    ) -> tuple[tuple[Entry, ...], tuple[Refusal, ...], bytes]:
        """Do what append() would with the commands that _streams_if_all_succeed() has accepted, but faster."""
        heads = self.heads
        stored_version = self.store_reader.last_version
        entries = []
        runs = []
        for index, (command, stream) in enumerate(zip(commands, streams, strict=True)):
            revision = first_revision + index
            version = 0
            if stream:
                version = (heads[stream][0] if stream in heads else stored_version(stream)) + 1
                heads[stream] = version, slot
                runs.append(Run(stream, version, revision, 1, index, 0))
            value = command.value if type(command) is Command else command.values[0]
            entries.append(Entry(revision, slot, batch.ballot, command.id, value, 0, batch.time, stream, version))
        self.last_time = batch.time
        self.unwritten.update(zip(map(_id_of, entries), zip(entries, strict=True), strict=True))
        return tuple(entries), (), encode_notes(runs, ())

    def are_new(self, ids: list[str]) -> bool:
        """Return whether these ids are distinct, non-empty and unused. An expired id counts as used."""
        if not all(ids) or len(set(ids)) < len(ids):
            return False
        return self.unwritten.keys().isdisjoint(ids) and not self.store_reader.has_any_id(self._group, ids)

    def find(self, command: LogCommand) -> tuple[Entry, ...]:
        """Return the entries with the command's id, or nothing if the id is unused or has expired.

        If a trimmed entry's digest matches this command's value, the returned entry contains that value, so the client
        can see that the value it proposed was chosen.
        """
        if not command.id:
            return ()
        store_reader = self.store_reader
        entries = self.unwritten.get(command.id)
        if entries and entries[0].revision >= store_reader.learned_end(self._group)[1]:
            if packs := self.packs.get(entries[0].slot):
                entries = tuple(packs.entries(entries))
            # A replica that is behind may have executed the slot in its purged form.
            first_revision = self.first_revision
            is_whole = entries[0].revision >= first_revision and all(map(_value_of, entries))
            return entries if is_whole else _recognized(entries, command, first_revision)
        revision = store_reader.revision_of(self._group, command.id)
        if not revision:
            return ()
        horizon = store_reader.horizon(self._group)
        if revision < horizon.first_id_revision:
            return ()
        entries = entries_at(self._group, revision, store_reader)
        return entries if revision >= horizon.first_revision else _recognized(entries, command, horizon.first_revision)

    def remember(self, slot: int, entries: tuple[Entry, ...], notes: bytes, last_time: int = 0) -> None:
        """Record the ids, versions and last time of a slot's entries, which another replica has assigned."""
        self._last_slot = slot
        self._note_heads(slot, decode_notes(notes).runs)
        self.last_time = max(self.last_time, last_time)
        for index, entry in enumerate(entries):
            if entry.id:
                self.unwritten[entry.id] = entries[index : index + (entry.count or 1)]

    def note_packs(self, slot: int, packs: Packs) -> None:
        """Record that this slot's entries were made from a skeleton, and that these packs have their values."""
        self.packs[slot] = packs

    def note_trim(self, first_revision: int) -> None:
        """Record that the entries below this revision are trimmed."""
        self._trimmed_end = first_revision

    def forget_written(self, end_slot: int) -> None:
        """Drop the cached entries and versions of the slots below `end_slot`."""
        if self._last_slot < end_slot:
            # Everything is written, which is usual after a large slot.
            self.unwritten = {}
            self.heads = {}
        if self.packs:
            self.packs = {slot: packs for slot, packs in self.packs.items() if slot >= end_slot}
        if self.heads:
            self.heads = {stream: head for stream, head in self.heads.items() if head[1] >= end_slot}
        if self.unwritten and next(iter(self.unwritten.values()))[0].slot < end_slot:
            self.unwritten = {key: entries for key, entries in self.unwritten.items() if entries[0].slot >= end_slot}

    def _note_heads(self, slot: int, runs: Iterable[Run]) -> None:
        for run in runs:
            self.heads[run.stream] = run.version + run.count - 1, slot

    def _admit(self, append: Append, index: int, revision: int, first_id_revision: int) -> list[Run] | Refusal:
        """Check the conditions of an append at this revision. Return its refusal, or the run of each of its parts.

        `index` is the position of the append among the slot's actions.
        """
        if append.after:
            predecessor = self.revision_of(append.after)
            if predecessor < first_id_revision:
                # Stores remove expired ids at different times, so replicas may report different causes, but all refuse.
                cause = RefusalCause.EXPIRED_PREDECESSOR if predecessor else RefusalCause.MISSING_PREDECESSOR
                return Refusal(append, cause, revision - 1)
        if append.if_last_revision is not None and append.if_last_revision != revision - 1:
            return Refusal(append, RefusalCause.CONFLICT, revision - 1)
        runs = []
        offset = 0
        for part in append.parts:
            head = self.heads.get(part.stream)
            last_version = head[0] if head else self.store_reader.last_version(part.stream)
            if part.if_version is not None and part.if_version != last_version:
                return Refusal(append, RefusalCause.CONFLICT, revision - 1, part, last_version)
            version = max(last_version + 1, part.version)
            runs.append(Run(part.stream, version, revision + offset, part.count, index, offset))
            offset += part.count
        return runs

    def revision_of(self, command_id: str) -> int:
        """Return the revision of the entry with this id, or 0 if there is none."""
        entries = self.unwritten.get(command_id)
        return entries[0].revision if entries else self.store_reader.revision_of(self._group, command_id) or 0


def _refusal_for_id(command: LogCommand, ticket: Ticket, last_revision: int) -> Refusal | None:
    """Return the refusal of a command whose id has this ticket, unless the command may have that id."""
    cause = RefusalCause.CANCELLED_ID if ticket.status is Status.CANCELLED else RefusalCause.WAITING_ID
    if isinstance(command, Command):
        return Refusal(Append(command.id, command.values), cause, last_revision, plain=command)
    is_release = ticket.status is Status.RELEASED and command.due == ticket.requested_due
    return None if is_release else Refusal(command, cause, last_revision)


def _recognized(entries: tuple[Entry, ...], command: LogCommand, first_revision: int) -> tuple[Entry, ...]:
    """Return copies of trimmed entries, with the command's value in place of each digest that matches that value.

    The command's headers were never stored. Entries from `first_revision` on are not trimmed, and keep their own.
    """
    values = [(each.value if each.revision >= first_revision else bare(each.value)) or NO_DIGEST for each in entries]
    if len(entries) == len(command.values):
        is_same = trimmed_values(values) == trimmed_values(command.values)
        for index, (stored, own) in enumerate(zip(values, map(bare, command.values), strict=True)):
            if bare(stored) != own and (is_same or stored == trimmed_value(own)):
                values[index] = own
    return tuple(replace(entry, value=value) for entry, value in zip(entries, values, strict=True))


def _entries_after(first: Entry, append: Append, runs: list[Run]) -> Iterable[Entry]:
    """Return the entries of an append after its first. They carry neither the id nor the count."""
    revisions = range(first.revision + 1, first.revision + len(append.values))
    origin = repeat(first.slot), repeat(first.ballot)
    columns: list[Iterable[Any]] = [revisions, *origin, repeat(""), append.values[1:], repeat(0), repeat(first.time)]
    if runs:
        columns.append([run.stream for run in runs for _ in range(run.count)][1:])
        columns.append([run.version + offset for run in runs for offset in range(run.count)][1:])
    return map(Entry, *columns, strict=False)
