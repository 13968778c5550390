"""Mutants for the quota, and for the compaction after a large deletion."""

from tests.verification.mutations.mutant import Mutant

STORE = "tests/machines/kv/test_quota.py::"
RECORDS = "tests/machines/kv/test_record_quota.py::"

MUTANTS = (
    Mutant(
        "removed keys count against the quota until they happen to be freed",
        "Quota.has_room",
        "not self.items.leftover_count",
        "True",
        "all replicas reject the same writes",
        STORE + "test_a_write_frees_only_as_much_garbage_as_it_needs",
    ),
    Mutant(
        "a snapshot loses the quota",
        "KeyValue.restore",
        "state.quota_bytes",
        "0",
        "a restored replica goes on as the one that was saved",
        STORE + "test_a_snapshot_has_the_quota",
    ),
    Mutant(
        "puts that are executed together pass the quota",
        "KeyValue._put_all",
        "self._items.used_bytes > self.quota.safe_bytes",
        "False",
        "all replicas reject the same writes",
        STORE + "test_puts_that_are_executed_together_stop_at_the_quota",
    ),
    Mutant(
        "records use the quota of the program's keys",
        "Quota.has_room",
        "self.charged_bytes",
        "self.used_bytes",
        "a write that fits the quota is admitted",
        RECORDS + "test_records_leave_the_quota_when_the_upgrade_is_finalized",
    ),
    Mutant(
        "records leave the quota before the upgrade is finalized",
        "KeyValue.turn_to",
        "record_prefixes_at(release)",
        "record_prefixes_at(release + 1)",
        "all replicas reject the same writes",
        RECORDS + "test_records_leave_the_quota_when_the_upgrade_is_finalized",
    ),
    Mutant(
        "the records of a snapshot use the quota",
        "KeyValue._replace_items",
        "self._items.record_prefixes",
        "()",
        "all replicas reject the same writes",
        RECORDS + "test_snapshots_and_backups_keep_records_out_of_the_quota",
    ),
    Mutant(
        "removed records count until they happen to be freed",
        "Quota.admits_records",
        "not items.leftover_count",
        "True",
        "all replicas reject the same writes",
        RECORDS + "test_deleted_records_make_room_before_they_are_freed",
    ),
    Mutant(
        "records that were removed before the upgrade are subtracted after it",
        "Items.count_records_under",
        "self.leftover_count",
        "0",
        "all replicas reject the same writes",
        RECORDS + "test_records_that_were_deleted_before_the_upgrade_count_nowhere",
    ),
    Mutant(
        "the record limit stops the renewal of a record",
        "Quota.admits_records",
        "isinstance(command, ExemptTransaction)",
        "False",
        "a producer appends each value once",
        RECORDS + "test_at_the_limit_records_are_rewritten_but_not_created",
    ),
    Mutant(
        "a watch leaps from compacted changes over dropped ones",
        "History._start_at",
        "self._compacted = None",
        "pass",
        "a watch misses no change",
        "tests/replica/execution/test_compaction.py::test_a_watch_does_not_skip_dropped_changes_after_compacted_ones",
    ),
)
