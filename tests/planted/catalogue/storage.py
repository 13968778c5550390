"""Mistakes of a store: it believes what is damaged, or forgets what it has acknowledged."""

from tests.planted.planting import Mistake

DAMAGE = "tests/storage/test_damage.py::"
OPENING = "tests/storage/test_opening.py::"
CONTRACT = "tests/storage/test_contract.py::"
JOURNAL = "tests/storage/test_journal.py::"
MOVES = "tests/storage/test_write_behind.py::"
STORES = "tests/simulation/test_real_stores.py::"

MISTAKES = (
    Mistake(
        "a store that lost synced writes is believed",
        "_check_guard",
        "record.write_count > owner.write_count",
        "False",
        "PMS 2.5: what was promised outlives a failure",
        DAMAGE + "test_an_older_copy_of_the_database_is_found",
    ),
    Mistake(
        "the guard of another store is believed",
        "_check_guard",
        "record.store_id != owner.store_id",
        "False",
        "PMS 2.5: a forgotten promise breaks Paxos",
        DAMAGE + "test_the_guard_of_another_store_is_found",
    ),
    Mistake(
        "a store without its guard is believed",
        "_check_guard",
        "elif record is None",
        "elif record is None and owner.boot_count < 0",
        "PMS 2.5: a forgotten promise breaks Paxos",
        DAMAGE + "test_a_file_that_is_gone_is_found",
    ),
    Mistake(
        "the store of another node is taken",
        "_check_owner",
        "found != expected",
        "False",
        "PMS 2.5: a promise belongs to its acceptor",
        OPENING + "test_the_store_of_another_owner_is_refused_and_left_alone",
    ),
    Mistake(
        "a mark of the guard is not checked",
        "Guard.read",
        'zlib.crc32(found["text"]) == int(found["checksum"], 16)',
        "True",
        "what is damaged is refused",
        DAMAGE + "test_every_flip_in_the_guard_is_found",
    ),
    Mistake(
        "a store goes on writing to files that have lost their names",
        "JournalStorage._append",
        "self._files.check()",
        "pass",
        "PMS 2.5: what was promised outlives a failure",
        "tests/storage/test_displaced_files.py::test_no_synced_write_succeeds_once_a_file_has_lost_its_name",
    ),
    Mistake(
        "a frame of the journal is not checked",
        "_frame_at",
        "checksum == zlib.crc32(payload, zlib.crc32(header))",
        "checksum is not None",
        "what is damaged is refused",
        JOURNAL + "test_a_frame_with_a_changed_byte_is_not_believed",
    ),
    Mistake(
        "the journal forgets what the database does not have",
        "open_database",
        "for frame in frames for",
        "for frame in frames[1:] for",
        "PMS 2.5: what was promised outlives a failure",
        OPENING + "test_everything_survives_the_death_of_the_process",
    ),
    Mistake(
        "a frame of a former incarnation is believed",
        "_frames",
        "content.startswith(nonce, offset)",
        "True",
        "an old frame is never believed",
        JOURNAL + "test_a_frame_of_an_earlier_incarnation_is_not_believed",
    ),
    Mistake(
        "frames of a journal need not follow on each other",
        "read_journal",
        "_following_frames(frames, applied)",
        "[frames[number] for number in sorted(frames) if number > applied]",
        "an old frame is never believed",
        JOURNAL + "test_a_missing_number_among_unsynced_frames_ends_them",
    ),
    Mistake(
        "a journal that lost synced frames is believed",
        "read_journal",
        "_synced_through(frames) > last",
        "False",
        "PMS 2.5: what was promised outlives a failure",
        JOURNAL + "test_a_missing_synced_frame_is_damage_if_a_later_one_shows_it",
    ),
    Mistake(
        "a journal does not sync what it is told to",
        "Journal.sync",
        "sync_content(self._descriptor)",
        "pass",
        "PMS 2.5: what was promised outlives a failure",
        STORES + "test_a_store_remembers_what_was_synced_and_a_first_part_of_the_rest",
    ),
    Mistake(
        "the journal writes over what the database may lose",
        "WriteBehind.begin",
        "number if sync else 0",
        "number",
        "PMS 2.5: what was promised outlives a failure",
        MOVES + "test_only_what_was_synced_is_called_durable",
    ),
    Mistake(
        "a transaction that SQLite does not sync is taken for synced",
        "Database.commit",
        "sync and owner == self.owner",
        "False",
        "PMS 2.5: what was promised outlives a failure",
        MOVES + "test_a_transaction_without_changes_is_synced_because_earlier_ones_may_not_be",
    ),
    Mistake(
        "a store answers without what waits for the database",
        "JournalStorage._add_waiting",
        "self._waiting_groups.add(record.group)",
        "pass",
        "durable before visible",
        CONTRACT + "test_records_are_read_back_whether_or_not_they_are_synced",
    ),
    Mistake(
        "a store takes another value for a slot that was learned",
        "SqliteStorage._without_known",
        "known is not None and known != value",
        "False",
        "PMS 2.3: one value is chosen",
        CONTRACT + "test_a_contradiction_is_refused_and_nothing_of_its_batch_is_applied",
    ),
    Mistake(
        "an opening numbers its own write as one that was lost",
        "open_database",
        "max(last, owner.write_count)",
        "owner.write_count + len(frames)",
        "PMS 2.5: what was forgotten once does not come back",
        "tests/storage/test_opening.py::test_an_unsynced_write_is_lost_with_all_later_ones_even_if_openings_are_interrupted",
    ),
)
