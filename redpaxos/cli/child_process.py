"""Run a command as a child process, forward signals to it, and stop everything that it started.

A command may leave processes running when it exits. For example, a killed shell script leaves the program that it was
waiting for. On Linux this process adopts such orphans (it is a *subreaper*). It waits for the orphans, and stops them
if the command has to stop.
"""

import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import filterfalse
from pathlib import Path
from types import FrameType
from typing import Any, Self

from redpaxos.cli.exit_codes import say
from redpaxos.cli.signals import available_signals, foreground_group
from redpaxos.transport.credentials import SERVER_VARIABLE

# A shell reports termination by a signal as this value plus the signal number.
_SIGNAL_CODE = 128
_POLL_SECONDS = 0.05
_LONGEST_POLL_SECONDS = 0.5
# A terminal sends these to its whole foreground process group, so they need not be forwarded.
_KEYBOARD_SIGNALS = available_signals("SIGINT", "SIGQUIT", "SIGBREAK")
_STOP_SIGNALS = available_signals("SIGTERM", "SIGHUP") + _KEYBOARD_SIGNALS
_USER_SIGNALS = available_signals("SIGUSR1", "SIGUSR2")
# On Windows, SIGTERM already terminates a process unconditionally.
_KILL_SIGNAL = getattr(signal, "SIGKILL", signal.SIGTERM)
# Operations of Linux's prctl(2).
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36


class Supervised:
    """A context manager that runs a command and forwards signals to it.

    Before the command has started, a stop signal terminates this process instead.
    """

    def __init__(self, command: tuple[str, ...]) -> None:
        self._command = command
        self._child: subprocess.Popen[bytes] | None = None
        self._is_starting = False
        # Signals that arrived while the command was being started.
        self._delayed_signals: list[int] = []
        # The signal to send to all remaining processes, or 0 if they need not stop.
        self._stop_signal = 0
        # The (process, signal) pairs already sent, so that a signal is not repeated at every poll.
        self._sent: set[tuple[int, int]] = set()
        # Processes that this process has no permission to signal.
        self._forbidden: set[int] = set()
        # The lines that _say_once() has printed.
        self._printed: set[str] = set()
        # The previous handlers by signal, which are restored on exit.
        self._previous_handlers: dict[int, Any] = {}
        # Children that this process had before it started the command.
        self._other_children: set[int] = set()

    def __enter__(self) -> Self:
        # An ignored signal stays ignored, for the command too: nohup and background jobs of scripts rely on it.
        handled = [number for number in (*_STOP_SIGNALS, *_USER_SIGNALS) if signal.getsignal(number) != signal.SIG_IGN]
        self._previous_handlers = {number: signal.signal(number, self._handle) for number in handled}
        # While SIGCHLD is ignored, the kernel keeps no exit codes of children.
        for number in available_signals("SIGCHLD"):
            self._previous_handlers[number] = signal.signal(number, signal.SIG_DFL)
        self._other_children = set(_children())
        _adopt_orphans(adopt=True)
        return self

    def __exit__(self, *error: object) -> None:
        _adopt_orphans(adopt=False)
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)

    def start(self, **environment: str) -> None:
        """Start the command with these additional environment variables. Raises OSError if that fails."""
        self._is_starting = True
        try:
            self._child = subprocess.Popen(
                self._command,
                # If that variable were set, _is_credentials_process() would mistake these processes for a credentials
                # command.
                env={name: value for name, value in (os.environ | environment).items() if name != SERVER_VARIABLE},
                preexec_fn=die_with(os.getpid()),  # noqa: PLW1509 - two system calls, which take no lock.
            )
        finally:
            self._is_starting = False
            # A handler that ran during Popen() had no process to send its signal to.
            for number in self._delayed_signals:
                self._forward(number)

    def wait(self, seconds: float) -> int | None:
        """Return the command's exit code, as a shell reports it.

        Return None if the command or one of its orphans is still running after `seconds`.
        """
        assert self._child is not None
        deadline = time.monotonic() + seconds
        pause = _POLL_SECONDS
        while running := self._running():
            # Stop orphans only after the command has exited, because it may need them while it shuts down.
            self._stop_all([] if self._child.returncode is None else running)
            left = deadline - time.monotonic()
            if left <= 0:
                if self._child.returncode is not None:
                    self._say_once(
                        f"{self._command[0]} exited but left processes running; the lock is held until they exit"
                    )
                return None
            if self._child.returncode is None:
                # The next loop iteration detects the timeout.
                with suppress(subprocess.TimeoutExpired):
                    self._child.wait(left)
            else:
                time.sleep(min(left, pause))
                pause = min(2 * pause, _LONGEST_POLL_SECONDS)
        status = self._child.returncode
        return status if status >= 0 else _SIGNAL_CODE - status  # Popen reports a signal as its negative number.

    def end(self, grace_seconds: float) -> None:
        """Stop the command and its orphans, and kill whatever is still running after `grace_seconds`."""
        deadline = time.monotonic() + grace_seconds
        self._sent.clear()  # Send SIGTERM again even to processes that already received it.
        # Do not wait for processes that cannot be signalled, because they could run forever.
        while running := set(self._running()) - self._forbidden:
            self._stop_signal = signal.SIGTERM if time.monotonic() < deadline else _KILL_SIGNAL
            self._stop_all(running)
            time.sleep(_POLL_SECONDS)

    def _running(self) -> list[int]:
        """Return the running processes: the command, and the orphans that this process has adopted from it."""
        if self._child is None:
            return []
        running = [self._child.pid] if self._child.poll() is None else []
        while orphans := self._orphans(self._child.pid):
            if alive := list(filter(_is_running, orphans)):
                return running + alive
            # All of these have exited, and this process has adopted their children, so check again.
        return running

    def _orphans(self, command_pid: int) -> set[int]:
        """Return the children of this process that it has adopted from the command."""
        children = set(filterfalse(_is_credentials_process, _children()))
        return children - self._other_children - {command_pid}

    def _stop_all(self, running: Iterable[int]) -> None:
        """Send the stop signal, if one is set, to these processes. Warn about any that cannot be signalled."""
        if self._stop_signal:
            for process in running:
                self._send(process, self._stop_signal)
        if self._forbidden:
            self._say_once(
                f"cannot stop {self._command[0]} or a process that it started, because it runs as another user: "
                "run redpaxos as that user"
            )

    def _send(self, process: int, number: int) -> None:
        """Send a signal to a process, unless that signal was already sent to it."""
        if (process, number) not in self._sent:
            self._sent.add((process, number))
            try:
                os.kill(process, number)
            except PermissionError:
                self._forbidden.add(process)
            except ProcessLookupError:
                # The process has just exited.
                return

    def _handle(self, number: int, frame: FrameType | None = None) -> None:
        """Forward a received signal, unless the terminal has already sent it to the command."""
        if self._is_starting:
            self._delayed_signals.append(number)
        elif not self._terminal_has_delivered(number):
            self._forward(number)

    def _terminal_has_delivered(self, number: int) -> bool:
        """Return whether the terminal has sent this signal, such as Ctrl-C, to the running command too."""
        if self._child is None or self._child.returncode is not None:
            return False
        if not hasattr(os, "getpgrp"):  # A Windows console signals all its processes.
            return number in _KEYBOARD_SIGNALS
        return number in _KEYBOARD_SIGNALS and foreground_group() == os.getpgrp()

    def _forward(self, number: int) -> None:
        """Send a signal to the command. Before the command starts, a stop signal terminates this process."""
        if self._child is None:
            if number in _STOP_SIGNALS:
                sys.exit(_SIGNAL_CODE + number)
            return
        if self._child.poll() is None:
            self._sent.discard((self._child.pid, number))  # A repeated signal is forwarded again.
            self._send(self._child.pid, number)
        if number in _STOP_SIGNALS:
            # After the command exits, wait() stops its orphans with SIGTERM, because a shell's background jobs ignore
            # Ctrl-C.
            self._stop_signal = signal.SIGTERM
            self._sent.add((self._child.pid, signal.SIGTERM))  # Do not also send the command SIGTERM.

    def _say_once(self, line: str) -> None:
        if line not in self._printed:
            self._printed.add(line)
            say(line)


def _adopt_orphans(*, adopt: bool) -> None:
    """Set whether this process becomes the parent of its orphaned descendants."""
    if sys.platform == "linux":
        # This operation ignores the remaining arguments.
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, int(adopt), 0, 0, 0)


def _children() -> Iterator[int]:
    """Yield the children of this process. Yields nothing on a system without /proc."""
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            # The parent is the second field after the name, which is in parentheses and may contain any character.
            fields = path.read_bytes().rpartition(b")")[2].split()
            if int(fields[1]) == os.getpid():
                yield int(path.parent.name)


def _is_credentials_process(process: int) -> bool:
    """Return whether a child is this process's --credentials-command, or an agent started by that command.

    Neither is related to the lock. Only these children have SERVER_VARIABLE in their environment.
    """
    with suppress(OSError):
        return f"\0{SERVER_VARIABLE}=".encode() in b"\0" + Path(f"/proc/{process}/environ").read_bytes()
    return False


def _is_running(child: int) -> bool:
    """Return whether a child is running, and reap it if not."""
    with suppress(ChildProcessError):  # Another thread has reaped a credentials command.
        return os.waitpid(child, os.WNOHANG)[0] == 0  # waitpid() returns pid 0 while the child is running.
    return False


def die_with(parent: int) -> Callable[[], None] | None:
    """Return a function for a child to call, so that the kernel kills the child when `parent` dies.

    Return None on systems other than Linux.
    """
    if sys.platform != "linux":
        return None
    libc = ctypes.CDLL(None)

    def ask_kernel() -> None:
        libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:  # The parent died before the prctl() call.
            os._exit(1)

    return ask_kernel
