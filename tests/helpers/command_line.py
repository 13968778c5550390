"""Run `redpaxos` commands and nodes, and read their output."""

import json
import os
import re
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import IO, Any

from click.testing import Result

from redpaxos.cli.demo.redis_server import start_child
from tests.helpers.forks import Fork

CLUSTER = "cli"
MEMBERS = ("n1", "n2", "n3")
DEADLINE_SECONDS = 20.0
Redpaxos = Callable[..., Result]


class Output:
    """Reads one of a process's output streams as data arrives."""

    def __init__(self, pipe: IO[bytes]) -> None:
        self._pipe = pipe
        self._written = bytearray()
        self._has_ended = False
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._read)
        self._thread.start()

    def read_text(self) -> str:
        """Return everything that the process has written so far."""
        with self._changed:
            return self._written.decode()

    def await_text(self, text: str) -> None:
        """Wait until the process has written this text. Fail if it exits first, or on a timeout."""
        with self._changed:
            self._changed.wait_for(lambda: self._has_ended or text in self.read_text(), DEADLINE_SECONDS)
            assert text in self.read_text(), f"{text!r} was not written: {self.read_text()}"

    def await_end(self) -> None:
        """Wait until every process has closed this output."""
        self._thread.join(DEADLINE_SECONDS)
        self._pipe.close()

    def _read(self) -> None:
        while part := os.read(self._pipe.fileno(), 65536):
            self._add(part)
        self._add(b"")

    def _add(self, part: bytes) -> None:
        with self._changed:
            self._written += part
            self._has_ended = not part
            self._changed.notify_all()


class NodeProcess:
    """`redpaxos node run` as a process, and its output."""

    def __init__(self, directory: Path, url: str, name: str, *options: str, cluster: str, is_fork: bool) -> None:
        command = ["node", "run", name, "--cluster", cluster, "--redis", url]
        if "--members" not in options:
            command += ["--members", ",".join(MEMBERS)]
        if "--data-dir" not in options:
            command += ["--data-dir", str(directory / name)]
        command += options
        start = (
            partial(Fork, command) if is_fork else partial(start_child, [sys.executable, "-m", "redpaxos", *command])
        )
        (out, to_out), (log, to_log) = os.pipe(), os.pipe()
        self.process = start(to_out, errors=to_log)
        os.close(to_out)
        os.close(to_log)
        self.out, self.log = Output(os.fdopen(out, "rb")), Output(os.fdopen(log, "rb"))

    def await_ready(self) -> None:
        """Wait until the node reports that it is up."""
        self.out.await_text("up")

    def await_end(self) -> int:
        """Wait until the process ends, and return its exit code."""
        code = self.process.wait(DEADLINE_SECONDS)
        self.out.await_end()
        self.log.await_end()
        return code

    def end(self, how: signal.Signals) -> int:
        """Send this signal, and return the exit code."""
        self.process.send_signal(how)
        return self.await_end()

    @property
    def last_line(self) -> str:
        """Return the last line on standard error."""
        return self.log.read_text().strip().splitlines()[-1]


class Command(NodeProcess):
    """Any command as a process. Its standard output is read only if `is_read`."""

    def __init__(self, words, held, *, is_fork=True, is_read=True):
        # With -P, the current directory is not on the path, as with the installed program.
        program = [sys.executable, "-P", "-m", "redpaxos", *words]
        start = partial(Fork, words) if is_fork else partial(start_child, program)
        (out, to_out), (log, to_log) = os.pipe(), os.pipe()
        self.process = start(to_out, errors=to_log)
        os.close(to_out)
        os.close(to_log)
        self.pipe = os.fdopen(out, "rb")
        self.log = Output(os.fdopen(log, "rb"))
        self.out = Output(self.pipe) if is_read else self.log
        held.callback(self.pipe.close)
        held.callback(self.end, signal.SIGKILL)

    def address(self):
        self.log.await_text("serves http://")
        return re.search(r"serves http://([^/]+)/", self.log.read_text())[1]

    def get(self, path):
        with closing(HTTPConnection(self.address(), timeout=DEADLINE_SECONDS)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def probes(self):
        """Return the statuses of /live and /ready."""
        return self.get("/live")[0], self.get("/ready")[0]


StartNode = Callable[..., NodeProcess]


def lines_of(result: Result) -> list[dict[str, Any]]:
    """Return the JSON objects that a command printed, one per line.

    Long numbers are truncated, since Python refuses to convert them.
    """
    return [json.loads(line, parse_int=lambda digits: int(digits[:4000])) for line in result.stdout.splitlines()]


def said(result: Result) -> str:
    """Return the only line that a command wrote to standard error."""
    lines = result.stderr.splitlines()
    assert len(lines) == 1, result.stderr
    assert lines[0].startswith("redpaxos: ")
    return lines[0]
