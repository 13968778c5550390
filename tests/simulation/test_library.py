"""The real client library in simulated clusters; `python -m tests.simulation.library` runs more of them."""

import pytest

from redpaxos.locks.claims import Line
from redpaxos.rpc.connection import Connection
from redpaxos.rpc.leaders import LeaderFinder
from redpaxos.simulation import run as run_plan
from tests.simulation.library import run


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, *(pytest.param(first, marks=pytest.mark.slow) for first in (4, 8))])
def test_answers_under_every_fault_are_linearizable(first: int) -> None:
    assert [result.report() for seed in range(first, first + 4) if (result := run(seed)).violation is not None] == []


@pytest.mark.slow
def test_a_run_is_a_function_of_its_seed() -> None:
    assert run(7).trace.notes == run(7).trace.notes


def is_found(invariant: str, seed_count: int) -> bool:
    """Return whether one of the first runs violates this invariant."""
    violations = (run(seed).violation for seed in range(seed_count))
    return any(violation is not None and violation.invariant == invariant for violation in violations)


@pytest.mark.slow
def test_a_lock_with_two_holders_is_found_in_a_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulates clusters until one shows the bug."""

    async def see_nobody(*_, **__):
        return None

    monkeypatch.setattr(Line, "obstacle_in", see_nobody)
    assert is_found("linearizability", 20)


@pytest.mark.prove
def test_a_session_read_that_misses_an_own_write_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Connection, "seen_slot", property(lambda _: 0, lambda *_: None), raising=False)
    assert is_found("session reads", 30)


@pytest.mark.parametrize("simulate", [run, run_plan], ids=["on virtual threads", "as the simulator's own"])
@pytest.mark.slow
def test_an_exception_that_a_client_would_only_log_fails_the_run(simulate, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaderFinder, "_receive", lambda *_: 1 / 0)
    violation = simulate(7).violation
    assert violation.invariant == "no client fails by itself"
    assert "ZeroDivisionError" in violation.text
