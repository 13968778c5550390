"""`python -m tests.prove.long_tests 1000 FILE SEED`: run the tests marked `prove`, and those with hypothesis on many
examples.

Stopped, it goes on with those that FILE does not name.
"""

import os
import shlex
import sys
from pathlib import Path

import pytest

from tests.parts import REPEAT

_SELECTED = ("-m", "prove or hypothesis", "--timeout=7200")


class LongTests:
    """A plugin that leaves out what has passed before, and prints the command that repeats a failure."""

    def __init__(self, count: int, kept: Path, options: list[str]) -> None:
        self._count = count
        self._kept = kept
        self._options = options
        self._not_passed: set[str] = set()

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        passed = self._kept.read_text().splitlines() if self._kept.exists() else []
        items[:] = [item for item in items[: self._count] if item.nodeid not in passed]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self._not_passed.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid not in self._not_passed:
            with self._kept.open("a") as file:
                file.write(f"{report.nodeid}\n")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for report in (report for outcome in ("failed", "error") for report in terminalreporter.getreports(outcome)):
            command = shlex.join(["python", "-m", "pytest", *self._options, report.nodeid])
            terminalreporter.write_line(f"{REPEAT}REDPAXOS_HYPOTHESIS=thorough {command}")


def main(count: int, kept: Path, seed: int, tests: list[str]) -> int:
    """Run them one after the other, since many take all cores; 1 if any failed."""
    os.environ["REDPAXOS_HYPOTHESIS"] = "thorough"
    options = [*_SELECTED, f"--hypothesis-seed={seed}"]
    code = pytest.main(["-v", *options, *tests], plugins=[LongTests(count, kept, options)])
    return int(code not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED))


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]), sys.argv[4:]))
