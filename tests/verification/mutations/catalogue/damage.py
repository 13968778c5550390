"""Mutants for the detection of lost writes and flipped bits. The simulator's checkers catch all of them."""

from tests.verification.mutations.mutant import Mutant

TESTS = "tests/simulation/test_damage.py::"
ROWS = TESTS + "test_flipped_rows_are_repaired"
KEYS = TESTS + "test_an_idle_node_finds_a_flipped_key_and_recovers_by_a_restart[n2]"
LOST = TESTS + "test_a_node_that_has_lost_a_write_stops_and_the_others_continue"

MUTANTS = (
    Mutant(
        "a store serves a damaged row",
        "MemoryStorage._intact",
        "row in self._flipped",
        "False",
        "a damaged row is never served",
        ROWS + "[restarted]",
    ),
    Mutant(
        "a store opens without a synced row",
        "MemoryStorage.check_totals",
        "not is_retained",
        "False",
        "a store notices a lost write when it opens",
        LOST + "[memory]",
    ),
    Mutant(
        "a database opens with a stale page",
        "Checks.require_sums",
        "stored.get(table) != total",
        "table not in found",
        "a store notices a lost write when it opens",
        LOST + "[files]",
        "synced is on disk: ",
    ),
    Mutant(
        "the background check reports nothing",
        "Scrubber.step",
        "step.damaged",
        "()",
        "damage is found within scrub_seconds",
        ROWS + "[running]",
        "has not found",
    ),
    Mutant(
        "the background check ends after one pass",
        "Scrubber.step",
        "pause_seconds = seconds_left",
        "pause_seconds = 3600.0",
        "damage is found within scrub_seconds",
        ROWS + "[running]",
        "has not found",
    ),
    Mutant(
        "a repair writes nothing",
        "Repair._replace",
        "is_damaged(attempt.damage, self._store_reader)",
        "False",
        "a damaged copy of a chosen value is repaired",
        ROWS + "[running]",
        "UnrepairableError",
    ),
    Mutant(
        "a repaired row gets other revisions",
        "Repair._take_learned",
        "row.first_revision, row.command_count",
        "row.first_revision + 1, row.command_count",
        "every node serves the same entries",
        ROWS + "[running]",
        "damage: ",
    ),
    Mutant(
        "a replica checks its keys only once",
        "StateCheck.handle",
        "self._time.milliseconds >= checked_at + self._pause_milliseconds",
        "False",
        "damage in memory is found in an idle cluster",
        KEYS,
        "has not found",
    ),
    Mutant(
        "a snapshot does not verify its keys",
        "snapshot:to_parts",
        'verified_sizes(map(encode, state.items), items_checksum, "keys")',
        "[1] * len(state.items)",
        "a damaged state is never copied",
        TESTS + "test_a_flipped_key_does_not_get_into_a_snapshot",
        "from a snapshot",
    ),
    Mutant(
        "the log's hash ignores revisions",
        "Digests.add_slot",
        "(learned.first_revision, learned.command_count, checksum)",
        "(0, learned.command_count, checksum)",
        "a node whose log differs stops",
        TESTS + "test_a_learner_whose_revisions_differ_stops",
        "goes unnoticed",
    ),
)
