"""Mutants for the running hash of the log, and for the checksums of keys and classes."""

from tests.verification.mutations.mutant import Mutant

LOG = "tests/replica/execution/test_log_digest.py::"
STATE = "tests/replica/execution/test_state_check.py::"
LOG_DIFFERS = LOG + "test_a_replica_whose_log_differs_stops_and_does_so_again_after_a_restart"

MUTANTS = (
    Mutant(
        "the log's hash ignores values",
        "Digests.add_slot",
        "chosen_checksum(learned.value, batch)",
        "0",
        "a node whose log differs stops",
        LOG_DIFFERS + "[value]",
    ),
    Mutant(
        "the log's hash covers a purged value in place of the chosen one",
        "Digests.add_slot",
        "chosen_checksum(learned.value, batch)",
        "crc32(learned.value)",
        "a node whose log is right does not stop",
        LOG + "test_purged_slots_give_the_same_digest_in_a_replay_and_on_a_replica_that_lags",
    ),
    Mutant(
        "the log's hash ignores the revision at the upgrade",
        "Digests.add_slot",
        "_seed(learned.first_revision)",
        "0",
        "a node whose log differs stops",
        LOG + "test_entries_from_before_the_upgrade_count_by_their_number",
    ),
    Mutant(
        "a log that differs is taken for a state that does",
        "Digests.check",
        "self.shows_log_mismatch(majority)",
        "False",
        "a node whose log differs is not restarted with a new snapshot",
        LOG_DIFFERS + "[revision]",
    ),
    Mutant(
        "a wrong checksum of the keys is ignored",
        "verified_sizes",
        "if checksum:",
        "if False:",
        "damage in memory is found in an idle cluster",
        STATE + "test_an_idle_replica_finds_damage_in_its_next_scan[value]",
    ),
    Mutant(
        "a snapshot goes on after its check has failed",
        "Snapshots.save_more",
        "self._snapshot_writer = None",
        "self._snapshot_writer = None if writer.is_done else writer",
        "a damaged state never replaces a good snapshot",
        STATE + "test_a_damaged_state_completes_no_snapshot[value]",
    ),
    Mutant(
        "a backup does not verify its keys",
        "FrozenKeys.page",
        "self._verify_up_to(position)",
        "pass",
        "a damaged state is never backed up",
        STATE + "test_a_damaged_state_completes_no_backup[value]",
    ),
    Mutant(
        "the purge continues while a backup reads the streams",
        "Purge.handle",
        "self._replica.backup_holds.is_purge_paused(self._time.milliseconds)",
        "False",
        "a backup has the last version of every stream",
        "tests/replica/requests/test_backup_streams.py::"
        "test_a_version_that_is_superseded_during_a_backup_is_purged_only_after_it_was_read[1]",
    ),
)
