"""Replicated classes in simulated clusters: versions that draw random numbers, and `simulate` for a user's class."""

import uuid
from collections import Counter

import pytest
from msgspec.structs import replace

from redpaxos.machine import read
from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.releases import CHANGES_RELEASE
from redpaxos.replica.requests.classes import ClassQueue
from redpaxos.simulation import Simulate
from redpaxos.simulation.scenarios.plan import Fault, NodePlan, OldLog, Plan
from redpaxos.simulation.scenarios.targeted.stale_stores import QUICK
from tests.simulation.classes.books import FirstBook, SecondBook
from tests.simulation.classes.plans import BOOK, Deployment, call_of
from tests.simulation.classes.running import SITUATIONS, ClassSimulation, run


@pytest.mark.slow
def test_responses_stay_valid_and_a_seed_gives_the_same_run():
    """Runs a whole cluster twice."""
    first = run(0)
    assert first.violation is None, first.report()
    assert first.fired["receipt"] > 0
    assert [one.body for one in run(0).told] == [one.body for one in first.told]


def restarting_on_old_log(at, **settings):
    """Return a plan with calls in an old log, in which n1 restarts."""
    names = ("n1", "n2", "n3")
    return Plan(
        0,
        tuple(map(NodePlan, names)),
        names,
        replace(QUICK, **settings),
        faults=(Fault(at, "stop", ("n1",)),),
        chaos_seconds=at + 0.2,
        core=names,
        old_log=OldLog(CHANGES_RELEASE - 1, tuple((BOOK, call_of("pay", token, "a")) for token in "xyz")),
    )


@pytest.mark.slow
def test_a_changed_class_may_replay_old_calls_to_a_different_state_until_the_conversion():
    result = ClassSimulation(restarting_on_old_log(2.0), [Deployment(1.9, "n1", SecondBook)]).run()
    assert result.violation is None, result.report()
    assert result.fired["deployment"]
    assert result.fired["old state converted"]


@pytest.mark.slow
def test_a_node_whose_class_changed_before_the_conversion_recovers_with_its_previous_version(monkeypatch):
    """n1 saves a snapshot of the old state with the second version, which the first version then cannot load."""
    monkeypatch.setattr(ClassSimulation, "may_deploy", lambda _: True)
    plan = restarting_on_old_log(1.5, snapshot_bytes=1, kept_log_bytes=1)
    simulation = ClassSimulation(plan, [Deployment(0.0, "n1", SecondBook), Deployment(1.4, "n1", FirstBook)])
    # The conversion is delayed, so that n1 has truncated the old calls when it restarts.
    convert = ClassQueue._begin_conversion  # noqa: SLF001
    monkeypatch.setattr(
        ClassQueue, "_begin_conversion", lambda role: convert(role) if simulation.world.now > 1.6 else NOTHING
    )
    result = simulation.run()
    assert result.violation is None, result.report()
    assert result.fired["deployment reverted"]


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_runs_cover_deployments_conversions_and_stale_changes():
    """Runs clusters until each situation has occurred. A stale change is rare; the first seed has one."""
    fired = Counter()
    for seed in (79, *range(400)):
        result = run(seed)
        assert result.violation is None, result.report()
        fired += result.fired
        if all(fired[situation] for situation in SITUATIONS):
            return
    raise AssertionError(f"some situations never occurred: {[name for name in SITUATIONS if not fired[name]]}")


class Tickets:
    issued: dict[str, list[str]]

    def __init__(self) -> None:
        self.issued = {"ann": []}

    def issue(self) -> str:
        self._of_ann().append(uuid.uuid4().hex)
        return self._of_ann()[-1]

    @read
    def count(self) -> tuple[int, str]:
        return len(self.issued["ann"]), uuid.uuid4().hex

    def _of_ann(self):
        return self.issued["ann"]


class SneakingTickets(Tickets):
    """Gets a row in a way that the dict does not notice, as an extension in C may."""

    def _of_ann(self):
        return dict.get(self.issued, "ann")


def trial_of(kind):
    return Simulate().run(1, kind, [lambda tickets: tickets.issue()], [lambda tickets: tickets.count()])


def test_simulate_takes_a_class_whose_calls_and_reads_draw_random_numbers():
    result = trial_of(Tickets)
    assert result.violation is None, result.report()
    assert {one.request.verb for one in result.told if one.body} >= {"call", "ask"}


def test_simulate_names_a_field_whose_change_the_node_has_missed():
    violation = trial_of(SneakingTickets).violation
    assert violation.invariant == "whole change"
    assert "field 'issued'" in violation.text
