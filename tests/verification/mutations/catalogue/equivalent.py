"""Equivalent mutants: changes that look like bugs but are harmless, each with the reason why."""

from tests.verification.mutations.mutant import Mutant

EQUIVALENT = (
    Mutant(
        "an acceptor lets go of a vote in the drain that writes it",
        "Votes.add",
        "self._stored_slots.discard(slot)",
        "pass",
        "nothing: the flush that lets go of it belongs to the drain at whose end it is written, "
        "and nobody asks between the two",
        "",
    ),
    Mutant(
        "an acceptor asks its disk for old votes where there are none",
        "Votes.page_from",
        "first_slot < self.chosen_through",
        "first_slot <= self.chosen_through",
        "nothing: the range that it asks for is empty",
        "",
    ),
    Mutant(
        "a learner asks where it is stuck and misses nothing",
        "CatchingUpLearner._expired",
        "if is_behind",
        "if self.next_slot <= self.known_end",
        "nothing: the timer runs only while something is missing, and what is known to be chosen never becomes less",
        "",
    ),
)
