"""Run a command as a child process: forward signals to it, and stop all that it started.

A command may leave processes running when it ends: a shell script that is killed leaves the program that it was waiting
for. On Linux this process adopts such orphans (it is a *subreaper*). It waits for them, and stops them if the command
has to stop.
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
from redpaxos.cli.signals import available_signals
from redpaxos.transport.credentials import SERVER_VARIABLE

# A shell reports a command that a signal ended as this plus the signal's number.
_SIGNAL_CODE = 128
_POLL_SECONDS = 0.05
_LONGEST_POLL_SECONDS = 0.5
# A terminal sends these to every process in its foreground, so the command gets them without our help.
_TYPED_SIGNALS = available_signals("SIGINT", "SIGQUIT", "SIGBREAK")
_STOP_SIGNALS = available_signals("SIGTERM", "SIGHUP") + _TYPED_SIGNALS
_USER_SIGNALS = available_signals("SIGUSR1", "SIGUSR2")
# On Windows, SIGTERM already ends a process unconditionally.
_KILL_SIGNAL = getattr(signal, "SIGKILL", signal.SIGTERM)
# Operations of Linux's prctl(2).
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36


class Supervised:
    """Runs a command and forwards signals to it, inside a `with` statement.

    Before the command is started, a stop signal ends this process instead.
    """

    def __init__(self, command: tuple[str, ...]) -> None:
        self._command = command
        self._child: subprocess.Popen[bytes] | None = None
        self._is_starting = False
        # Signals that arrived while the command was being started.
        self._delayed_signals: list[int] = []
        # The signal for every process that is left, or 0 while none has to stop.
        self._stop_signal = 0
        # Pairs of a process and a signal that it has got, so that no process gets a signal at every poll.
        self._sent: set[tuple[int, int]] = set()
        # Processes that this process has no permission to signal.
        self._forbidden: set[int] = set()
        # The lines that _say_once() has printed.
        self._printed: set[str] = set()
        # By signal: the handlers that the end of the `with` restores.
        self._former_handlers: dict[int, Any] = {}
        # Children that this process had before it started the command.
        self._other_children: set[int] = set()

    def __enter__(self) -> Self:
        # An ignored signal stays ignored, for the command too: nohup and background jobs of scripts rely on it.
        handled = [number for number in (*_STOP_SIGNALS, *_USER_SIGNALS) if signal.getsignal(number) != signal.SIG_IGN]
        self._former_handlers = {number: signal.signal(number, self._handle) for number in handled}
        # While SIGCHLD is ignored, the kernel keeps no exit codes of children.
        for number in available_signals("SIGCHLD"):
            self._former_handlers[number] = signal.signal(number, signal.SIG_DFL)
        self._other_children = set(_children())
        _adopt_orphans(adopt=True)
        return self

    def __exit__(self, *error: object) -> None:
        _adopt_orphans(adopt=False)
        for number, handler in self._former_handlers.items():
            signal.signal(number, handler)

    def start(self, **environment: str) -> None:
        """Start the command with these additional environment variables. Raises OSError if that fails."""
        self._is_starting = True
        try:
            self._child = subprocess.Popen(
                self._command,
                # With that variable, _is_of_login() would take the command's processes for a login command.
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

        Return None if the command, or a process that it left, still runs after `seconds`.
        """
        assert self._child is not None
        deadline = time.monotonic() + seconds
        pause = _POLL_SECONDS
        while running := self._running():
            # Stop what the command has left only once it has ended: while it shuts down, it may need those processes.
            self._stop_all([] if self._child.returncode is None else running)
            left = deadline - time.monotonic()
            if left <= 0:
                if self._child.returncode is not None:
                    self._say_once(
                        f"{self._command[0]} exited but left processes running; the lock is held until they exit"
                    )
                return None
            if self._child.returncode is None:
                # The next turn of the loop notices that the time is over.
                with suppress(subprocess.TimeoutExpired):
                    self._child.wait(left)
            else:
                time.sleep(min(left, pause))
                pause = min(2 * pause, _LONGEST_POLL_SECONDS)
        status = self._child.returncode
        return status if status >= 0 else _SIGNAL_CODE - status  # Popen reports a signal as its negative number.

    def end(self, patience_seconds: float) -> None:
        """Stop the command and all that it left running; kill what still runs after `patience_seconds`."""
        deadline = time.monotonic() + patience_seconds
        self._sent.clear()  # A process that has had SIGTERM gets it once more.
        # A process that may not be signalled could run for ever, so it is not waited for.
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
            # All of these have ended. This process has adopted the children that they left, so look again.
        return running

    def _orphans(self, command_pid: int) -> set[int]:
        """Return the children of this process that it has adopted from the command."""
        children = set(filterfalse(_is_of_login, _children()))
        return children - self._other_children - {command_pid}

    def _stop_all(self, running: Iterable[int]) -> None:
        """Send the stop signal, if there is one yet, to these processes. Warn of those that may not be signalled."""
        if self._stop_signal:
            for process in running:
                self._send(process, self._stop_signal)
        if self._forbidden:
            self._say_once(
                f"cannot stop {self._command[0]} or a process that it started, because it runs as another user: "
                "run redpaxos as that user"
            )

    def _send(self, process: int, number: int) -> None:
        """Send a signal to a process, unless the process has got that signal before."""
        if (process, number) not in self._sent:
            self._sent.add((process, number))
            try:
                os.kill(process, number)
            except PermissionError:
                self._forbidden.add(process)
            except ProcessLookupError:
                # It has just ended.
                return

    def _handle(self, number: int, frame: FrameType | None = None) -> None:
        """Handle a signal that this process has got: forward it, unless the command has got it too."""
        if self._is_starting:
            self._delayed_signals.append(number)
        elif not self._terminal_has_delivered(number):
            self._forward(number)

    def _terminal_has_delivered(self, number: int) -> bool:
        """Return whether the terminal has sent this signal, such as Ctrl-C, to the running command too."""
        if self._child is None or self._child.returncode is not None:
            return False
        if not hasattr(os, "getpgrp"):  # A Windows console signals all its processes.
            return number in _TYPED_SIGNALS
        return number in _TYPED_SIGNALS and foreground_group() == os.getpgrp()

    def _forward(self, number: int) -> None:
        """Send a signal to the command. If there is no command yet, a stop signal ends this process."""
        if self._child is None:
            if number in _STOP_SIGNALS:
                sys.exit(_SIGNAL_CODE + number)
            return
        if self._child.poll() is None:
            self._sent.discard((self._child.pid, number))  # A signal that comes again is forwarded again.
            self._send(self._child.pid, number)
        if number in _STOP_SIGNALS:
            # When the command has ended, wait() stops what it left with SIGTERM: background jobs of a shell ignore
            # Ctrl-C.
            self._stop_signal = signal.SIGTERM
            self._sent.add((self._child.pid, signal.SIGTERM))  # So the command gets no SIGTERM on top of it.

    def _say_once(self, line: str) -> None:
        if line not in self._printed:
            self._printed.add(line)
            say(line)


def _adopt_orphans(*, adopt: bool) -> None:
    """Choose whether this process becomes the parent of orphans among its descendants."""
    if sys.platform == "linux":
        # This operation uses no further argument.
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, int(adopt), 0, 0, 0)


def _children() -> Iterator[int]:
    """Yield the children of this process; none on a system without /proc."""
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            # The parent is the second field behind the name, which is in brackets and may itself contain any character.
            fields = path.read_bytes().rpartition(b")")[2].split()
            if int(fields[1]) == os.getpid():
                yield int(path.parent.name)


def _is_of_login(process: int) -> bool:
    """Return whether a child is this process's --credentials-command, or an agent that the login command left running.

    Neither has to do with the lock. Only these children have SERVER_VARIABLE in their environment.
    """
    with suppress(OSError):
        return f"\0{SERVER_VARIABLE}=".encode() in b"\0" + Path(f"/proc/{process}/environ").read_bytes()
    return False


def _is_running(child: int) -> bool:
    """Return whether a child runs, and reap it if not."""
    with suppress(ChildProcessError):  # Another thread has reaped a login command.
        return os.waitpid(child, os.WNOHANG)[0] == 0  # waitpid() gives the pid 0 while the child runs.
    return False


def foreground_group() -> int | None:
    """Return the process group that gets the terminal's signals, such as Ctrl-C; None without a terminal."""
    with suppress(OSError), open(os.open(os.ctermid(), os.O_RDONLY | os.O_NOCTTY), "rb", buffering=0) as terminal:
        return os.tcgetpgrp(terminal.fileno())
    return None


def die_with(parent: int) -> Callable[[], None] | None:
    """Return a function that makes the kernel kill the calling child when its parent dies; None if not on Linux."""
    if sys.platform != "linux":
        return None
    libc = ctypes.CDLL(None)

    def ask_kernel() -> None:
        libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:  # The parent died before the kernel was asked.
            os._exit(1)

    return ask_kernel
