"""Mistakes with keys that have a time to live."""

from tests.planted.planting import Mistake

STORE = "tests/unit/kv/test_lifetimes.py::"

MISTAKES = (
    Mistake(
        "the new command is executed before the slot that the log names",
        "KeyValue.__init__",
        "set(_RELEASES)",
        "{Add, ClaimFree}",
        "replicas of two releases never differ",
        STORE + "test_new_commands_mean_nothing_before_the_turn",
    ),
    Mistake(
        "a time to live counts from the beginning of the log",
        "Lifetimes.tick",
        "clock + lifetime.milliseconds",
        "lifetime.milliseconds",
        "no key ends early",
        STORE + "test_a_time_runs_from_the_tick_that_names_its_write",
    ),
    Mistake(
        "a key that is written again keeps its old end",
        "KeyValue._put",
        "self.lifetimes.by_key",
        "self.lifetimes.by_key and command.previous",
        "a write that was acknowledged is not lost",
        STORE + "test_the_last_write_decides_whether_a_key_ends",
    ),
    Mistake(
        "a snapshot loses the times to live",
        "KeyValue.restore",
        "Lifetimes(state.lifetimes, state.write_count)",
        "Lifetimes()",
        "a restored replica goes on as the one that was saved",
        STORE + "test_a_snapshot_has_the_times",
    ),
)
