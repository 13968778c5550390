"""Broadcaster mutants: it announces a value that was not decided at its ballot, or omits one that was."""

from tests.verification.mutations.mutant import Mutant

UNIT = "tests/paxos/consensus/test_decision_broadcaster.py::"

MUTANTS = (
    Mutant(
        "a broadcaster tells what was decided at another's ballot",
        "DecisionBroadcaster.note_chosen",
        "chosen.ballot == self._ballot",
        "True",
        "PMS 2.3: the distinguished learner tells what it has counted",
        UNIT + "test_decisions_at_another_ballot_are_not_sent",
    ),
    Mutant(
        "a broadcaster tells the slot after the one that was decided",
        "DecisionBroadcaster.note_chosen",
        "chosen.slot",
        "chosen.slot + 1",
        "PMS 2.3: the distinguished learner tells what it has counted",
        UNIT + "test_decisions_within_a_moment_are_sent_together",
    ),
    Mutant(
        "a broadcaster tells what was decided as of the ballot that it leads with now",
        "DecisionBroadcaster._broadcast",
        "map(partial(Send, LEARNERS), self._unsent)",
        "map(partial(Send, LEARNERS), [Decided(self._ballot, one.slot, one.value) for one in self._unsent])",
        "PMS 2.2: chosen is what a majority accepted at one number",
        UNIT + "test_a_new_term_also_sends_decisions_of_the_term_before",
    ),
    Mutant(
        "a broadcaster forgets in a new term what it has not told yet",
        "DecisionBroadcaster.handle",
        "self._ballot",
        "self._unsent = []\nself._ballot",
        "progress: the other learners are told",
        UNIT + "test_a_new_term_also_sends_decisions_of_the_term_before",
    ),
    Mutant(
        "a broadcaster tells everything again",
        "DecisionBroadcaster._broadcast",
        "[]",
        "self._unsent",
        "what was told once is not told for ever",
        UNIT + "test_each_decision_is_sent_once",
    ),
    Mutant(
        "a broadcaster waits for ever",
        "DecisionBroadcaster.flush",
        "Effects(timers=(StartTimer(BROADCAST, pause_seconds),))",
        "NOTHING",
        "progress: the other learners are told",
        UNIT + "test_decisions_within_a_moment_are_sent_together",
    ),
    Mutant(
        "a broadcaster keeps a decree's outcome back",
        "DecisionBroadcaster.__init__",
        "not is_decree(group)",
        "True",
        "progress: of a decree nothing follows",
        UNIT + "test_the_outcome_of_a_decree_is_sent_immediately",
    ),
)
