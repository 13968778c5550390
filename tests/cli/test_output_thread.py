"""A slow log reader blocks nothing: output that does not fit the queue is dropped and counted."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from redpaxos.cli.demo.redis_server import start_child
from redpaxos.cli.output_thread import BackgroundFile
from tests.helpers.command_line import DEADLINE_SECONDS, Output, Redpaxos
from tests.helpers.servers import RedisServer


@pytest.fixture
def full_pipe() -> Iterator[tuple[int, int]]:
    """Return both ends of a full pipe."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    for size in (4096, 1):
        try:
            while True:
                os.write(writing, b"." * size)
        except BlockingIOError:
            pass
    os.set_blocking(writing, True)
    yield reading, writing
    os.close(writing)


def test_lines_that_nobody_reads_are_dropped_and_counted(full_pipe: tuple[int, int]) -> None:
    reading, writing = full_pipe
    file = BackgroundFile(writing)
    for number in range(12_000):
        file.write(b"%d\n" % number)
    read = b""
    while b"\n9999\n" not in read:
        read += os.read(reading, 1 << 16)
    file.write(b"the last\n")
    while not read.endswith(b"the last\n"):
        read += os.read(reading, 1 << 16)
    os.close(reading)
    *lines, _ = read.decode().lstrip(".").splitlines()
    assert len(lines) < 10_010
    # The background thread frees one queue slot when it takes the first line, so there may be two notices.
    expected = 0
    for line in lines:
        dropped = re.fullmatch(r"redpaxos: nobody read this output, and (\d+) lines were dropped here", line)
        assert dropped or line == str(expected)
        expected += int(dropped[1]) if dropped else 1
    assert expected == 12_000


def test_a_file_whose_reader_has_exited_still_accepts_lines(full_pipe: tuple[int, int]) -> None:
    reading, writing = full_pipe
    os.close(reading)
    file = BackgroundFile(writing)
    assert [file.write(line) for line in (b"one\n", b"three\n")] == [4, 6]
    file.finish()


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_node_whose_log_nobody_reads_starts_and_stops(
    redis_server: RedisServer, tmp_path: Path, full_pipe: tuple[int, int]
) -> None:
    command = [
        sys.executable,
        "-m",
        "redpaxos",
        "node",
        "run",
        "n1",
        "--cluster",
        "unread",
        "--redis",
        redis_server.unix_url,
    ]
    process = start_child(
        [*command, "--members", "n1", "--data-dir", str(tmp_path)], subprocess.PIPE, errors=full_pipe[1]
    )
    assert process.stdout is not None
    output = Output(process.stdout)
    output.await_text("up")
    process.terminate()
    assert process.wait(DEADLINE_SECONDS) == 0
    output.await_end()
    os.close(full_pipe[0])


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.slow
def test_a_lock_whose_messages_nobody_reads_is_acquired(
    cluster: Redpaxos, redis_server: RedisServer, full_pipe: tuple[int, int]
) -> None:
    here = {**os.environ, "REDPAXOS_CLUSTER": "cli", "REDPAXOS_REDIS": redis_server.unix_url}
    command = [sys.executable, "-m", "redpaxos", "lock", "run", "unread", "--wait", "0.1", "--"]
    with subprocess.Popen([*command, "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=here) as holder:
        assert holder.stdin is not None
        assert holder.stdout is not None
        holder.stdin.write(b"held\n")
        holder.stdin.flush()
        assert holder.stdout.readline() == b"held\n"
        # It has to print the lock's holder.
        process = start_child([*command, "true"], subprocess.DEVNULL, errors=full_pipe[1], environment=here)
        assert process.wait(DEADLINE_SECONDS) == 4
        holder.stdin.close()
    os.close(full_pipe[0])
