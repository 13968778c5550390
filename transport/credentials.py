"""Keep a server's login up to date: from a file, from a command, or from the credential provider of a user's client.

That file, command or provider is the *source*.

Each new connection asks the source, or joins a question that is under way. A command may take seconds, but a leader
that is away for a third of a second is replaced. So the source runs on a thread of its own, and if it is slow, the
connection tries the last answer first.

A forked child keeps the last answer, but no question that is under way, because it lacks the thread that asks.

No message repeats what a source answered, nor a command's arguments or standard error, nor a provider's error: each may
hold a secret.
"""

import atexit
import logging
import math
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from weakref import WeakSet

from redpaxos.support.threads import start_thread
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.passwords import has_outer_space, in_utf8, warn_of_spaces

SERVER_VARIABLE = "REDPAXOS_LOGIN_SERVER"
"""Tells a login command which server the login is for."""
ASK_SECONDS = 30.0
"""How long a source may take to answer."""

_BRIEF_SECONDS = 0.1
"""How long a connection waits for a new answer, if there is an old one to try."""
_REST_SECONDS = 5.0
"""The pause between two questions while connecting or the source fails, if the last answer may still be right."""
_RETRY_SECONDS = 1.0
"""The same pause if there is no answer yet, or the server has refused the last one."""
_LOOK_SECONDS = 30.0
"""How often the source is asked while no connection opens."""
_RENEW_SECONDS = 300.0
"""The least age at which connections are replaced, if the source gives another token each time."""
# How often a running command's output is read.
_READ_SECONDS = 0.02
# A longer answer is no login.
_LOGIN_BYTES = 16 * 1024

_log = logging.getLogger("redpaxos")

_logins: "WeakSet[Login]" = WeakSet()
# Keeps a fork from coming while a command starts. Popen waits for the end of a pipe, which that child would keep open.
_no_fork = threading.RLock()


@dataclass(frozen=True)
class Credentials:
    """One answer of a source: the arguments of AUTH."""

    words: tuple[str | bytes, ...] = field(repr=False)

    def get_credentials(self) -> tuple[str | bytes, ...]:
        """Return the arguments, as a credential provider of redis-py does."""
        return self.words

    def hide_in(self, reply: str) -> str:
        """Return a server's reply without the password, which it may repeat."""
        return reply.replace(os.fsdecode(self.words[-1]), "…") if self.words and self.words[-1] else reply


class Login:
    """The changing login of one server, for any number of threads."""

    def __init__(self, name: str, ask: Callable[[], Any], *, is_cheap: bool = False) -> None:
        """`is_cheap` is for a file, which needs no pauses, and whose answer changes only for a reason."""
        self.name = name
        self._ask = ask
        self._is_cheap = is_cheap
        self._answer: Credentials | None = None  # The last one; a later failure leaves it in use.
        self._is_repeated = False  # Whether the last two answers were the same.
        self.forget_questions()
        _logins.add(self)

    def forget_questions(self) -> None:
        """Begin as if the source had never been asked, but keep its last answer. No other thread may use the login."""
        self._changed = threading.Condition()
        self._error: Exception | None = None  # Why the last question failed.
        self._is_asking = False
        self._asked_at = -math.inf
        self._rest_until = -math.inf  # Until then the source is not asked, unless a new answer is urgent.
        self._retry_at = -math.inf  # Until then the source is not asked, even if a new answer is urgent.

    def get(self, refused: Credentials | None = None) -> Credentials:
        """Return the login for a new connection; another one if the server has `refused` the last.

        Raises the source's error.
        """
        with self._changed:
            is_urgent = self._answer in (None, refused)  # There is no answer that the connection could try.
            has_other_answer = refused is not None and not is_urgent
            # Another connection has got a newer answer since the refused one, so the source need not be asked.
            if self._answer is not None and has_other_answer:
                return self._answer
            may_ask_at = self._retry_at if is_urgent else self._rest_until
            if self._is_cheap or time.monotonic() >= may_ask_at:
                self._start_asking()
                # A server may refuse every answer, and a command must not run for each refusal.
                if refused:
                    self._retry_at = self._asked_at + _RETRY_SECONDS
            # An urgent caller waits beyond the command's own limit, because the command's error says more.
            seconds = ASK_SECONDS + _RETRY_SECONDS if is_urgent else _BRIEF_SECONDS
            self._changed.wait_for(lambda: not self._is_asking, self._asked_at + seconds - time.monotonic())
            is_unanswered = self._is_asking or self._error is not None
            lacks_urgent_answer = is_urgent and is_unanswered
            if self._answer is not None and not lacks_urgent_answer:
                return self._answer
            if self._is_asking or self._error is None:
                raise TransportDownError(f"{self.name} did not respond within {ASK_SECONDS:g} s")
            # Many callers get this same error, whose traceback would grow with each raise.
            raise self._error.with_traceback(None)

    def rest(self) -> None:
        """Note that an attempt to connect has failed.

        The next ones follow quickly, and a command must not run for each.
        """
        self._rest_until = max(self._rest_until, self._asked_at + _REST_SECONDS)

    def supersedes(self, used: object, age_seconds: float) -> bool:
        """Return whether connections of this age and login should be replaced, before the server ends them."""
        is_look_due = self._is_cheap or time.monotonic() >= self._asked_at + _LOOK_SECONDS
        answer = self.get() if is_look_due else self._answer
        if answer == used:
            return False
        # Some sources give another token at each question, so a new answer alone does not show that the old one ends.
        is_real_change = self._is_cheap or self._is_repeated
        return is_real_change or age_seconds >= _RENEW_SECONDS

    def _start_asking(self) -> None:
        if not self._is_asking:
            start_thread("transport login", self._run)
            self._is_asking = True
            self._asked_at = time.monotonic()

    def _run(self) -> None:
        """Ask the source once, and wake the threads that wait for the answer."""
        answer = self._answer
        error = None
        try:
            answer = Credentials(tuple(self._ask() or ()))
            self._is_repeated = answer == self._answer
            self._warn_of_spaces(answer)
        except Exception as raised:
            error = raised
            now = time.monotonic()
            self._rest_until = now + _REST_SECONDS
            self._retry_at = now + _RETRY_SECONDS
            # Only the first failure in a row is logged. Without an earlier answer, the caller gets the error instead.
            if answer is not None and self._error is None:
                _log.warning("%s; the previous credentials stay in use", raised, extra={"event": "redis_login_failed"})
        with self._changed:
            self._answer = answer
            self._error = error
            self._is_asking = False
            self._changed.notify_all()

    def _warn_of_spaces(self, answer: Credentials) -> None:
        """Warn of spaces around the user or the password, unless the last answer had some too."""
        if self._answer is not None and any(map(has_outer_space, self._answer.words)):
            return
        for part, word in zip(("password", "user"), reversed(answer.words), strict=False):
            warn_of_spaces(f"the {part} from {self.name}", word)


class WithLogin:
    """Servers, and the file or the command that has their login.

    All transports that are opened with it share the answers.
    """

    def __init__(self, servers: object, file: str = "", command: tuple[str, ...] = ()) -> None:
        self.servers = servers
        self.file = file
        self.command = command
        self._logins: dict[str, Login] = {}

    def login_for(self, server: str, user: str | None) -> Login:
        """Return the login of a server.

        `user` is the name in its URL, which counts if the source gives only a password.
        """
        name = f"the login file {self.file}" if self.file else f"the login command {self.command[0]}"
        read = partial(_read_file, self.file) if self.file else partial(_run_command, self.command, server)
        # Only the first Login for a server is kept, so that all its connections share the answers.
        return self._logins.setdefault(server, Login(name, partial(_words, name, read, user), is_cheap=bool(self.file)))


def _words(name: str, read: Callable[[], bytes], user: str | None) -> tuple[str | bytes, ...]:
    """Read a source, and return the arguments of AUTH.

    The source gives a line with the password, which may follow a line with the user.
    """
    try:
        given = read()
    except OSError as error:
        raise TransportDownError(f"{name}: {error.strerror or error}") from None
    if len(given) > _LOGIN_BYTES:
        raise TransportDownError(f"{name} returned more than {_LOGIN_BYTES} bytes")
    try:
        lines = in_utf8(given).splitlines()
    except ValueError as error:
        raise TransportDownError(f"{name}: {error}") from None
    while lines and not lines[-1].strip():  # Editors leave empty lines at the end, some with spaces.
        lines.pop()
    if len(lines) not in (1, 2) or not all(lines):
        expected = "a password, or a user and a password on two lines"
        raise TransportDownError(f"{name} returned {_describe(lines)}; expected {expected}")
    return (user, *lines) if user and len(lines) == 1 else tuple(lines)


def _describe(lines: list[bytes]) -> str:
    """Say what is wrong with lines that are no login, without repeating them."""
    if len(lines) > 2:
        return f"{len(lines)} lines"
    return "an empty line" if lines else "nothing"


def _read_file(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read(_LOGIN_BYTES + 1)


def _run_command(command: tuple[str, ...], server: str) -> bytes:
    """Return what a command prints. It runs without a shell and without a terminal. Raises OSError if it fails."""
    environment = os.environ | {SERVER_VARIABLE: server}
    nothing = subprocess.DEVNULL
    given = bytearray()
    code = None  # The exit code; None while the command runs.
    until = time.monotonic() + ASK_SECONDS
    with _no_fork:
        child = subprocess.Popen(
            command, stdin=nothing, stdout=subprocess.PIPE, stderr=nothing, env=environment, start_new_session=True
        )
    with child:
        assert child.stdout is not None
        # The pipe may never end, if the command leaves an agent running. So the end of the command counts.
        collect = _collector(child.stdout.fileno(), given)
        # The command has a session of its own, so it would outlive this process unless it is killed at exit.
        end = atexit.register(partial(_end_group, child, os.getpid()))
        while code is None and time.monotonic() < until:
            with suppress(subprocess.TimeoutExpired):
                code = child.wait(_READ_SECONDS)
            collect()
            if len(given) > _LOGIN_BYTES:
                break
        if code is None:
            end()
        atexit.unregister(end)
    if code == 0 or len(given) > _LOGIN_BYTES:  # The caller refuses an answer that is too long.
        return bytes(given)
    if code is None:
        raise OSError(f"it did not exit within {ASK_SECONDS:g} s")
    raise OSError(f"it exited with code {code}; run it manually to see why")


def _collector(pipe: int, output: bytearray) -> Callable[[], None]:
    """Return a function that brings `output` up to date with a pipe, even one that never ends."""

    def read_available() -> None:
        with suppress(BlockingIOError):
            output.extend(os.read(pipe, _LOGIN_BYTES + 1))

    def read_to_end(descriptor: int) -> None:
        with open(descriptor, "rb", buffering=0) as file:
            while chunk := file.read(_LOGIN_BYTES + 1 - len(output)):
                output.extend(chunk)

    if hasattr(os, "set_blocking"):
        os.set_blocking(pipe, False)
        return read_available
    # On Windows, Python 3.11 has only blocking pipes.
    reader = threading.Thread(target=read_to_end, args=(os.dup(pipe),), name="redpaxos-login-output", daemon=True)
    reader.start()
    return partial(reader.join, timeout=1.0)


def _end_group(child: subprocess.Popen[bytes], parent: int) -> None:
    """Kill a command and all that it started, but not from a fork of its parent."""
    if os.getpid() == parent:
        with suppress(OSError):
            if hasattr(os, "killpg"):
                os.killpg(child.pid, signal.SIGKILL)
            else:
                child.kill()


def _forget_inherited_questions() -> None:
    _no_fork.release()  # The lock was taken before the fork, so the child has it too.
    for login in _logins:
        login.forget_questions()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_no_fork.acquire, after_in_parent=_no_fork.release, after_in_child=_forget_inherited_questions
    )
