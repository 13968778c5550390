"""Which signals stop a node, and which it ignores."""

import ctypes
import fcntl
import os
import signal
import subprocess
import sys
import termios
from pathlib import Path

import pytest

from tests.helpers.command_line import Output, StartNode
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes]


def test_signals_that_other_programs_reload_on_do_not_stop_a_node(start_node: StartNode) -> None:
    node = start_node("n1", "--members", "n1")
    node.await_ready()
    for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
        node.process.send_signal(number)
    assert node.end(signal.SIGQUIT) == 0
    assert "node n1 is stopping: received SIGQUIT" in node.log.read_text()


@pytest.mark.needs("Linux")
def test_a_signal_stops_a_node_whichever_thread_gets_it(start_node: StartNode) -> None:
    node = start_node("n1", "--members", "n1")
    node.await_ready()
    others = {int(path.name) for path in Path(f"/proc/{node.process.pid}/task").iterdir()} - {node.process.pid}
    assert ctypes.CDLL(None).tgkill(node.process.pid, min(others), signal.SIGTERM) == 0
    assert node.await_end() == 0


@pytest.mark.slow
@pytest.mark.parametrize("has_nohup", [False, True])
def test_a_node_stops_cleanly_when_its_terminal_is_closed_unless_it_has_nohup(
    has_nohup: bool, redis_server: RedisServer, tmp_path: Path
) -> None:
    def prepare() -> None:
        fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)
        signal.signal(signal.SIGHUP, signal.SIG_IGN if has_nohup else signal.SIG_DFL)

    keys, terminal = os.openpty()
    command = [
        "node",
        "run",
        "n1",
        "--cluster",
        "terminal",
        "--members",
        "n1",
        "--redis",
        redis_server.unix_url,
        "--data-dir",
        str(tmp_path),
    ]
    with subprocess.Popen(
        [sys.executable, "-m", "redpaxos", *command],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
        preexec_fn=prepare,  # noqa: PLW1509 - two system calls, which take no lock.
    ) as node:
        assert node.stdout is not None
        log = Output(node.stdout)
        log.await_text("is up")
        os.close(terminal)
        os.close(keys)
        if has_nohup:
            node.terminate()
        assert node.wait(20) == 0
        log.await_end()
        assert f"node n1 is stopping: received {'SIGTERM' if has_nohup else 'SIGHUP'}" in log.read_text()
