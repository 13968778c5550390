"""Mutants for streams and entry times. The simulator's checkers catch all of them."""

from tests.verification.mutations.mutant import Mutant

_TESTS = "tests/simulation/test_streams.py"
ANSWERED = f"{_TESTS}::test_every_kind_of_append_and_read_gets_a_correct_response"
EXPIRED = f"{_TESTS}::test_a_node_that_has_missed_trimmed_slots_gets_every_last_version[ids expire]"
TRIMMED = f"{_TESTS}::test_a_node_that_has_missed_trimmed_slots_gets_every_last_version[ids stay]"
REPAIRED = f"{_TESTS}::test_a_repaired_row_has_its_versions_and_times"
SPANNING = f"{_TESTS}::test_reads_span_the_buffer_and_the_database_during_trims_and_crashes"

_APPENDS = (
    Mutant(
        "a stream's versions are the revisions of its entries",
        "Appender._admit",
        "max(last_version + 1, part.version)",
        "revision + offset",
        "versions count 1, 2, 3 without gaps",
        ANSWERED,
        "outcomes: ",
    ),
    Mutant(
        "if_version sees the writes to other streams",
        "Appender._admit",
        "part.if_version != last_version",
        "(part.if_version != last_version or any(head[0] > last_version for head in self.heads.values()))",
        "a condition conflicts only with writes to its own stream",
        ANSWERED,
    ),
    Mutant(
        "if_version may be ahead of its stream",
        "Appender._admit",
        "part.if_version != last_version",
        "part.if_version < last_version",
        "a conditional append succeeds only at its version",
        ANSWERED,
    ),
    Mutant(
        "only the first part of an append has its condition checked",
        "Appender._admit",
        "part.if_version is not None",
        "part.if_version is not None and not runs",
        "each part has its own condition",
        ANSWERED,
    ),
    Mutant(
        "the parts before a conflicting part use up their versions",
        "Appender._admit",
        "offset += part.count",
        "offset += part.count\nself._note_heads(2**60, runs)",
        "the parts of an append take effect together or not at all",
        ANSWERED,
    ),
    Mutant(
        "a stream's condition is checked before the id",
        "CommandHandler._queue_or_answer",
        "if entries:",
        "for p in getattr(command, 'parts', ()) if entries else ():\n"
        "    last = self._appender.store_reader.last_version(p.stream)\n"
        "    if p.if_version not in (None, last):\n"
        "        return Outcome(command.id, OutcomeKind.CONFLICT, (), '', self.leader, attempts, 0, p.stream, last)\n"
        "if entries:",
        "a retry of a successful append never conflicts",
        ANSWERED,
        "the log's refusals are",
    ),
    Mutant(
        "a conflict reports the version that was asked for",
        "Appender._admit",
        "revision - 1, part, last_version",
        "revision - 1, part, part.if_version",
        "a conflict reports the stream's last version",
        ANSWERED,
        "outcomes: ",
    ),
    Mutant(
        "last_versions has the first version of each part",
        "last_versions_of",
        "for entry in (first, *more)",
        "for entry in (*more[::-1], first)",
        "the response to an append has the last version of each stream",
        ANSWERED,
        "its last versions are",
    ),
    Mutant(
        "a repeat in another stream does not differ",
        "command_checks:has_values",
        "return has_streams and",
        "return True and",
        "a publisher learns that its id was used for another proposal",
        ANSWERED,
        "outcomes: ",
    ),
    Mutant(
        "a client is told that an earlier request's entries are new",
        "CommandResponder._answer_found",
        "is_repeat=True",
        "is_repeat=False",
        "a client learns that its id was already used",
        ANSWERED,
        "not marked as a repeat",
    ),
    Mutant(
        "an append takes the time of a clock that was set back",
        "Appender.append",
        "max(batch.time if command.time is None else command.time, self.last_time)",
        "batch.time",
        "the times of entries never decrease",
        ANSWERED,
        "outcomes: ",
    ),
)

_LAST_VERSIONS = (
    Mutant(
        "a slot is removed with a stream's last version",
        "Purge._removal",
        "run.last_version >= store_reader.last_version(run.stream)",
        "False",
        "a stream's last version survives trimming",
        EXPIRED,
        "is lost",
    ),
    Mutant(
        "a replica that catches up ignores the notes of its peer",
        "Replica._execute_any",
        "notes = numbering.notes",
        "notes = b''",
        "a stream's last version survives catch-up",
        EXPIRED,
        "streams: ",
    ),
    Mutant(
        "the horizon stays when a slot is removed",
        "Purge.handle",
        "removals and self._store_reader.last_time()",
        "False",
        "a replica that has skipped a removed slot derives no version from a stale one",
        TRIMMED,
        "the horizon ends at",
    ),
    Mutant(
        "a repaired row has no notes",
        "Repair._take_learned",
        "*revisions, row.notes",
        "*revisions",
        "repair restores a slot's versions and times",
        REPAIRED,
        "as Repaired",
    ),
)

_READS = (
    Mutant(
        "a read of a stream from a trimmed version starts at the oldest kept one",
        "PageReader._read_stream",
        "range(selection.position or first, last + 1)",
        "range(max(selection.position, first), last + 1)",
        "a trimmed start is refused, and never answered in part",
        TRIMMED,
        "it is answered",
    ),
    Mutant(
        "a read by prefix from a trimmed revision starts at the oldest kept one",
        "PageReader._read_log",
        "self._selection.position or first",
        "max(self._selection.position, first)",
        "a trimmed start is refused, and never answered in part",
        TRIMMED,
        "it is answered",
    ),
    Mutant(
        "since skips the entries of exactly that time",
        "PageReader._read_log",
        "self._selection.since, key",
        "self._selection.since + 1, key",
        "a read since a time starts at the first entry at or after it",
        ANSWERED,
        "pages: ",
    ),
    Mutant(
        "a page continues after the entries that its limit has cut off",
        "PageReader._read_log",
        "len(self._entries) > self._limit_count",
        "False",
        "the next revision of a page skips no selected entry",
        ANSWERED,
        "pages: ",
    ),
    Mutant(
        "a page by prefix continues after its last match",
        "PageReader._find",
        "return start",
        "return self._entries[-1].revision + 1 if self._entries else self._selection.position",
        "a filtered page says how far it has scanned, even if it is empty",
        ANSWERED,
        "its next revision is",
    ),
)

_STORED_READS = (
    Mutant(
        "a scan of the log ends with the database",
        "JournalStorage._log_from",
        "chain(stored, tail.slots_from(first_slot))",
        "iter(stored)",
        "a read reflects every earlier append",
        SPANNING,
    ),
    Mutant(
        "a scan of the log skips to the buffered slots",
        "LogTail.covers",
        "self.slots[0].slot <= first_slot",
        "True",
        "a read reflects every earlier append",
        SPANNING,
    ),
    Mutant(
        "a lookup by revision ignores the buffered slots",
        "JournalStorage._at_revision",
        "group == LOG",
        "False",
        "a read reflects every earlier append",
        SPANNING,
    ),
    Mutant(
        "a read by prefix skips the buffered slots",
        "JournalStorage.notes_from",
        "tail.first_revision or end_revision",
        "end_revision",
        "a read reflects every earlier append",
        SPANNING,
        "pages: ",
    ),
    Mutant(
        "a value of a wide append is taken from the start of its block",
        "OutlinedSlot._values",
        "items[index]",
        "items[min(items)]",
        "an entry is the same in every read",
        SPANNING,
        "pages: ",
    ),
)

MUTANTS = (*_APPENDS, *_LAST_VERSIONS, *_READS, *_STORED_READS)
