"""Mutants for the rules that make a backup complete, and keep clients away from a partly restored one."""

from tests.verification.mutations.mutant import Mutant

_SIMULATED = "tests/simulation/test_restores.py::test_clients_wait_for_a_restore_on_slow_links"
_GATE = "tests/replica/requests/test_restore_gate.py"
_TRIMS = "tests/admin/backup/test_backup_trims.py"
_COMPLETE = "a backup has every entry of its moment"
_SEES = "no client sees partial data"
_CHANGES = "no client changes partial data"

MUTANTS = (
    Mutant(
        "a backup adopts a trim that follows its moment",
        "State.entries",
        "not follows_trims",
        "False",
        _COMPLETE,
        f"{_TRIMS}::test_a_backup_is_complete_or_fails_if_its_node_restarts",
        "the backup lacks entries",
    ),
    Mutant(
        "a node serves a backup the entries that it has purged",
        "BackupHandler._entries",
        "not held.is_intact(page, first, self._store_reader)",
        "False",
        _COMPLETE,
        f"{_TRIMS}::test_a_backup_is_complete_or_fails_if_its_pause_ends",
        "the backup lacks entries",
    ),
    Mutant(
        "a chain of backups keeps the values that were trimmed between its files",
        "BackupChain._entries",
        "remains_of(entries, self.summary.first_revision)",
        "entries",
        "an incremental backup restores exactly the state at its moment",
        "tests/admin/backup/test_incremental.py::test_a_value_that_was_trimmed_after_the_full_backup_is_not_restored",
    ),
    Mutant(
        "a command in flight is appended during a restore",
        "RestoreState.skips_commands",
        "self.is_unfinished",
        "False",
        _CHANGES,
        _SIMULATED,
    ),
    Mutant(
        "the log is read during a restore",
        "RestoreGate._decline_request",
        "_reads_entries(message)",
        "False",
        _SEES,
        _SIMULATED,
        "partial data",
    ),
    Mutant(
        "keys are read during a restore",
        "QueryHandler._answer",
        "not is_probe(read)",
        "False",
        _SEES,
        _SIMULATED,
        "partial data in the keys",
    ),
    Mutant(
        "restored entries are announced",
        "RestoreGate.visible",
        "not self._restore.is_unfinished",
        "True",
        _SEES,
        _SIMULATED,
        "publishes a restored entry",
    ),
    Mutant(
        "every client counts as the one that restores",
        "RestoreGate._decline_request",
        "source in self._restore.clients",
        "True",
        _CHANGES,
        f"{_GATE}::test_a_client_is_asked_to_retry_its_proposal",
    ),
    Mutant(
        "a restarted node forgets the restore",
        "Executor.restore",
        "self.key_value.is_restoring",
        "False",
        _SEES,
        f"{_GATE}::test_a_snapshot_keeps_the_restore_and_its_client",
    ),
    Mutant(
        "a reader that waited before a restore gets its entries",
        "LogPageHandler.handle",
        "self._waiting_reads.clear()",
        "pass",
        _SEES,
        f"{_GATE}::test_a_reader_that_was_waiting_gets_no_restored_entry",
    ),
    Mutant(
        "a page of a backup has no position",
        "BackupHandler._load",
        "if_last_revision=end - 1",
        "if_last_revision=None",
        "a restore survives a change of the leader",
        f"{_GATE}::test_a_page_that_two_leaders_have_proposed_is_appended_once",
    ),
    Mutant(
        "a restore begins behind an entry",
        "KeyValue._load",
        "self.is_log_used()",
        "False",
        "a restore that has begun can finish",
        f"{_GATE}::test_a_restore_does_not_begin_behind_an_entry",
    ),
    Mutant(
        "a user's machine executes an operation during a restore",
        "Executor._is_frozen",
        "_is_user_machine(machine)",
        "False",
        _CHANGES,
        f"{_GATE}::test_an_operation_in_flight_leaves_a_users_machine_unchanged",
    ),
    Mutant(
        "a replica without state numbers the entries by itself",
        "CatchingUpLearner._needs_numbering",
        "self._skips_truncated",
        "False",
        "all replicas have the same entries",
        f"{_GATE}::test_a_replica_without_state_skips_the_same_commands_and_hides_restored_entries",
    ),
)
