"""Mutants for keys with a TTL."""

from tests.verification.mutations.mutant import Mutant

STORE = "tests/machines/kv/test_lifetimes.py::"

MUTANTS = (
    Mutant(
        "the new command is executed before the slot that the log names",
        "KeyValue.__init__",
        "self._release = FIRST_RELEASE",
        "self._release = FIRST_RELEASE + 1",
        "replicas of two releases never differ",
        STORE + "test_new_commands_are_rejected_before_finalization",
    ),
    Mutant(
        "a time to live counts from the beginning of the log",
        "Lifetimes.tick",
        "clock + lifetime.milliseconds",
        "lifetime.milliseconds",
        "no key ends early",
        STORE + "test_a_ttl_starts_at_the_tick_that_covers_its_write",
    ),
    Mutant(
        "a key that is written again keeps its old end",
        "KeyValue._put",
        "self.lifetimes.by_key",
        "self.lifetimes.by_key and command.previous",
        "a write that was acknowledged is not lost",
        STORE + "test_the_last_write_decides_whether_a_key_expires",
    ),
    Mutant(
        "a snapshot loses the times to live",
        "KeyValue.restore",
        "Lifetimes(state.lifetimes, state.write_count)",
        "Lifetimes()",
        "a restored replica goes on as the one that was saved",
        STORE + "test_a_snapshot_includes_the_ttls",
    ),
    Mutant(
        "a write that is to keep its key's time starts it again",
        "KeyValue._write_keeping",
        "self.lifetimes.add(kept)",
        "self.lifetimes.add(replace(kept, ends_at=0))",
        "a key's time left is true",
        STORE + "test_a_write_may_keep_the_ttl_of_its_key",
    ),
    Mutant(
        "a new key keeps the time of one that was removed by prefix",
        "KeyValue._write_keeping",
        "self._items.find(write.key)",
        "write.key",
        "a write that was acknowledged is not lost",
        STORE + "test_a_missing_or_permanent_key_has_no_ttl_to_keep",
    ),
    Mutant(
        "an idle leader tells the time left as of its last slot",
        "QueryHandler._current_clock",
        "self._proposer.advance_clock()",
        "self._executor.sessions.clock",
        "a key's time left is true",
        "tests/replica/requests/test_key_expiry.py::test_an_idle_leader_reports_the_remaining_ttl_by_its_running_clock",
    ),
)
