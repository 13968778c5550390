"""Trials: a mistake is planted in a process of its own, and the test that it names runs there.

The process collects the tests once and then tries many mistakes, because collecting takes longer than most tests.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection

import pytest

from tests.mutations.catalogue.all import MUTANTS, PAIRS
from tests.mutations.functions import ROOT
from tests.mutations.mutant import Mutant, Pair, mutated

Trial = Callable[[Mutant | Pair], str]
"""Return what is wrong with how its own test takes a mistake: an empty string if the test fails as it should."""

_OPTIONS = (
    f"--rootdir={ROOT}",
    "--quiet",
    "--no-summary",
    "--tb=short",
    "--no-cov",
    "--timeout=30",
    "-p",
    "no:cacheprovider",
)
_UNKNOWN_NAME = re.compile(r"NameError|UnboundLocalError|AttributeError: (?!'NoneType')")
"""A mistake that uses a name which the code no longer has fails any test, and so shows nothing."""


@contextmanager
def trials() -> Iterator[Trial]:
    """Start the process, and end it afterwards."""
    ours, theirs = get_context("spawn").Pipe()
    process = get_context("spawn").Process(target=_serve, args=(theirs,))
    process.start()
    theirs.close()

    def complaint_on(case: Mutant | Pair) -> str:
        ours.send(case)
        return ours.recv()

    try:
        yield complaint_on
    finally:
        ours.close()
        process.join()


def _serve(cases: Connection) -> None:
    files = {str(ROOT / case.test.partition("::")[0]) for case in (*MUTANTS, *PAIRS)}
    pytest.main([*_OPTIONS, *sorted(files)], plugins=[_Server(cases)])


class _Server:
    """A plugin that runs the tests which it is asked for, in place of all that were collected."""

    def __init__(self, cases: Connection) -> None:
        self._cases = cases
        self._failure = ""

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        while True:
            try:
                case = self._cases.recv()
            except EOFError:
                return True
            self._cases.send(_complaint_on(case, partial(self._failure_of, session)))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and not self._failure:
            self._failure = report.longreprtext

    def _failure_of(self, session: pytest.Session, test: str, *mutants: Mutant) -> str:
        """Run a test with the mistakes made, and return how it failed."""
        self._failure = ""
        with mutated(*mutants):
            for item in session.items:
                if test in (item.nodeid, item.nodeid.partition("[")[0]) and not self._failure:
                    # Without a next item all fixtures are torn down, so that none outlives the mistake.
                    item.config.hook.pytest_runtest_protocol(item=item, nextitem=None)
        return self._failure


def _complaint_on(case: Mutant | Pair, failure_of: Callable[..., str]) -> str:
    """A pair has to be found only if both mistakes were made."""
    if isinstance(case, Mutant):
        failure = failure_of(case.test, case)
        if not failure:
            return f"{case.test} overlooks it, or CI runs no such test"
        if _UNKNOWN_NAME.search(failure):
            return f"it uses a name that the code does not have: {failure}"
        return "" if case.told in failure else f"{case.test} does not say {case.told!r}: {failure}"
    for alone in (case.first, case.second):
        if failure_of(case.test, alone):
            return f"{alone.name} is found alone"
    return "" if failure_of(case.test, case.first, case.second) else f"{case.test} overlooks both"
