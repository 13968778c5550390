"""Simulated proposers that fall behind and take over give only true answers, and the checker finds false ones."""

import pytest
from msgspec import json
from msgspec.structs import replace

from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.ephemeral import is_ephemeral
from redpaxos.protocol.settings import Settings
from redpaxos.replica.requests.commands import CommandHandler
from redpaxos.simulation.clients import client
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.plan import ClientPlan, NodePlan, Plan, Request
from redpaxos.simulation.scenarios.swarm import draw
from redpaxos.simulation.scenarios.targeted.answers import CROWD_INTERVAL, draw_takeovers
from tests.simulation.answers import run_takeovers
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated

PUBLISHED = Request(1.0, "door-append", id="a", value=b"12345")


def on_one_node(*requests, **settings):
    nodes = (NodePlan("n1", settings=tuple(settings.items())),)
    plan = Plan(0, nodes, ("n1",), Settings(request_timeout_seconds=0.2), clients=(ClientPlan("c", requests),))
    return replace(plan, core=("n1",), calm_seconds=2.0, is_admitted=True, is_founded=True, awaits_answers=True)


def features_of(plan):
    """Return whether the plan has each of the features that hide a leader's decisions."""
    requests = [request for each in plan.clients for request in each.requests]
    published = [request for request in requests if request.verb in ("door", "door-append")]
    values = [request.values or request.value for request in published if not request.id]
    ids = [request.id for request in published if request.id]
    verbs = {request.verb for request in requests}
    settings = plan.settings
    has_retention = any((settings.retention_entries, settings.retention_bytes, settings.retention_days))
    return {
        "equal values": len(set(values)) < len(values),
        "reused ids": len(set(ids)) < len(ids),
        "conditions": any(request.revision_offset is not None for request in published),
        "trims": has_retention or "trim" in verbs,
        "erasure": "erase" in verbs,
        "small queues": settings.waiting_bytes <= 10_000,
        "separate roles": any(node.roles == ("proposer",) for node in plan.nodes),
        "ephemeral proposers": any(is_ephemeral(node.name) for node in plan.nodes),
        "different settings": any(node.settings for node in plan.nodes),
    }


@pytest.mark.slow
def test_the_general_search_combines_all_features_in_one_run():
    plan = next(plan for plan in map(draw, range(1000, 2000)) if all(features_of(plan).values()))
    result = run(plan=json.decode(json.encode(plan), type=Plan))
    assert result.violation is None, result.report()


def test_a_deposed_leaders_vote_is_a_delayed_copy_of_a_proposal_whose_condition_was_ahead():
    result = run_takeovers(140554072)
    assert result.violation is None, result.report()


def test_a_call_ignores_the_digest_that_answers_another_call_with_its_id():
    result = run_takeovers(721742)
    assert result.violation is None, result.report()


@pytest.mark.slow
def test_answers_are_true_through_takeovers_trims_and_erasures():
    results = list(map(run_takeovers, range(25)))
    assert [result.report() for result in results if result.violation] == []
    assert any(result.log.erased and result.log.first_revision > 1 for result in results)


@pytest.mark.slow
def test_the_checkers_find_a_client_that_mixes_up_the_outcomes_of_merged_calls():
    with mutated(BY_NAME["a client gives a merged call the outcome of another"]):
        assert any(run_takeovers(seed).violation for seed in range(0, 25, CROWD_INTERVAL))


def test_every_node_has_valid_settings():
    for plan in map(draw_takeovers, range(30)):
        for node in plan.nodes:
            assert replace(plan.settings, **dict(node.settings)).checked()


@pytest.mark.parametrize(("value_bytes", "is_committed"), [(4, False), (5, True)])
def test_a_node_runs_with_its_own_settings(value_bytes, is_committed):
    result = run(plan=on_one_node(PUBLISHED, value_bytes=value_bytes))
    assert result.violation is None, result.report()
    assert ("a" in result.log.revisions) == is_committed


@pytest.mark.parametrize(("calm_seconds", "problem"), [(0, "a proposal gets no answer"), (2, "a patient retry gets")])
def test_the_checker_finds_a_node_that_ignores_proposals(monkeypatch, calm_seconds, problem):
    monkeypatch.setattr(CommandHandler, "_json_commands", lambda *_: NOTHING)
    plan = replace(on_one_node(PUBLISHED), calm_seconds=calm_seconds, offers_frames=False)
    assert problem in str(run(plan=plan).violation)


@pytest.mark.parametrize(("verb", "key"), [("propose", ""), ("decide", "d")])
def test_the_checker_finds_a_client_that_takes_another_value_for_its_own(monkeypatch, verb, key):
    plan = on_one_node(Request(1.0, verb, key, "a", b"1"), Request(1.5, verb, key, "a", b"2"))
    assert run(plan=plan).violation is None
    monkeypatch.setattr(client, "is_proposed", lambda *_: True)
    assert "an acknowledged value is not at its revision" in str(run(plan=plan).violation)
