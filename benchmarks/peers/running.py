"""Runs a plan stage by stage. Within a stage, the cases are interleaved over several rounds."""

import tempfile
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from msgspec import Struct, structs

from benchmarks.links import Link, RelayProcess, measure_link
from benchmarks.peers.plan import Plan, Row, Stage
from benchmarks.peers.roster import PEERS, ROSTER, Setting
from benchmarks.rounds import Case, Result, opened, run_rounds
from benchmarks.systems.base import direct
from benchmarks.systems.checkout import Checkout


class Line(Struct, frozen=True):
    """The results of a row. Skipped baselines are omitted."""

    label: str
    ours: Result
    baselines: dict[str, Result]


class Comparison(Struct):
    """The results of a plan."""

    lines: list[Line] = []
    links: list[Link] = []
    # The machine's description, and each system's versions and settings, or the reason why it was skipped.
    conditions: dict[str, str] = {}


def run_plan(
    plan: Plan, report_progress: Callable[[str], None], data_directory: Path | None, before: Checkout | None
) -> Comparison:
    """Start, measure and stop each stage's systems. `before` is an older checkout to compare with."""
    found = Comparison()
    for stage in plan.stages:
        with ExitStack() as stack:
            directory = Path(
                stack.enter_context(tempfile.TemporaryDirectory(prefix="redpaxos-peers-", dir=data_directory))
            )
            setting = Setting(directory, before, direct if stage.tcp else None)
            if stage.delay_seconds is not None:
                relay = stack.enter_context(closing(RelayProcess(stage.delay_seconds, directory / "relay.log")))
                found.links.append(measure_link(relay))
                setting = structs.replace(setting, route=relay.route)
            _run_stage(plan, stage, setting, report_progress, found)
    return found


def _run_stage(
    plan: Plan, stage: Stage, setting: Setting, report_progress: Callable[[str], None], found: Comparison
) -> None:
    # Keep the order of the rows, so that compared cases are measured close together in time.
    cases = list(dict.fromkeys(case for row in stage.rows for case in (row.case, *row.baselines.values())))
    systems = []
    for number, name in enumerate(dict.fromkeys(case.system for case in cases)):
        if lacking := ROSTER[name].lacks(setting):
            found.conditions[name] = f"left out: {lacking}"
            continue
        systems.append(ROSTER[name].make(structs.replace(setting, directory=setting.directory / str(number))))
        systems[-1].name = name
    with opened(systems):
        found.conditions |= {system.name: ", ".join(system.about().values()) for system in systems}
        timed = [structs.replace(case, job=structs.replace(case.job, seconds=plan.seconds)) for case in cases]
        results = {
            result.case: result for result in run_rounds(systems, timed, plan.round_count, report_progress, peers=PEERS)
        }
    lost = {system.name for system in systems} - {case.system for case in results}
    found.conditions |= dict.fromkeys(lost, "left out: it ended, or fell silent, under load")
    by_case = {case: results[run] for case, run in zip(cases, timed, strict=True) if run in results}
    found.lines += [_line(row, by_case) for row in stage.rows]


def _line(row: Row, results: dict[Case, Result]) -> Line:
    return Line(
        row.label, results[row.case], {name: results[case] for name, case in row.baselines.items() if case in results}
    )
