"""Mutants for the timeouts of retries."""

from tests.verification.mutations.mutant import Mutant

_WITHIN_BUDGET = "tests/simulation/test_bottlenecks.py::test_the_work_is_done_within_its_budget"

MUTANTS = (
    Mutant(
        "retries have fixed intervals",
        "LostProposals.select",
        "inquiry is None",
        "True",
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
        "self._link.may_be_busy(expects_page=self._expects_page)",
        "False",
        "a learner does not flood its own link",
        f"{_WITHIN_BUDGET}[large_values]",
        "traffic",
    ),
    Mutant(
        "a leader sends copies to acceptors that have voted",
        "LostProposals.select",
        "name not in voters",
        "True",
        "the replies of fast acceptors do not flood a slow one",
        "tests/paxos/consensus/test_lost_proposals.py::test_only_a_reply_without_a_vote_causes_copies",
    ),
)
