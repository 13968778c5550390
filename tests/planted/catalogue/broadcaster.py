"""Mistakes of the decision broadcaster: it tells what was not decided at its ballot, or does not tell what was."""

from tests.planted.planting import Mistake

BROADCASTER = "paxos/consensus/decision_broadcaster.py"
UNIT = "tests/unit/consensus/test_decision_broadcaster.py::"

MISTAKES = (
    Mistake(
        "a broadcaster tells what was decided at another's ballot",
        BROADCASTER,
        "if chosen.ballot == self._ballot and not",
        "if not",
        "PMS 2.3: the distinguished learner tells what it has counted",
        UNIT + "test_decisions_at_another_ballot_are_not_sent",
    ),
    Mistake(
        "a broadcaster tells the slot after the one that was decided",
        BROADCASTER,
        "Decided(chosen.ballot, chosen.slot,",
        "Decided(chosen.ballot, chosen.slot + 1,",
        "PMS 2.3: the distinguished learner tells what it has counted",
        UNIT + "test_decisions_within_a_moment_are_sent_together",
    ),
    Mistake(
        "a broadcaster tells what was decided as of the ballot that it leads with now",
        BROADCASTER,
        "LEARNERS), self._unsent)",
        "LEARNERS), [Decided(self._ballot, one.slot, one.value) for one in self._unsent])",
        "PMS 2.2: chosen is what a majority accepted at one number",
        UNIT + "test_a_new_term_also_sends_decisions_of_the_term_before",
    ),
    Mistake(
        "a broadcaster forgets in a new term what it has not told yet",
        BROADCASTER,
        "case Elected():\n",
        "case Elected():\n                self._unsent = []\n",
        "progress: the other learners are told",
        UNIT + "test_a_new_term_also_sends_decisions_of_the_term_before",
    ),
    Mistake(
        "a broadcaster tells everything again",
        BROADCASTER,
        "self._sent_at = [], 0,",
        "self._sent_at = self._unsent, 0,",
        "what was told once is not told for ever",
        UNIT + "test_each_decision_is_sent_once",
    ),
    Mistake(
        "a broadcaster waits for ever",
        BROADCASTER,
        "return Effects(timers=(StartTimer(BROADCAST, pause_seconds),))",
        "return NOTHING",
        "progress: the other learners are told",
        UNIT + "test_decisions_within_a_moment_are_sent_together",
    ),
    Mistake(
        "a broadcaster keeps a decree's outcome back",
        BROADCASTER,
        "self._may_wait = not is_decree(group)",
        "self._may_wait = True",
        "progress: of a decree nothing follows",
        UNIT + "test_the_outcome_of_a_decree_is_sent_at_once",
    ),
)
