"""Collect the exceptions of a test's actors, for the fixtures.

Each such test gets a plugin of its own, so that other tests run with no hook of redpaxos.
"""

import traceback
from contextlib import ExitStack

import pytest

from redpaxos.actors.cleanup import was_given_up
from redpaxos.support.actor_failures import Failure, observing

_SHOWN_COUNT = 10


class ActorErrors(ExitStack):
    """The exceptions of one test, until its last fixture has ended."""

    def __init__(self) -> None:
        super().__init__()
        # Whether the test has the fixture `redpaxos_actor_errors`. Otherwise only failed assertions count. Of other
        # exceptions only the texts are kept, because an exception keeps the test's objects alive.
        self.is_strict = False
        self.has_test_failed = False
        self.errors: list[BaseException] = []
        self._seen: dict[int, BaseException] = {}
        self._texts: dict[tuple[str, str], str] = {}
        self.enter_context(observing(self._add))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
        """Fail a test that has errors left, and show the exceptions in the report of any failed test."""
        if call.when == "teardown":
            self.close()
        if call.when != "setup" and self.errors:
            raised = pytest.CallInfo.from_call(self._raise_first, call.when)
            call.excinfo = call.excinfo or raised.excinfo
        if call.excinfo is not None:
            item.add_report_section(call.when, "exceptions of actors", self._take_tracebacks())

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note a failure of the test's setup or call."""
        self.has_test_failed |= report.failed

    def pytest_keyboard_interrupt(self) -> None:
        """Note that the test cannot pass any more."""
        self.has_test_failed = True

    def _raise_first(self) -> None:
        """Raise the first exception that the test has left in `errors`, and forget the others."""
        if self.errors:
            first = self.errors[0]
            self.errors.clear()
            raise first

    def _take_tracebacks(self) -> str:
        """Return the tracebacks of the first few different exceptions since the last call."""
        texts = list(self._texts.values())
        self._texts = {}
        return "\n".join(texts)

    def _add(self, failure: Failure) -> None:
        if was_given_up(failure.actor):  # It belongs to a test that has failed.
            return
        error = failure.error
        if len(self._texts) < _SHOWN_COUNT:
            key = str(failure.actor), "".join(traceback.format_exception_only(error))
            self._texts.setdefault(key, "".join([f"{failure.actor}\n", *traceback.format_exception(error)]))
        fails_test = self.is_strict or isinstance(error, AssertionError | pytest.fail.Exception)
        if fails_test and id(error) not in self._seen:  # An exception may pass through several actors.
            self._seen[id(error)] = error
            self.errors.append(error)


def observe_actors(request: pytest.FixtureRequest) -> ActorErrors:
    """Return the collector of the running test, and start it if necessary."""
    plugins = request.config.pluginmanager
    observed: ActorErrors | None = plugins.get_plugin(__name__)
    if observed is None:
        observed = ActorErrors()
        plugins.register(observed, __name__)
        observed.callback(plugins.unregister, observed)
    observed.is_strict = "redpaxos_actor_errors" in (request.fixturename, *request.fixturenames)
    return observed
