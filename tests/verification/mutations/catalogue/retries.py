"""Mutants for the timeouts of retries."""

from tests.verification.mutations.mutant import Mutant

_WITHIN_BUDGET = "tests/simulation/test_bottlenecks.py::test_the_work_is_done_within_its_budget"

MUTANTS = (
    Mutant(
        "retries have fixed intervals",
        "RetryTimeout.sent",
        "self.latency.timeout(now)",
        "0.0",
        "retries do not fill a slow link with copies",
        f"{_WITHIN_BUDGET}[distant_acceptors]",
        "traffic",
    ),
    Mutant(
        "retries learn nothing from late answers",
        "Latency.timeout",
        "now < self.expires_at",
        "False",
        "only the first requests over a slow link are sent twice",
        f"{_WITHIN_BUDGET}[appending_client]",
        "traffic",
    ),
    Mutant(
        "a learner asks again while a page holds up the heartbeats",
        "CatchingUpLearner._expired",
        "self._link.is_busy(self._timeout.latency)",
        "False",
        "a learner does not flood its own link",
        f"{_WITHIN_BUDGET}[large_values]",
        "traffic",
    ),
    Mutant(
        "a leader learns nothing from repeated votes",
        "RepeatedVotes.note_vote",
        "source == copy.acceptor",
        "False",
        "a late vote that closely follows a copy is not mistaken for a loss",
        "tests/paxos/consensus/test_late_answers.py::test_a_repeated_vote_shows_that_the_quorum_was_late",
    ),
)
