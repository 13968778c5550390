"""Shared fixtures, and the skipping of tests whose requirements the machine lacks."""

import gc
import logging
import os
import resource
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from itertools import chain

import pytest

from redpaxos.client import shared
from redpaxos.node.mounts import LASTING_MARK
from redpaxos.rpc import thread
from redpaxos.rpc.futures import wait_for
from tests.helpers import hypothesis_profiles  # noqa: F401 - the import selects the profile.
from tests.helpers.deferred import is_deferred
from tests.helpers.needs import is_there
from tests.helpers.releases import COMMIT_OF_14, Release
from tests.helpers.servers import UNMARKED, RedisServer
from tests.helpers.stores import shrink_journals
from tests.helpers.threads import ThreadWatch, watching_threads

# Without bytecode, each of the many processes that tests start would compile redpaxos again.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
# By default, garbage collection would take a tenth of the tests' time.
gc.set_threshold(50_000)
shrink_journals()
if sys.platform == "darwin":
    # The default directory is too long for the path of a Unix socket, and the default limit is 256 open files.
    os.environ["TMPDIR"] = tempfile.tempdir = os.path.realpath("/tmp")
    _soft, _hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(_soft, 1024), _hard))

_CLOSE_SECONDS = 60.0
# One worker runs a whole file. If they started late, these would leave the other workers idle.
_LONG_FILES = (
    "tests/verification/mutations/test_killed_by_their_own.py",
    "tests/verification/mutations/test_engines.py",
    "tests/locks/ownership/test_table.py",
    "tests/task_queue/test_workers.py",
    "tests/node/test_full_disks.py",
    "tests/storage/test_crashes.py",
    "tests/benchmarks/test_commands.py",
    "tests/cluster/test_deploys.py",
    "tests/testing/test_leftovers.py",
    "tests/verification/workers/test_simulation.py",
    "tests/project/manual/test_blocks.py",
    "tests/project/manual/test_production.py",
)
# These tests depend most on the server, so CI runs them on both Redis and Valkey.
_ON_BOTH_SERVERS = (
    "tests/transport/",
    "tests/gateway/",
    "tests/cluster/test_actor_processes.py",
    "tests/cluster/test_fast_path.py",
    "tests/cluster/test_main_job.py",
    "tests/cluster/test_managed_redis.py",
    "tests/cluster/test_processes.py",
    "tests/cluster/test_redis_fails.py",
    "tests/cluster/test_several_servers.py",
    "tests/cli/test_doctor.py",
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--no-skips",
        action="store_true",
        help="let a skipped test fail, on a machine that should have all that tests need",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "needs(*names): is skipped where one of these programs or abilities is missing; see tests/helpers/needs.py",
    )
    config.addinivalue_line("markers", "equipped: needs more than Linux; derived from `needs`")
    config.addinivalue_line("markers", "both_servers: CI runs it on Redis and on Valkey; derived from its path")
    # A shell lets its background jobs ignore Ctrl-C, and so would every process that a test starts.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_itemcollected(item: pytest.Item) -> None:
    if any(need != "Linux" for marker in item.iter_markers("needs") for need in marker.args):
        item.add_marker("equipped")
    if item.get_closest_marker("server") and item.nodeid.startswith(_ON_BOTH_SERVERS):
        item.add_marker("both_servers")
    if is_deferred(item.nodeid):
        item.add_marker("prove")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """In CI, list the files that took longest."""
    if not os.environ.get("CI"):
        return
    seconds = Counter()
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if isinstance(report, pytest.TestReport):
            seconds[report.nodeid.partition("::")[0]] += report.duration
    terminalreporter.write_sep("-", "slowest files")
    for file, total in seconds.most_common(10):
        terminalreporter.write_line(f"{total:6.0f} s  {file}")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Start the long files first in a parallel run, and set a timeout for each test."""
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: not item.nodeid.startswith(_LONG_FILES))
    # In pyproject.toml, the timeout would break the README's test, which lacks the plugin.
    if config.pluginmanager.hasplugin("timeout") and config.getoption("timeout") is None:
        for item in items:
            if item.get_closest_marker("timeout") is None:
                # A busy machine may take ten times as long as a quiet one.
                item.add_marker(pytest.mark.timeout(300))


def pytest_collection_finish() -> None:
    """Exclude the modules and the thousands of collected tests from later garbage collections."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    missing = [need for marker in item.iter_markers("needs") for need in marker.args if not is_there(need)]
    if missing:
        pytest.skip(f"this machine lacks {', '.join(missing)}")
    # CI does not run what is marked `prove`.
    RedisServer.may_start = any(item.get_closest_marker(name) for name in ("server", "prove"))
    assert RedisServer.may_start or "redis_server" not in item.fixturenames, UNMARKED


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.skipped and not hasattr(report, "wasxfail") and item.config.getoption("--no-skips"):
        report.outcome, report.longrepr = "failed", report.longrepr[2]
    return report


@pytest.fixture(autouse=True, scope="session")
def _temporary_directories_last(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Let a store in `tmp_path` count as a copy of the log, even on a tmpfs or in a container's own layer."""
    (tmp_path_factory.getbasetemp() / LASTING_MARK).touch()


@pytest.fixture(autouse=True)
def _signals_as_before() -> Iterator[None]:
    """Restore the signal handlers that an in-process command changed.

    Otherwise the child processes of later tests would inherit an ignored signal.
    """
    numbers = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2)
    before = {number: signal.getsignal(number) for number in numbers}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.fixture(autouse=True)
def _interpreter_as_before() -> Iterator[None]:
    """Restore the settings of the interpreter and the loggers that an in-process command changed."""
    thresholds, switch_seconds = gc.get_threshold(), sys.getswitchinterval()
    loggers = map(logging.getLogger, ("redpaxos", "redpaxos.transport", "pykka"))
    before = [(logger, logger.level, logger.handlers[:], logger.filters[:]) for logger in loggers]
    disabled_level = logging.root.manager.disable
    yield
    if logging.root.manager.disable != disabled_level:
        logging.disable(disabled_level)
    gc.set_threshold(*thresholds)
    if sys.getswitchinterval() != switch_seconds:  # Setting it rounds it down.
        sys.setswitchinterval(switch_seconds)
    for logger, level, handlers, filters in before:
        if logger.level != level:  # Setting it visits every logger of the process.
            logger.setLevel(level)
        logger.handlers, logger.filters = handlers, filters


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """Collect the garbage of earlier tests first, because a task or a producer may log when it is freed."""
    gc.collect()
    return caplog


@pytest.fixture
def watch_threads() -> Iterator[Callable[[], ThreadWatch]]:
    """A function that begins to record new threads, until the test ends; see tests/helpers/threads.py."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(watching_threads())


@pytest.fixture(autouse=True, scope="module")
def _no_client_is_left() -> Iterator[None]:
    """Close the clients that a file of tests has left open, such as those that a process shares.

    They would keep reconnecting to servers that are gone. A later test would find them in its log, among its threads
    and in what it patches.
    """
    yield
    shared._table.clear()  # noqa: SLF001 - a program keeps these until it ends.
    for left in thread._open.copy():  # noqa: SLF001
        # If a failed test has blocked this client's thread, neither the next file nor the exit may wait for it again.
        thread._open.discard(left)  # noqa: SLF001
        if not left.is_forked:
            left.close_soon()
            assert wait_for(left._ended, _CLOSE_SECONDS), "a test has blocked the thread of a client"  # noqa: SLF001
            left.close()


@pytest.fixture(scope="session")
def redis_server() -> Iterator[RedisServer]:
    """A real server that all tests share; a test that kills or freezes one starts a RedisServer of its own."""
    with RedisServer() as server:
        yield server


@pytest.fixture(scope="session")
def previous_release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    """The previous release, to run as nodes and clients; see tests/helpers/releases.py."""
    return Release(tmp_path_factory.mktemp("previous-release"))


@pytest.fixture(scope="session")
def release_14(tmp_path_factory: pytest.TempPathFactory) -> Release:
    """Version 0.14.0, for the tests of data that later versions no longer write."""
    return Release(tmp_path_factory.mktemp("release-14"), COMMIT_OF_14)
