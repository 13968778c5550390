"""Applies a mutant in a separate process, and runs the test that it names there.

The process collects the tests once and then tries many mutants, because collection takes longer than most tests.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection

import pytest

from tests.verification.mutations.catalogue.all import MUTANTS, PAIRS
from tests.verification.mutations.functions import ROOT
from tests.verification.mutations.ledger import read
from tests.verification.mutations.mutant import Mutant, Pair, mutated

Trial = Callable[[Mutant | Pair], str]
"""Returns an empty string if the mutant's test fails as expected, and otherwise describes the problem."""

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
"""A mutant that uses a name that no longer exists fails any test, and so proves nothing."""


@contextmanager
def trials(cases: Iterable[Mutant | Pair] = (*MUTANTS, *PAIRS)) -> Iterator[Trial]:
    """Start a process that can try these cases, and stop it afterwards."""
    files = {str(ROOT / case.test.partition("::")[0]) for case in cases}
    ours, theirs = get_context("spawn").Pipe()
    process = get_context("spawn").Process(target=_serve, args=(theirs, files))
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


def _serve(cases: Connection, files: set[str]) -> None:
    pytest.main([*_OPTIONS, *sorted(files)], plugins=[_Server(cases)])


class _Server:
    """A pytest plugin that runs tests on request, instead of all collected tests."""

    def __init__(self, cases: Connection) -> None:
        self._cases = cases
        self._ledger = read()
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
        """Run a test with the mutants applied, and return its failure."""
        self._failure = ""
        items = [item for item in session.items if test in (item.nodeid, item.nodeid.partition("[")[0])]
        # If the test has a case for each seed, the ledger's seeds go first.
        known = {f"{test}[{seed[0]}]" for seed in self._ledger.get(mutants[0].name, {}).values() if seed}
        with mutated(*mutants):
            for item in sorted(items, key=lambda item: item.nodeid not in known):
                if not self._failure:
                    # Without a next item all fixtures are torn down, so that none outlives the mutant.
                    item.config.hook.pytest_runtest_protocol(item=item, nextitem=None)
        return self._failure


def _complaint_on(case: Mutant | Pair, failure_of: Callable[..., str]) -> str:
    """Check a mutant or a pair. A pair must be caught only if both of its mutants are applied."""
    if isinstance(case, Mutant):
        failure = failure_of(case.test, case)
        if not failure:
            return f"{case.test} overlooks it, or CI runs no such test"
        if _UNKNOWN_NAME.search(failure):
            return f"it uses a name that the code does not have: {failure}"
        return "" if case.failure_text in failure else f"{case.test} does not say {case.failure_text!r}: {failure}"
    for alone in (case.first, case.second):
        if failure_of(case.test, alone):
            return f"{alone.name} is found alone"
    return "" if failure_of(case.test, case.first, case.second) else f"{case.test} overlooks both"
