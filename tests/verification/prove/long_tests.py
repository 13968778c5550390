"""`python -m tests.verification.prove.long_tests 1000 FILE SEED`: run the tests marked `prove`.

It runs the files in `ALWAYS`, the deferred tests, and that many of the other tests, which the seed selects.
After an interruption, it resumes with the tests that are not listed in FILE.
"""

import os
import shlex
import sys
from pathlib import Path
from random import Random

import pytest

from tests.helpers.deferred import is_deferred
from tests.helpers.parts import REPEAT

ALWAYS = ("tests/compatibility/", "tests/project/kubernetes/")
"""No other engine uses the second server, or checks the manifests."""


def select(tests: list[str], count: int | None, seed: int) -> set[str]:
    """Return the ids of the tests to run. A higher count selects a superset, and None selects all."""
    others = [test for test in tests if not (test.startswith(ALWAYS) or is_deferred(test))]
    Random(seed).shuffle(others)
    return set(tests).difference(others).union(others[:count])


class LongTests:
    """A pytest plugin that skips tests that have already passed, and prints the command that reproduces a failure."""

    def __init__(self, count: int | None, seed: int, kept: Path, options: list[str], variables: dict[str, str]) -> None:
        self._count = count
        self._seed = seed
        self._kept = kept
        self._options = options
        self._assignments = [f"{name}={value}" for name, value in variables.items()]
        self._not_passed: set[str] = set()

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        passed = self._kept.read_text().splitlines() if self._kept.exists() else []
        left = select([item.nodeid for item in items], self._count, self._seed).difference(passed)
        items[:] = [item for item in items if item.nodeid in left]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self._not_passed.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid not in self._not_passed:
            with self._kept.open("a") as file:
                file.write(f"{report.nodeid}\n")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for report in (report for outcome in ("failed", "error") for report in terminalreporter.getreports(outcome)):
            command = shlex.join([*self._assignments, "python", "-m", "pytest", *self._options, report.nodeid])
            terminalreporter.write_line(f"{REPEAT}{command}")


def run_tests(marks: str, kept: Path, seed: int, tests: list[str], count: int | None = None, **variables: str) -> int:
    """Run the selected tests with these marks sequentially, since many use all cores. Return 1 on failure."""
    os.environ.update(variables)
    options = ["-m", marks, "--timeout=7200", f"--hypothesis-seed={seed}"]
    code = pytest.main(["-v", *options, *tests], plugins=[LongTests(count, seed, kept, options, variables)])
    return int(code not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED))


if __name__ == "__main__":
    sys.exit(run_tests("prove", Path(sys.argv[2]), int(sys.argv[3]), sys.argv[4:], count=int(sys.argv[1])))
