"""Keep a server's credentials up to date from a file, a command, or the credential provider of a user's client.

That file, command or provider is the *source*.

Each new connection fetches credentials from the source, or joins a fetch in progress. A command may take seconds, but a
leader that is unreachable for a third of a second is replaced. The source therefore runs on its own thread. If the
source is slow, the connection tries the cached credentials first.

A forked child keeps the cached credentials, but discards a fetch in progress, because the fetching thread does not
exist in the child.

Messages never include a source's output, a command's arguments or standard error, or a provider's error, because any of
them may contain a secret.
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

from redpaxos.support.text import decode_text
from redpaxos.support.threads import start_thread
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.passwords import has_outer_space, warn_of_spaces

SERVER_VARIABLE = "REDPAXOS_LOGIN_SERVER"
"""The environment variable that tells a credentials command which server the credentials are for."""
ASK_SECONDS = 30.0
"""The timeout for fetching credentials from a source."""

_BRIEF_SECONDS = 0.1
"""How long a connection waits for new credentials, if it has cached ones to try."""
_REST_SECONDS = 5.0
"""The interval between fetches while connecting or fetching fails, if the cached credentials may still be valid."""
_RETRY_SECONDS = 1.0
"""The same interval if there are no credentials yet, or the server has rejected the cached ones."""
_REFRESH_SECONDS = 30.0
"""How often credentials are refreshed while no new connection is being opened."""
_RENEW_SECONDS = 300.0
"""The minimum age at which connections are replaced, if the source returns a different token each time."""
# How often a running command's output is read.
_READ_SECONDS = 0.02
# Longer output is rejected as invalid.
_LOGIN_BYTES = 16 * 1024

_log = logging.getLogger("redpaxos")

_logins: WeakSet[Login] = WeakSet()
# Blocks forks while a command starts. Popen waits for EOF on a pipe, which the forked child would keep open.
_no_fork = threading.RLock()


@dataclass(frozen=True)
class Credentials:
    """The arguments of AUTH, as fetched from a source."""

    words: tuple[str | bytes, ...] = field(repr=False)

    def get_credentials(self) -> tuple[str | bytes, ...]:
        """Return the arguments, like a redis-py credential provider."""
        return self.words

    def hide_in(self, reply: str) -> str:
        """Redact the password from a server's reply, which may echo it."""
        return reply.replace(os.fsdecode(self.words[-1]), "…") if self.words and self.words[-1] else reply


class Login:
    """The rotating credentials of one server. This class is thread-safe."""

    def __init__(self, name: str, fetch: Callable[[], Any], *, is_cheap: bool = False) -> None:
        """Set `is_cheap` if the source is a file. A file needs no rate limit, and changes only when it is edited."""
        self.name = name
        self._fetch = fetch
        self._is_cheap = is_cheap
        self._cached: Credentials | None = None  # The cached credentials; kept if a later fetch fails.
        self._is_repeated = False  # Whether the last two fetches returned the same credentials.
        self.reset_fetch_state()
        _logins.add(self)

    def reset_fetch_state(self) -> None:
        """Reset the fetch state, but keep the cached credentials. No other thread may be using this object."""
        self._changed = threading.Condition()
        self._error: Exception | None = None  # Why the last fetch failed.
        self._is_fetching = False
        self._fetch_started_at = -math.inf
        self._rest_until = -math.inf  # No fetch starts before this time, unless it is urgent.
        self._retry_at = -math.inf  # No fetch starts before this time, even if it is urgent.

    def get(self, refused: Credentials | None = None) -> Credentials:
        """Return the credentials for a new connection.

        `refused` holds the credentials that the server has just rejected, if any, so that new ones are fetched. Raises
        the source's error.
        """
        with self._changed:
            is_urgent = self._cached in (None, refused)  # There are no credentials that the connection could try.
            has_other_answer = refused is not None and not is_urgent
            # Another connection has already fetched newer credentials, so no fetch is needed.
            if self._cached is not None and has_other_answer:
                return self._cached
            may_fetch_at = self._retry_at if is_urgent else self._rest_until
            if self._is_cheap or time.monotonic() >= may_fetch_at:
                self._start_fetch()
                # A server may reject all credentials, and a command must not run for each rejection.
                if refused:
                    self._retry_at = self._fetch_started_at + _RETRY_SECONDS
            # An urgent caller waits beyond the command's own timeout, because the command's error is more informative.
            seconds = ASK_SECONDS + _RETRY_SECONDS if is_urgent else _BRIEF_SECONDS
            self._changed.wait_for(lambda: not self._is_fetching, self._fetch_started_at + seconds - time.monotonic())
            is_unanswered = self._is_fetching or self._error is not None
            lacks_urgent_answer = is_urgent and is_unanswered
            if self._cached is not None and not lacks_urgent_answer:
                return self._cached
            if self._is_fetching or self._error is None:
                raise TransportDownError(f"{self.name} did not respond within {ASK_SECONDS:g} s")
            # Many callers get this same error, whose traceback would grow with each raise.
            raise self._error.with_traceback(None)

    def rest(self) -> None:
        """Rate-limit fetches after a failed connection attempt.

        Retries follow in quick succession, and without a limit every retry would run the credentials command.
        """
        self._rest_until = max(self._rest_until, self._fetch_started_at + _REST_SECONDS)

    def supersedes(self, used: object, age_seconds: float) -> bool:
        """Return whether a connection should be replaced with newer credentials before the server closes it.

        `used` holds the connection's credentials, and `age_seconds` is its age.
        """
        is_refresh_due = self._is_cheap or time.monotonic() >= self._fetch_started_at + _REFRESH_SECONDS
        answer = self.get() if is_refresh_due else self._cached
        if answer == used:
            return False
        # Some sources return a new token each time, so a change alone does not mean that the old token is expiring.
        is_real_change = self._is_cheap or self._is_repeated
        return is_real_change or age_seconds >= _RENEW_SECONDS

    def _start_fetch(self) -> None:
        if not self._is_fetching:
            start_thread("transport login", self._run)
            self._is_fetching = True
            self._fetch_started_at = time.monotonic()

    def _run(self) -> None:
        """Fetch credentials once, and wake the threads that are waiting for them."""
        answer = self._cached
        error = None
        try:
            answer = Credentials(tuple(self._fetch() or ()))
            self._is_repeated = answer == self._cached
            self._warn_of_spaces(answer)
        except Exception as raised:
            error = raised
            now = time.monotonic()
            self._rest_until = now + _REST_SECONDS
            self._retry_at = now + _RETRY_SECONDS
            # Only the first of consecutive failures is logged. Without cached credentials, the caller gets the error.
            if answer is not None and self._error is None:
                _log.warning("%s; the previous credentials stay in use", raised, extra={"event": "redis_login_failed"})
        with self._changed:
            self._cached = answer
            self._error = error
            self._is_fetching = False
            self._changed.notify_all()

    def _warn_of_spaces(self, answer: Credentials) -> None:
        """Warn about spaces around the user or the password, unless the previous credentials had them too."""
        if self._cached is not None and any(map(has_outer_space, self._cached.words)):
            return
        for part, word in zip(("password", "user"), reversed(answer.words), strict=False):
            warn_of_spaces(f"the {part} from {self.name}", word)


class WithLogin:
    """Servers, together with the file or command that provides their credentials.

    All transports that are opened with it share the fetched credentials.
    """

    def __init__(self, servers: object, file: str = "", command: tuple[str, ...] = ()) -> None:
        self.servers = servers
        self.file = file
        self.command = command
        self._logins: dict[str, Login] = {}

    def login_for(self, server: str, user: str | None) -> Login:
        """Return the Login of a server.

        `user` is the user name in its URL, which is used if the source returns only a password.
        """
        # The probes show this name, and the command's first word may be a misplaced `PASSWORD=…`.
        program = self.command[0].partition("=")[0] if self.command else ""
        name = f"the credentials file {self.file}" if self.file else f"the credentials command {program}"
        read = partial(_read_file, self.file) if self.file else partial(_run_command, self.command, server)
        # Only the first Login for a server is kept, so that all its connections share the credentials.
        return self._logins.setdefault(server, Login(name, partial(_words, name, read, user), is_cheap=bool(self.file)))


def _words(name: str, read: Callable[[], bytes], user: str | None) -> tuple[str | bytes, ...]:
    """Read a source, and return the arguments of AUTH.

    The source returns a line with the password, optionally preceded by a line with the user.
    """
    try:
        given = read()
    except OSError as error:
        raise TransportDownError(f"{name}: {error.strerror or error}") from None
    if len(given) > _LOGIN_BYTES:
        raise TransportDownError(f"{name} returned more than {_LOGIN_BYTES} bytes")
    try:
        lines = decode_text(given).encode().splitlines()
    except ValueError as error:
        raise TransportDownError(f"{name}: {error}") from None
    while lines and not lines[-1].strip():  # Editors leave empty lines at the end, some with spaces.
        lines.pop()
    if len(lines) not in (1, 2) or not all(lines):
        expected = "a password, or a user and a password on two lines"
        raise TransportDownError(f"{name} returned {_describe(lines)}; expected {expected}")
    return (user, *lines) if user and len(lines) == 1 else tuple(lines)


def _describe(lines: list[bytes]) -> str:
    """Describe invalid output without quoting it."""
    if len(lines) > 2:
        return f"{len(lines)} lines"
    return "an empty line" if lines else "nothing"


def _read_file(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read(_LOGIN_BYTES + 1)


def _run_command(command: tuple[str, ...], server: str) -> bytes:
    """Run a command without a shell or terminal, and return its output. Raises OSError if it fails."""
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
        # The pipe may never reach EOF if the command leaves an agent running, so wait for the command to exit.
        pipe = child.stdout.fileno()
        os.set_blocking(pipe, False)
        # The command has a session of its own, so it would outlive this process unless it is killed at exit.
        end = atexit.register(partial(_end_group, child, os.getpid()))
        while code is None and time.monotonic() < until:
            with suppress(subprocess.TimeoutExpired):
                code = child.wait(_READ_SECONDS)
            with suppress(BlockingIOError):
                given.extend(os.read(pipe, _LOGIN_BYTES + 1))
            if len(given) > _LOGIN_BYTES:
                break
        if code is None:
            end()
        atexit.unregister(end)
    if code == 0 or len(given) > _LOGIN_BYTES:  # The caller rejects output that is too long.
        return bytes(given)
    if code is None:
        raise OSError(f"it did not exit within {ASK_SECONDS:g} s")
    raise OSError(f"it exited with code {code}; run it manually to see why")


def _end_group(child: subprocess.Popen[bytes], parent: int) -> None:
    """Kill a command and its process group.

    Do nothing if this process is a fork of the one that started the command.
    """
    if os.getpid() == parent:
        with suppress(OSError):
            if hasattr(os, "killpg"):
                os.killpg(child.pid, signal.SIGKILL)
            else:
                child.kill()


def _reset_inherited_fetches() -> None:
    _no_fork.release()  # The lock was taken before the fork, so the child has it too.
    for login in _logins:
        login.reset_fetch_state()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_no_fork.acquire, after_in_parent=_no_fork.release, after_in_child=_reset_inherited_fetches
    )
