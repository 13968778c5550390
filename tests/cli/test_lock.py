"""`redpaxos lock`, run against three nodes and a real server: the command runs only while the lock is held."""

import fcntl
import os
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from redpaxos.cli.child_process import Supervised
from redpaxos.cli.commands.lock import run_held
from redpaxos.errors import LockLostError
from redpaxos.locks import Lock
from tests.helpers.cluster import eventually
from tests.helpers.command_line import CLUSTER, Redpaxos, StartNode, lines_of, said
from tests.helpers.forks import Fork
from tests.helpers.servers import RedisServer, freeze

pytestmark = [pytest.mark.slow, pytest.mark.server]


def test_a_command_runs_with_its_token_and_its_exit_code_is_passed_on(cluster: Redpaxos, tmp_path: Path) -> None:
    tokens = []
    for code in (0, 7):
        file = tmp_path / f"{code}"
        result = cluster("lock", "run", "job", "--", "sh", "-c", f"echo $REDPAXOS_LOCK_TOKEN > {file}; exit {code}")
        assert (result.exit_code, result.stderr) == (code, "")
        tokens.append(int(file.read_text()))
    assert 0 < tokens[0] < tokens[1]
    assert cluster("lock", "run", "job", "--", "sh", "-c", "kill -9 $$").exit_code == 137


@pytest.mark.parametrize(
    "arguments",
    [
        ("job", "--ttl", "5", "--wait=1", "sh", "-c", "exit 9"),
        ("--ttl", "5", "job", "--", "sh", "-c", "exit 9"),
        ("--", "job", "sh", "-c", "exit 9"),
        ("job", "sh", "-c", "exit $(($# + 6))", "sh", "--ttl", "--wait", "--"),
    ],
)
def test_options_after_the_command_belong_to_the_command(cluster: Redpaxos, arguments: tuple[str, ...]) -> None:
    assert cluster("lock", "run", *arguments).exit_code == 9


def test_waiting_processes_are_listed_and_can_give_up(cluster: Redpaxos, redis_server: RedisServer) -> None:
    with supervisor(redis_server, "busy", "--holder", "a") as holds:
        eventually(lambda: "busy  held by a, token" in cluster("lock", "ls").stdout)
        with supervisor(redis_server, "busy", "--wait", "0.1", errors=subprocess.PIPE) as gives_up:
            waited = b"redpaxos: waiting for lock busy, held by a\nredpaxos: lock busy was not free within 0.1 s\n"
            assert gives_up.communicate(timeout=20)[1] == waited
            assert gives_up.returncode == 4
        no_wait = cluster("lock", "run", "busy", "--wait", "0", "--", "true")
        assert (no_wait.exit_code, no_wait.stderr) == (4, "redpaxos: lock busy is not free\n")
        with supervisor(redis_server, "busy", "--holder", "b", command=("true",)) as waits:
            eventually(lambda: "busy  b waits\n" in cluster("lock", "ls", "bu").stdout)
            held, waiting = lines_of(cluster("lock", "ls", "busy", "-o", "json"))
            assert (held["holds"], held["holder"], waiting["holds"], waiting["holder"]) == (True, "a", False, "b")
            assert held["token"] < waiting["token"]
            holds.terminate()
            assert holds.wait(20) == 143, "SIGTERM ends the command and releases the lock"
            assert waits.wait(20) == 0
    assert "busy" not in cluster("lock", "ls").stdout


@pytest.mark.needs("Linux")
def test_the_command_dies_with_the_process_that_holds_its_lock(
    cluster: Redpaxos, redis_server: RedisServer, tmp_path: Path
) -> None:
    file = tmp_path / "pid"
    with supervisor(
        redis_server, "tied", "--ttl", "1", command=("sh", "-c", f"echo $$ > {file}; exec sleep 60")
    ) as process:
        eventually(lambda: "tied" in cluster("lock", "ls").stdout and file.exists() and file.read_text().endswith("\n"))
        process.kill()
        process.wait()
        eventually(lambda: "tied" not in cluster("lock", "ls").stdout)
        command = Path("/proc", file.read_text().strip(), "cmdline")
        assert not command.exists() or not command.read_bytes(), "it is dead, perhaps a zombie"


def test_a_waiting_process_that_is_terminated_leaves_the_queue(cluster: Redpaxos, redis_server: RedisServer) -> None:
    with supervisor(redis_server, "queue", "--holder", "a") as holds:
        eventually(lambda: "queue  held by a" in cluster("lock", "ls").stdout)
        with supervisor(redis_server, "queue", "--holder", "b", "--ttl", "60") as waits:
            eventually(lambda: "queue  b waits" in cluster("lock", "ls").stdout)
            waits.terminate()
            assert waits.wait(20) == 143
        eventually(lambda: "b waits" not in cluster("lock", "ls").stdout)
        holds.terminate()


def test_a_command_is_stopped_when_its_lock_is_lost(cluster: Redpaxos, redis_server: RedisServer) -> None:
    with supervisor(redis_server, "lost", "--ttl", "1") as process:
        eventually(lambda: "lost" in cluster("lock", "ls").stdout)
        assert cluster("kv", "del", "lock/lost/", "--prefix").exit_code == 0
        assert process.wait(20) == 5


def test_a_command_that_ended_while_the_lock_was_held_succeeds_even_if_the_release_fails(
    cluster: Redpaxos, redis_server: RedisServer, tmp_path: Path
) -> None:
    begun, may_end = tmp_path / "begun", tmp_path / "may end"
    command = ("sh", "-c", f"echo up > '{begun}'; until [ -e '{may_end}' ]; do sleep 0.05; done")
    with supervisor(redis_server, "in-time", "--timeout", "0.5", command=command) as process:
        eventually(begun.exists)
        with silenced(redis_server):
            may_end.touch()
            assert process.wait(20) == 0


def test_a_command_that_outlived_its_lock_does_not_count_as_done(
    cluster: Redpaxos, redis_server: RedisServer, tmp_path: Path
) -> None:
    """The process is paused longer than the lock lasts, and Redis is unreachable when it continues."""
    begun, ended = tmp_path / "begun", tmp_path / "ended"
    command = ("sh", "-c", f"echo up > {begun}; sleep 1.5; echo up > {ended}")
    with supervisor(redis_server, "late", "--ttl", "1", "--timeout", "0.5", command=command) as process:
        eventually(begun.exists)
        freeze(process.pid)
        eventually(ended.exists)
        with silenced(redis_server):
            process.send_signal(signal.SIGCONT)
            assert process.wait(20) == 5


@pytest.mark.parametrize("is_held", [True, False])
def test_a_command_that_exited_as_its_lock_was_lost_has_an_unknown_outcome(is_held: bool) -> None:
    answers, codes = iter((True, is_held)), iter((None, 0))
    held = SimpleNamespace(name="job", token=7, holds=lambda timeout: next(answers))
    command = SimpleNamespace(
        start=lambda **environment: None, wait=lambda seconds: next(codes), end=lambda seconds: None
    )
    assert run_held(cast(Lock, held), 10.0, cast(Supervised, command)) == (0, is_held)


def test_a_command_whose_lock_is_lost_is_killed_immediately() -> None:
    answers, patiences = iter((True, False)), list[float]()
    held = SimpleNamespace(name="job", token=7, holds=lambda timeout: next(answers))
    command = SimpleNamespace(start=lambda **environment: None, wait=lambda seconds: None, end=patiences.append)
    with pytest.raises(LockLostError):
        run_held(cast(Lock, held), 10.0, cast(Supervised, command))
    assert patiences[0] == 0.0


def test_lock_run_also_waits_for_the_cluster_until_its_deadline(
    redpaxos: Redpaxos, redis_server: RedisServer, start_node: StartNode
) -> None:
    where = ("--cluster", "late", "--timeout", "0.2")
    with supervisor(redis_server, "job", *where, command=("true",), errors=subprocess.PIPE) as waits:
        assert waits.stderr is not None
        assert waits.stderr.readline().endswith(b"; trying again\n")
        start_node("n1", "--members", "n1", cluster="late")
        assert waits.wait(20) == 0
    nowhere = redpaxos(
        "lock", "run", "job", "--cluster", "late", "--redis", "redis://127.0.0.1:1", "--wait", "0.1", "--", "true"
    )
    assert (nowhere.exit_code, "trying again" in nowhere.stderr) == (4, False)


# Records each signal that it receives, and exits on SIGTERM.
LOGS_SIGNALS = (
    """trap 'echo int >> {0}' INT; trap 'echo usr1 >> {0}' USR1; trap 'exit 3' TERM; """
    """echo up >> {0}; while :; do sleep 0.05; done"""
)


def test_signals_are_forwarded_to_the_command(cluster: Redpaxos, redis_server: RedisServer, tmp_path: Path) -> None:
    file = tmp_path / "signals"
    with supervisor(redis_server, "signals", command=("sh", "-c", LOGS_SIGNALS.format(file))) as process:
        for number, received in ((0, "up\n"), (signal.SIGUSR1, "up\nusr1\n"), (signal.SIGINT, "up\nusr1\nint\n")):
            process.send_signal(number)
            eventually(lambda received=received: file.exists() and file.read_text() == received)  # type: ignore[misc]
        process.terminate()
        assert process.wait(20) == 3


def test_the_command_gets_ctrl_c_only_once(cluster: Redpaxos, redis_server: RedisServer, tmp_path: Path) -> None:
    file = tmp_path / "signals"
    keys, terminal = os.openpty()
    with supervisor(
        redis_server, "typed", command=("sh", "-c", LOGS_SIGNALS.format(file)), terminal=terminal
    ) as process:
        eventually(lambda: file.exists() and file.read_text() == "up\n")
        # Signals that arrive during startup are always forwarded. The response to this one shows that startup is
        # complete.
        process.send_signal(signal.SIGUSR1)
        eventually(lambda: "usr1" in file.read_text())
        os.write(keys, b"\x03")
        eventually(lambda: "int" in file.read_text())
        process.terminate()
        assert process.wait(20) == 3
    assert file.read_text() == "up\nusr1\nint\n"
    os.close(keys)
    os.close(terminal)


LEAVES_PROCESS = """(trap '' TERM; sleep {}) & echo $! > {}; sleep 60; true"""


@pytest.mark.needs("Linux")
def test_processes_that_a_terminated_command_leaves_are_terminated_too_and_waited_for(tmp_path: Path) -> None:
    file = tmp_path / "pid"
    with Supervised(("sh", "-c", LEAVES_PROCESS.format(0.5, file))) as supervised:
        supervised.start()
        eventually(lambda: file.exists() and file.read_text().endswith("\n"))
        signal.raise_signal(signal.SIGTERM)
        assert supervised.wait(10.0) == 128 + signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            os.kill(int(file.read_text()), 0)


@pytest.mark.needs("Linux")
def test_processes_of_a_command_run_until_the_command_has_shut_down(tmp_path: Path) -> None:
    file, may_end = tmp_path / "pid", tmp_path / "may-end"
    ends = (
        f"trap 'until [ -e {may_end} ]; do sleep 0.05; done; sleep 0.5; kill -0 $(cat {file}); exit $?' TERM; "
        f"(sleep 60 & echo $! > {file}); while true; do sleep 0.05; done"
    )
    with Supervised(("sh", "-c", ends)) as supervised:
        supervised.start()
        eventually(lambda: file.exists() and file.read_text().endswith("\n"))
        signal.raise_signal(signal.SIGTERM)
        assert supervised.wait(0.1) is None
        may_end.touch()
        assert supervised.wait(10.0) == 0


@pytest.mark.needs("Linux")
def test_a_command_that_does_not_end_in_time_is_killed_with_all_processes_that_it_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def clock() -> float:
        """Freeze the clock until the shell has exited.

        A busy machine could use up the grace period before SIGTERM is even sent.
        """
        return 0.0 if supervised._child.poll() is None else 1.0  # noqa: SLF001

    file = tmp_path / "pid"
    with Supervised(("sh", "-c", LEAVES_PROCESS.format(60, file))) as supervised:
        supervised.start()
        eventually(lambda: file.exists() and file.read_text().endswith("\n"))
        monkeypatch.setattr("redpaxos.cli.child_process.time", SimpleNamespace(monotonic=clock, sleep=time.sleep))
        supervised.end(0.2)
        with pytest.raises(ProcessLookupError):
            os.kill(int(file.read_text()), 0)
        assert supervised.wait(0.0) == 128 + signal.SIGTERM


@pytest.mark.needs("Linux")
def test_ctrl_c_ends_background_processes_that_ignore_it(capsys: pytest.CaptureFixture[str]) -> None:
    with Supervised(("sh", "-c", "(trap '' INT; sleep 60) & exit 3")) as supervised:
        supervised.start()
        warning = ""
        while not warning:  # Until the shell has ended.
            assert supervised.wait(0.3) is None
            warning = capsys.readouterr().err
        assert warning == "redpaxos: sh exited but left processes running; the lock is held until they exit\n"
        signal.raise_signal(signal.SIGINT)
        assert supervised.wait(10.0) == 3


def test_the_exit_code_is_known_even_if_sigchld_was_ignored() -> None:
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with Supervised(("sh", "-c", "exit 3")) as supervised:
        supervised.start()
        assert supervised.wait(10.0) == 3
    assert signal.signal(signal.SIGCHLD, before) == signal.SIG_IGN


def test_a_command_that_may_not_be_signalled_is_reported_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(process: int, number: int) -> None:
        raise PermissionError

    with Supervised(("sleep", "60")) as supervised:
        supervised.start()
        with monkeypatch.context() as patch:
            patch.setattr(os, "kill", refuse)
            signal.raise_signal(signal.SIGTERM)
            assert supervised.wait(0.01) is None
            supervised.end(0.0)
        assert capsys.readouterr().err.count("cannot stop sleep or a process that it started") == 1
        signal.raise_signal(signal.SIGTERM)
        assert supervised.wait(10.0) == 128 + signal.SIGTERM


def test_a_command_that_cannot_be_run_is_a_usage_error(cluster: Redpaxos, tmp_path: Path) -> None:
    assert "command not found: 'no-such-command'" in said(cluster("lock", "run", "job", "--", "no-such-command"))
    script = tmp_path / "script"
    script.write_text("echo without a first line that names its shell")
    assert f"'{script}' is not executable" in said(cluster("lock", "run", "job", "--", str(script)))
    script.chmod(0o700)
    assert "cannot be run: Exec format error" in said(cluster("lock", "run", "job", "--", str(script)))
    for arguments in (("job",), ("", "true"), ("job", "--ttl", "0", "true"), ("job", "--wait", "-1", "true")):
        assert cluster("lock", "run", *arguments).exit_code == 2


@contextmanager
def silenced(server: RedisServer) -> Iterator[None]:
    """Freeze the server, so that no message gets through."""
    server.freeze()
    try:
        yield
    finally:
        server.thaw()


def supervisor(
    server: RedisServer,
    name: str,
    *options: str,
    command: tuple[str, ...] = ("sleep", "60"),
    errors: int | None = None,
    terminal: int | None = None,
) -> subprocess.Popen[bytes] | Fork:
    """Start `redpaxos lock run` as a process, in the foreground of the terminal if one is given."""
    cluster = () if "--cluster" in options else ("--cluster", CLUSTER)
    run = ["lock", "run", name, *cluster, "--redis", server.unix_url, *options, "--", *command]
    if errors is terminal is None:
        with Path(os.devnull).open("wb") as null:
            return Fork(run, null.fileno())

    def prepare() -> None:
        # The process that runs the tests may ignore SIGINT, and children inherit that.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        if terminal is not None:
            fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)

    return subprocess.Popen(
        [sys.executable, "-m", "redpaxos", *run],
        stderr=errors,
        start_new_session=True,
        preexec_fn=prepare,  # noqa: PLW1509 - two system calls, which take no lock.
    )
