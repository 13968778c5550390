"""Mutants for the flushes of a producer, and for its comparison of trimmed values."""

from tests.verification.mutations.mutant import Mutant

QUEUE = "tests/rpc/test_producer_queue.py::"

MUTANTS = (
    Mutant(
        "a producer's flush returns while its values are queued",
        "ProducerQueue._finish_flushes",
        "self.values",
        "False",
        "a flushed value is in the log",
        QUEUE + "test_a_flush_waits_for_the_batches_after_the_one_in_flight",
    ),
    Mutant(
        "a producer's close succeeds with values that it has not compared",
        "ProducerQueue._finish_flushes",
        "flush.is_closing",
        "False",
        "a changed value is never confirmed",
        QUEUE + "test_values_that_end_inside_a_trimmed_batch_are_not_confirmed",
    ),
    Mutant(
        "a producer's held values are confirmed although they differ",
        "ProducerQueue._match_batch",
        "raise self._held_values_differ(entries[1])",
        "pass",
        "a changed value is never confirmed",
        QUEUE + "test_flushes_and_pauses_inside_a_trimmed_batch_leave_the_comparison_pending",
    ),
)
