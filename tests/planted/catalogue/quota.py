"""Mistakes with the quota."""

from tests.planted.planting import Mistake

STORE = "tests/unit/kv/test_quota.py::"

MISTAKES = (
    Mistake(
        "removed keys count against the quota until they happen to be freed",
        "Quota.has_room",
        "not self.items.leftover_count",
        "True",
        "all replicas reject the same writes",
        STORE + "test_a_write_frees_only_the_leftovers_that_it_needs",
    ),
    Mistake(
        "a snapshot loses the quota",
        "KeyValue.restore",
        "state.quota_bytes",
        "0",
        "a restored replica goes on as the one that was saved",
        STORE + "test_a_snapshot_has_the_quota",
    ),
    Mistake(
        "puts that are executed together pass the quota",
        "KeyValue._put_all",
        "self._items.used_bytes > self.quota.safe_bytes",
        "False",
        "all replicas reject the same writes",
        STORE + "test_puts_that_are_executed_together_stop_at_the_quota",
    ),
)
