"""Mutants for the repair of damaged rows."""

from tests.verification.mutations.mutant import Mutant

TESTS = "tests/replica/scrub/test_repair.py::"

MUTANTS = (
    Mutant(
        "a repaired vote counts as cast",
        "Repair._vote_from_learned",
        "inherited=True",
        "inherited=False",
        "a learner counts only votes that were cast",
        TESTS + "test_a_vote_becomes_an_inherited_vote_for_the_chosen_value_at_its_ballot",
    ),
    Mutant(
        "a purged value repairs a vote",
        "Repair._vote_from_learned",
        "not _may_be_purged(copy, row)",
        "True",
        "one value is chosen for each slot",
        TESTS + "test_a_purged_value_never_becomes_a_vote",
    ),
    Mutant(
        "a vote below the choosing ballot repairs a vote",
        "Repair._take_vote",
        "copy.ballot < attempt.chosen_ballot",
        "False",
        "one value is chosen for each slot",
        TESTS + "test_only_a_members_vote_from_the_choosing_ballot_on_is_copied",
    ),
    Mutant(
        "a purged copy repairs a row that is not trimmed",
        "Repair._has_discarded_as_much",
        "own.first_revision >= copy.horizon.first_revision",
        "True",
        "every node serves the same entries",
        TESTS + "test_a_copy_that_lacks_something_is_taken_only_if_this_store_needs_no_more",
    ),
)
