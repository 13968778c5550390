"""Runs the rounds of a benchmark. Each round measures every case of every system once."""

import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

from msgspec import Struct, structs

from benchmarks.conditions import note
from benchmarks.measuring import Job, Measured, Summary, summarise
from benchmarks.systems.base import System, measure


class Case(Struct, frozen=True):
    """One row of a table: the name of a system, and its load."""

    system: str
    job: Job
    clients: int = 1


class Result(Struct, frozen=True):
    """A case with its summary and its individual rounds."""

    case: Case
    summary: Summary
    rounds: list[Measured]


@contextmanager
def opened(systems: Sequence[System]) -> Iterator[None]:
    """Keep all systems running. Idle ones cause little noise, and restarts would take longer than the cases."""
    with ExitStack() as stack:
        for system in systems:
            stack.callback(system.close)
            system.open()
        yield


def run_rounds(
    systems: Sequence[System],
    cases: Sequence[Case],
    round_count: int,
    report_progress: Callable[[str], None],
) -> list[Result]:
    """Measure every case in each round. `report_progress` receives progress messages."""
    by_name = {system.name: system for system in systems}
    found: list[list[Measured]] = [[] for _ in cases]
    for number in range(round_count):
        turns = list(zip(cases, found, strict=True))
        # A system keeps working briefly after a load, so vary the order of the cases.
        if number % 2:
            turns.reverse()
        for case, rounds in turns:
            report_progress(f"round {number + 1} of {round_count}: {case.system}, {describe(case)}")
            job = structs.replace(case.job, prefix=secrets.token_hex(4))
            rounds.append(measure(by_name[case.system], job, case.clients))
    return [Result(case, summarise(rounds), rounds) for case, rounds in zip(cases, found, strict=True)]


def measure_cases(systems: Sequence[System], cases: Sequence[Case], round_count: int) -> dict[Case, list[Measured]]:
    """Start the systems, and return the rounds of each case. Equal cases share their rounds."""
    with opened(systems):
        for system in systems:
            note(system.name, ", ".join(system.about().values()))
        results = run_rounds(systems, list(dict.fromkeys(cases)), round_count, lambda progress: None)
    return {result.case: result.rounds for result in results}


def describe(case: Case) -> str:
    """Describe a case in one line."""
    job = case.job
    size = "" if job.value_bytes == 64 else f", {job.value_bytes} bytes"
    clients = "" if case.clients == 1 else f"{case.clients} × "
    return f"{job.load} ({job.style}) {clients}{job.outstanding} outstanding{size}"
