"""Run the command of `consumer run` for some entries. Errors leave out its arguments, which may hold secrets."""

import os
import shutil
import subprocess
import sys
import threading
from contextlib import suppress

from redpaxos.cli import guardian
from redpaxos.cli.child_process import die_with
from redpaxos.consumers.backlog import Call
from redpaxos.consumers.calling import Handler
from redpaxos.consumers.dispatcher import Dispatcher
from redpaxos.consumers.failures import CommandError
from redpaxos.consumers.handlers import UnusableHandlerError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.published.announcements import chosen_text
from redpaxos.protocol.values import Entry

_LONGEST_WAIT_SECONDS = 2_000_000  # poll() accepts no more.


class CommandHandler(Handler):
    """Passes a command the entries of each call as they are stored."""

    def __init__(self, dispatcher: Dispatcher, command: EntryCommand) -> None:
        super().__init__(dispatcher, lambda call: command.run(call.entries, call.attempt))

    def argument_of(self, call: Call) -> object:
        """Return the call itself."""
        return call


def _line_of(entry: Entry, attempt: int) -> bytes:
    """Return an entry as the JSON channels show it, with its key, and its attempt unless that is the first."""
    text = chosen_text(LOG, entry, with_key=True).replace(b"\n", b" ").replace(b"\r", b" ").removesuffix(b"}")
    return text + (b',"attempt":%d}\n' % attempt if attempt > 1 else b"}\n")


class EntryCommand:
    """A command that several threads may run at once. No run outlives this process."""

    def __init__(self, command: tuple[str, ...], environment: dict[str, str], limit_seconds: float) -> None:
        self._command = command
        self._environment = environment
        self._limit_seconds = min(limit_seconds, _LONGEST_WAIT_SECONDS) or None
        # At the time limit, a script's children must end too, or they would overlap the next attempt.
        self._has_group = bool(limit_seconds) and hasattr(os, "killpg")
        self._guardian = subprocess.Popen(
            [sys.executable, "-I", "-S", guardian.__file__],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            bufsize=0,
            start_new_session=True,
        )

    def run(self, entries: list[Entry], attempt: int = 1) -> None:
        """Run the command with one line for each entry. Raises CommandError if it fails."""
        name = self._command[0]
        lines = [_line_of(entry, attempt) for entry in entries]
        try:
            code = self._exit_code(b"".join(lines))
        except subprocess.TimeoutExpired:
            raise CommandError(f"{name} exceeded its time limit of {self._limit_seconds:g} s") from None
        if code > 0:
            raise CommandError(f"{name} exited with {code}")
        if code < 0:
            raise CommandError(f"{name} was killed by signal {-code}")

    def close(self) -> None:
        """Kill the commands that still run."""
        self._guardian.communicate()

    def _exit_code(self, lines: bytes) -> int:
        with self._start() as process:
            target = -process.pid if self._has_group else process.pid
            try:
                self._notify_guardian("add", target)  # A command gets no entry before it is guarded.
                process.communicate(lines, self._limit_seconds)
            except BaseException:
                if self._has_group:
                    guardian.kill(target)
                process.kill()
                raise
            finally:
                with suppress(UnusableHandlerError):  # The outcome of this run counts in any case.
                    self._notify_guardian("remove", target)
        return process.returncode

    def _start(self) -> subprocess.Popen[bytes]:
        name = self._command[0]
        # The kernel also ends a command if the guardian is killed with this process. Concurrent runs, which start on
        # other threads, must not run Python code between fork and exec.
        is_serial = threading.current_thread() is threading.main_thread()
        try:
            return subprocess.Popen(
                self._command,
                stdin=subprocess.PIPE,
                env=self._environment,
                start_new_session=self._has_group,
                preexec_fn=die_with(os.getpid()) if is_serial else None,  # noqa: PLW1509
            )
        except OSError as error:
            # For a script whose interpreter is missing, the error seems to say that the script itself is.
            hint = "; if it is a script, check its #! line and line endings" if shutil.which(name) else ""
            raise UnusableHandlerError(f"cannot start {name!r}: {error.strerror}{hint}") from error

    def _notify_guardian(self, verb: str, target: int) -> None:
        assert self._guardian.stdin is not None
        try:
            self._guardian.stdin.write(f"{verb} {target}\n".encode())  # A short write to a pipe is atomic.
        except (OSError, ValueError) as error:
            raise UnusableHandlerError("the process that guards the commands has ended: start again") from error
