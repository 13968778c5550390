"""Test your own state machine: the reports about wrong machines."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from redpaxos.protocol.errors import ConfigurationError
from redpaxos.simulation.runs.trials import Simulate, TrialError
from tests.simulation.machines import Sum


class Peculiar(Sum):
    """Starts each instance with another state, like a machine that draws a random number."""

    made_count = 0

    def __init__(self) -> None:
        super().__init__()
        Peculiar.made_count += 1
        self.total = Peculiar.made_count


class Fickle(Sum):
    """Changes the state with each query."""

    def query(self, question: bytes) -> bytes:
        self.total += 1
        return super().query(question)


@pytest.mark.timeout(300)
@pytest.mark.slow
def test_replicas_that_start_differently_are_found_and_the_run_is_drawn(tmp_path: Path) -> None:
    simulate = Simulate(tmp_path)
    simulate.shrink_count = 10
    with pytest.raises(TrialError, match=r"^seed 0: [^\n]+\n\n[^\0]*Accept") as raised:
        simulate(Peculiar, calls=[b"1", b"2"])
    (page,) = tmp_path.iterdir()
    assert str(page) in str(raised.value)


class Hasty(Sum):
    """Raises an exception for a command of a client."""

    def execute(self, command: bytes) -> bytes:
        if command == b"full":
            raise OSError("the disk is full")
        return b"%d" % (1 // int(command))


@pytest.mark.slow
def test_an_exception_is_the_result_of_its_command() -> None:
    assert Simulate()(Hasty, calls=[b"0", b"1"], seeds=range(3)).run_count == 3


def test_a_host_error_is_reported_with_its_line_and_a_missing_method_immediately(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    violation = Simulate().run(0, Hasty, calls=[b"full"]).violation
    assert violation is not None
    assert re.search(r"OSError.*\(test_trials.py, line \d+\)", violation.text)
    monkeypatch.setattr(Hasty, "digest", None)
    with pytest.raises(ConfigurationError, match="needs the methods digest"):
        Simulate()(Hasty, calls=[b"1"])


@pytest.mark.slow
def test_a_machine_that_a_query_changes_is_found() -> None:
    simulate = Simulate()
    simulate.shrink_count = 0
    with pytest.raises(TrialError):
        simulate(Fickle, calls=[b"1"], questions=[b""])


@pytest.mark.slow
def test_commands_may_come_from_an_iterator_and_must_not_be_empty() -> None:
    assert Simulate()(Sum, calls=iter([b"1"]), seeds=range(2)).run_count == 2
    with pytest.raises(ValueError, match="calls is empty"):
        Simulate()(Sum, calls=[])
    for wrong in ({"calls": ["1"]}, {"calls": b"1"}, {"calls": [b"1"], "questions": ["1"]}):
        with pytest.raises(TypeError, match="commands and questions must be bytes"):
            Simulate()(Sum, **wrong)


def test_a_result_has_every_request_with_its_answer() -> None:
    result = Simulate().run(1, Sum, calls=[b"1"], questions=[b""], scheduler="rounds")
    assert result.violation is None, result.report()
    assert {one.request.verb for one in result.told} >= {"call", "ask"}


class Late(Sum):
    """Reads the state only when the snapshot is written, so that it includes later commands."""

    def snapshot(self) -> Iterator[bytes]:
        return (b"%d" % self.total for _ in range(1))


@pytest.mark.prove
def test_a_snapshot_that_includes_later_commands_is_found() -> None:
    runs = (Simulate().run(seed, Late, calls=[b"1", b"2"]) for seed in range(400))
    assert any(run.violation is not None for run in runs)
