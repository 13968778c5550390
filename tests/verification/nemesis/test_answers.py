"""A short run of the search in answers.py."""

import pytest

from tests.verification.nemesis.answers import judge_takeovers

pytestmark = [pytest.mark.prove, pytest.mark.server, pytest.mark.processes]


@pytest.mark.timeout(600)
def test_actor_processes_give_true_answers_through_takeovers():
    log, problems = judge_takeovers(0, 2)
    assert problems == []
    answers = [answer for proposal in log.proposals for answer in proposal.answers]
    assert any(answer.revision for answer in answers)
    assert any(answer.is_refusal for answer in answers)
