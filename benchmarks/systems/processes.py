"""Child processes that always die with the harness, and their CPU time."""

import contextlib
import os
import selectors
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

import msgspec

from benchmarks.measuring import Job, Sample
from redpaxos.cli.demo.redis_server import die_with, end_child
from tests.helpers.servers import free_port

_BENCHMARKS = Path(__file__).parents[1]
IN_CHECKOUT = ("env", f"--chdir={_BENCHMARKS.parent}")
"""The command prefix that runs this checkout's code. `python -m` searches its working directory first."""
_READY_SECONDS = 20.0
_RETRY_SECONDS = 0.02
_TIMEOUT_SECONDS = 60.0
_STOP_SECONDS = 3.0


class ProcessError(Exception):
    """A process failed to start, did not respond, or exited."""


class Checkout(NamedTuple):
    """A copy of the project, and the Python that runs it."""

    name: str
    root: Path
    python: str


THIS_CHECKOUT = Checkout("this checkout", _BENCHMARKS.parent, sys.executable)


class Child:
    """A child process whose stderr goes to a log file. With `talks`, its stdin and stdout are pipes."""

    def __init__(
        self,
        command: Sequence[str],
        log: Path,
        *,
        talks: bool = False,
        environment: Mapping[str, str] | None = None,
        user: str | None = None,
    ) -> None:
        self._command = command
        self._log = log
        with log.open("ab") as errors:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE if talks else subprocess.DEVNULL,
                stdout=subprocess.PIPE if talks else errors,
                stderr=errors,
                env=dict(environment) if environment is not None else None,
                user=user,
                start_new_session=True,
                preexec_fn=die_with(os.getpid()),  # noqa: PLW1509 - two system calls, which take no lock.
            )

    @property
    def pid(self) -> int:
        """The process id."""
        return self.process.pid

    def fail(self, what: str) -> ProcessError:
        """Return an error that includes the last line of the process's log."""
        words = self._log.read_text(errors="replace").strip().splitlines()
        return ProcessError(f"{' '.join(self._command)}: {what}: {words[-1] if words else 'it wrote nothing'}")

    def check(self) -> None:
        """Raise ProcessError if the process has exited."""
        if self.process.poll() is not None:
            raise self.fail(f"ended with status {self.process.returncode}")

    def close(self) -> None:
        """Stop the process, and wait for it to exit."""
        end_child(self.process, _STOP_SECONDS)
        for stream in (self.process.stdin, self.process.stdout):
            if stream is not None:
                with contextlib.suppress(BrokenPipeError):
                    stream.close()


class LoadProcess:
    """A load generator that is controlled by lines on a pipe. The constructor waits until it is ready."""

    def __init__(self, command: Sequence[str], log: Path) -> None:
        self._child = Child(command, log, talks=True)
        self._rest = b""
        self._selector = selectors.DefaultSelector()
        self._output = self._child.process.stdout
        assert self._output is not None
        self._selector.register(self._output, selectors.EVENT_READ)
        try:
            self._read_line(_READY_SECONDS)
        except ProcessError:
            self.close()
            raise

    @property
    def pid(self) -> int:
        """The process id."""
        return self._child.pid

    def begin(self, job: Job) -> None:
        """Start a job."""
        assert self._child.process.stdin is not None
        self._child.process.stdin.write(msgspec.json.encode(job) + b"\n")
        self._child.process.stdin.flush()

    def finish(self, timeout_seconds: float) -> Sample:
        """Wait for the job to finish, and return its measurements."""
        return msgspec.json.decode(self._read_line(timeout_seconds), type=Sample, strict=False)

    def close(self) -> None:
        """Stop the process."""
        self._selector.close()
        self._child.close()

    def _read_line(self, timeout_seconds: float) -> bytes:
        deadline = time.monotonic() + timeout_seconds
        assert self._output is not None
        while b"\n" not in self._rest:
            if not self._selector.select(max(0.0, deadline - time.monotonic())):
                raise self._child.fail(f"no answer within {timeout_seconds:.0f} s")
            chunk = os.read(self._output.fileno(), 1 << 20)
            if not chunk:
                raise self._child.fail("it ended")
            self._rest += chunk
        line, _, self._rest = self._rest.partition(b"\n")
        return line


def python_load(log: Path, *arguments: str, checkout: Checkout = THIS_CHECKOUT) -> LoadProcess:
    """Start one of this package's load generators, with the redpaxos of a checkout."""
    # The working directory supplies only this package, and hides the checkout's own version of it.
    directory = Path(mkdtemp(dir=log.parent))
    (directory / _BENCHMARKS.name).symlink_to(_BENCHMARKS)
    prefix = ["env", f"--chdir={directory}", f"PYTHONPATH={checkout.root}"]
    return LoadProcess([*prefix, checkout.python, "-m", "benchmarks.load", *arguments], log)


def retry[T](attempt: Callable[[], T | None], what: str) -> T:
    """Retry a function until it returns a truthy result. It may fail while a server is starting."""
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    failure = None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except OSError as error:
            failure = error
        time.sleep(_RETRY_SECONDS)
    raise ProcessError(f"not within {_TIMEOUT_SECONDS:.0f} s: {what}") from failure


def free_ports(count: int) -> list[int]:
    """Return `count` unused loopback ports. Call this right before using them."""
    found: set[int] = set()
    while len(found) < count:
        found.add(free_port())
    return list(found)


def cpu_seconds_of(process: int) -> float:
    """Return the user and system time of a running process over all threads. /proc only has 10 ms resolution."""
    # The Linux id of the process's CPU clock, as computed by clock_getcpuclockid(3).
    return time.clock_gettime(~process << 3 | 2)
