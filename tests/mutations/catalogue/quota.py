"""Mutants for the quota, and for the compaction after a large deletion."""

from tests.mutations.mutant import Mutant

STORE = "tests/unit/kv/test_quota.py::"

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
        "a watch leaps from compacted changes over dropped ones",
        "History._start_at",
        "self._compacted = None",
        "pass",
        "a watch misses no change",
        "tests/unit/replica/test_compaction.py::test_a_watch_does_not_skip_dropped_changes_after_compacted_ones",
    ),
)
