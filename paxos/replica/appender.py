"""Decide which commands of a chosen slot become entries, and at which revisions.

Every replica makes the same decision, based on the next revision and the ids in use. The leader cannot decide
beforehand, because it has many commands in flight. For each command, in this order:

1. If its id is in use, it is a duplicate and adds nothing, so retrying a successful append never conflicts.
2. If its `after` names no id in use, or its `if_last_revision` is not the last revision, it is refused. Its id stays
   free.
3. Otherwise all its values get consecutive revisions.

A store does not record which commands of a slot were refused; paxos/batch.py derives that from the ids. For this to
work, only the first command with an id counts in each slot, and a conditional append without an id must be the only
command of its slot. Proposers follow both rules, and a command that breaks one is skipped.
"""

from itertools import repeat
from operator import attrgetter
from typing import cast

from msgspec.structs import replace

from redpaxos.paxos.batch import NO_DIGEST, commands_in, entries_at, needs_own_slot, trimmed_value, trimmed_values
from redpaxos.paxos.messages.local import Refusal, RefusalCause
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.values import Append, Batch, Command, Entry, LogCommand

_id_of = attrgetter("id")
_value_of = attrgetter("value")


class Appender:
    """Turns the commands of one group's slots into entries."""

    def __init__(self, group: str, store_reader: StoreReader) -> None:
        self._group = group
        self.store_reader = store_reader
        # The entries of recent ids. They are kept at least until they are stored, because writes may be deferred.
        self.unwritten: dict[str, tuple[Entry, ...]] = {}

    def append(
        self, slot: int, batch: Batch, first_revision: int, first_id_revision: int
    ) -> tuple[tuple[Entry, ...], tuple[Refusal, ...]]:
        """Return the slot's entries, numbered from `first_revision`, and its refusals.

        The ids of entries below `first_id_revision` have expired.
        """
        commands = commands_in(batch)
        if len(commands) > 1 and set(map(type, commands)) == {Command}:
            ids = list(map(_id_of, commands))
            if self.are_new(ids):
                revisions = range(first_revision, first_revision + len(ids))
                values = map(_value_of, cast("list[Command]", commands))
                new = tuple(map(Entry, revisions, repeat(slot), repeat(batch.ballot), ids, values))
                self.unwritten.update(zip(ids, zip(new, strict=True), strict=True))
                return new, ()
        entries: list[Entry] = []
        refusals: list[Refusal] = []
        refused_ids: set[str] = set()
        for command in commands:
            if command.id and self._revision_of(command.id) >= first_id_revision:
                continue
            revision = first_revision + len(entries)
            if command.id in refused_ids or (len(commands) > 1 and needs_own_slot(command)):
                continue
            cause = self._refusal_cause(command, revision, first_id_revision) if isinstance(command, Append) else None
            if isinstance(command, Append) and cause:
                refusals.append(Refusal(command, cause, revision - 1))
                refused_ids.add(command.id)
                continue
            new = _entries_of(command, revision, slot, batch)
            entries += new
            if command.id:
                self.unwritten[command.id] = new
        return tuple(entries), tuple(refusals)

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
        # A horizon is written with all slots before it, so the stored horizon never covers an unwritten entry.
        entries = self.unwritten.get(command.id)
        if entries and entries[0].revision >= store_reader.learned_end(self._group)[1]:
            # A replica that is behind may have executed the slot in its purged form.
            return entries if all(map(_value_of, entries)) else _recognized(entries, command)
        revision = store_reader.revision_of(self._group, command.id)
        if not revision:
            return ()
        horizon = store_reader.horizon(self._group)
        if revision < horizon.first_id_revision:
            return ()
        entries = entries_at(self._group, revision, store_reader)
        return entries if revision >= horizon.first_revision else _recognized(entries, command)

    def remember(self, entries: tuple[Entry, ...]) -> None:
        """Record the ids of a slot's entries, whose revisions another replica has assigned."""
        for index, entry in enumerate(entries):
            if entry.id:
                self.unwritten[entry.id] = entries[index : index + (entry.count or 1)]

    def forget_written(self, end_slot: int) -> None:
        """Drop the cached entries of the slots below `end_slot`. The cache must not be empty."""
        if next(iter(self.unwritten.values()))[0].slot < end_slot:
            self.unwritten = {key: entries for key, entries in self.unwritten.items() if entries[0].slot >= end_slot}

    def _refusal_cause(self, append: Append, revision: int, first_id_revision: int) -> RefusalCause | None:
        """Return why the append must be refused at this revision, or None."""
        if append.after:
            predecessor = self._revision_of(append.after)
            if predecessor < first_id_revision:
                # Stores remove expired ids at different times, so replicas may report different causes, but all refuse.
                return RefusalCause.EXPIRED_PREDECESSOR if predecessor else RefusalCause.MISSING_PREDECESSOR
        if append.if_last_revision is not None and append.if_last_revision != revision - 1:
            return RefusalCause.CONFLICT
        return None

    def _revision_of(self, command_id: str) -> int:
        """Return the revision of the entry with this id, or 0 if there is none."""
        entries = self.unwritten.get(command_id)
        return entries[0].revision if entries else self.store_reader.revision_of(self._group, command_id) or 0


def _recognized(entries: tuple[Entry, ...], command: LogCommand) -> tuple[Entry, ...]:
    """Return copies of trimmed entries, with the command's value in place of each digest that matches that value."""
    values = [entry.value or NO_DIGEST for entry in entries]
    if len(entries) == len(command.values):
        is_same = trimmed_values(values) == trimmed_values(command.values)
        pairs = zip(values, command.values, strict=True)
        values = [own if is_same or stored == trimmed_value(own) else stored for stored, own in pairs]
    return tuple(replace(entry, value=value) for entry, value in zip(entries, values, strict=True))


def _entries_of(command: LogCommand, revision: int, slot: int, batch: Batch) -> tuple[Entry, ...]:
    """Return a command's entries, numbered from `revision`. Only the first carries the id and the count."""
    if isinstance(command, Command):
        return (Entry(revision, slot, batch.ballot, command.id, command.value),)
    values = command.values
    first = Entry(revision, slot, batch.ballot, command.id, values[0], command.count)
    revisions = range(revision + 1, revision + len(values))
    return (first, *map(Entry, revisions, repeat(slot), repeat(batch.ballot), repeat(""), values[1:]))
