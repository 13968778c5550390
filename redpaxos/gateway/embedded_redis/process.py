"""Start, communicate with and stop the embedded Redis process.

One connection carries commands. A second one receives everything that is published: the commands' messages, the
server's keyspace events, and *markers*. Computations publish the markers to divide this stream into *sections*.
"""

import asyncio
import os
import secrets
import signal
import socket
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import hiredis

from redpaxos.errors import NotDoneError
from redpaxos.gateway import limits, resp
from redpaxos.gateway.commands import IN_SCRIPTS, SCRIPT_COMMANDS
from redpaxos.gateway.embedded_redis.framing import Exchange

type Section = list[tuple[bytes, bytes]]
"""The (channel, message) pairs that were published between two markers."""

MARK_CHANNEL = secrets.token_hex(8).encode()
"""A random name, so that no script can forge a marker."""
SCRIPT_USER = b"script"

# The shell kills the server when its standard input closes, which the kernel does however the gateway exits. Unlike a
# parent-death signal, this is portable. The program may be a wrapper that started the server, so the last line kills
# the rest of the shell's process group.
_GUARD = f"""
ulimit -c 0
ulimit -d {limits.EMBEDDED_REDIS_BYTES // 1024} 2>/dev/null
"$@" &
read -r _
kill -9 $!
wait
kill -9 0
"""
_SETTINGS = {
    "port": "0",
    "dir": "/",
    "save": "",
    "appendonly": "no",
    "logfile": os.devnull,
    "databases": "1",
    "notify-keyspace-events": "EA",
    "slowlog-log-slower-than": "-1",
    "crash-log-enabled": "no",
    "crash-memcheck-enabled": "no",
}
_START_SECONDS = 10.0
_POLL_SECONDS = 0.005
_CHUNK_BYTES = 64 * 1024
# The path of a Unix socket has at most 103 bytes on macOS. "/redpaxos-port-12345678/socket" takes 30.
_LONGEST_DIRECTORY_BYTES = 103 - 30


class EmbeddedRedisProcess:
    """One server process. It handles one request at a time, and then calls `on_answer` or `on_failure`."""

    def __init__(
        self, on_answer: Callable[[list[bytes], list[Section]], None], on_failure: Callable[[str], None]
    ) -> None:
        self._on_answer = on_answer
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._guard: subprocess.Popen[bytes] | None = None
        self._commands = socket.socket(socket.AF_UNIX)
        self._events = socket.socket(socket.AF_UNIX)
        self._event_parser = hiredis.Reader(protocolError=ValueError)
        # The state of the request in flight:
        self._unsent = b""
        self._exchange: Exchange | None = None
        self._sections: list[Section] = [[]]  # The last section is still open.
        self._section_count = 0
        self._received_bytes = 0

    async def start(self, program: str) -> None:
        """Start and configure the server. Raises NotDoneError with the reason if that fails."""
        try:
            async with asyncio.timeout(_START_SECONDS):
                await self._start(program)
        except (OSError, resp.ProtocolError) as error:
            self.close()
            reason = "it does not answer" if isinstance(error, TimeoutError) else str(error)
            advice = "the gateway needs Redis or Valkey 7 or newer"
            raise NotDoneError(f"the embedded Redis {program} did not start: {reason}; {advice}") from error
        except BaseException:
            self.close()
            raise
        self._loop.add_reader(self._commands, self._on_readable, self._read_outputs)
        self._loop.add_reader(self._events, self._on_readable, self._read_events)

    def ask(self, commands: list[bytes], section_count: int) -> None:
        """Send commands. The response consists of each command's output and `section_count` sections."""
        self._exchange = Exchange(commands)
        self._section_count = section_count
        self._received_bytes = 0
        self._unsent = self._exchange.request
        self._send()
        if self._unsent:
            self._loop.add_writer(self._commands, self._send_rest)

    def close(self) -> None:
        """Kill the server; idempotent."""
        for connection in (self._commands, self._events):
            if connection.fileno() >= 0:
                self._loop.remove_reader(connection)
                self._loop.remove_writer(connection)
                connection.close()
        if self._guard is not None:
            self._guard.communicate()  # Closes the standard input, and waits until the shell has killed the server.
            with suppress(ProcessLookupError, PermissionError):  # The shell itself may have been killed first.
                os.killpg(self._guard.pid, signal.SIGKILL)
            self._guard = None

    # ---- starting ----------------------------------------------------------------------------------------------------

    async def _start(self, program: str) -> None:
        # Only this user can enter the directory. It is removed once the gateway has connected, so no one else can.
        is_long = len(os.fsencode(tempfile.gettempdir())) > _LONGEST_DIRECTORY_BYTES
        with tempfile.TemporaryDirectory(prefix="redpaxos-port-", dir="/tmp" if is_long else None) as directory:
            path = os.path.join(directory, "socket")
            output = Path(directory, "output")
            self._spawn(program, path, output)
            while not _is_listening(path):
                if error_output := output.read_text(errors="replace").strip():
                    await asyncio.sleep(10 * _POLL_SECONDS)  # Wait for the rest of the error, or for the socket.
                    if not _is_listening(path):
                        raise OSError(" ".join((output.read_text(errors="replace") or error_output).split()))
                await asyncio.sleep(_POLL_SECONDS)
            for connection in (self._commands, self._events):
                connection.setblocking(False)
                await self._loop.sock_connect(connection, path)
        allowed = [b"+" + command for command in (*IN_SCRIPTS, *SCRIPT_COMMANDS)]
        await self._set_up(self._commands, [b"ACL", b"SETUSER", SCRIPT_USER, b"on", b"nopass", b"&*", *allowed])
        await self._set_up(self._events, [b"PSUBSCRIBE", b"*"])
        await self._set_up(self._events, [b"SUBSCRIBE", b""])  # A star does not match the empty name.

    def _spawn(self, program: str, path: str, output: Path) -> None:
        settings = _SETTINGS | {"unixsocket": path}
        options = [word for name, value in settings.items() for word in (f"--{name}", value)]
        with output.open("wb") as errors:
            # An empty environment hides credentials from the server, and a new session shields it from Ctrl-C.
            self._guard = subprocess.Popen(
                ["/bin/sh", "-c", _GUARD, "redpaxos-calculator", program, *options],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=errors,
                env={},
                start_new_session=True,
            )

    async def _set_up(self, connection: socket.socket, words: list[bytes]) -> None:
        """Send one command, and wait for its reply. Raises OSError if the reply is an error."""
        await self._loop.sock_sendall(connection, resp.word_list(words))
        splitter = resp.ReplySplitter()
        replies: list[bytes] = []
        while not replies:
            data = await self._loop.sock_recv(connection, _CHUNK_BYTES)
            if not data:
                raise OSError("it exited")
            replies = splitter.feed(data)
        if replies[0].startswith(b"-"):
            raise OSError(replies[0][1:].decode(errors="replace").strip())

    # ---- communicating -----------------------------------------------------------------------------------------------

    def _send(self) -> None:
        try:
            self._unsent = self._unsent[self._commands.send(self._unsent) :]
        except BlockingIOError:
            return
        except OSError:
            self._unsent = b""  # The server has exited, which the reader also detects.

    def _send_rest(self) -> None:
        self._send()
        if not self._unsent:
            self._loop.remove_writer(self._commands)

    def _on_readable(self, read: Callable[[], None]) -> None:
        """Read from a connection, and notify the owner if the response is complete or the server has failed."""
        try:
            read()
        except BlockingIOError:
            return
        except (OSError, ValueError, resp.ProtocolError) as error:
            self._on_failure(str(error))
            return
        has_sections = len(self._sections) > self._section_count
        if has_sections and self._exchange is not None and self._exchange.is_complete:
            outputs = self._exchange.outputs
            *sections, unfinished = self._sections
            self._exchange = None
            self._sections = [unfinished]
            self._on_answer(outputs, sections)

    def _read_outputs(self) -> None:
        data = self._receive(self._commands)
        if self._exchange is None:
            raise resp.ProtocolError("the embedded Redis sent output while it was idle")
        self._exchange.feed(data)

    def _read_events(self) -> None:
        data = self._receive(self._events)
        self._event_parser.feed(data, 0, len(data))
        for *_, channel, message in iter(self._event_parser.gets, False):
            if channel == MARK_CHANNEL:
                self._sections.append([])
            else:
                self._sections[-1].append((channel, message))

    def _receive(self, connection: socket.socket) -> bytes:
        data = connection.recv(_CHUNK_BYTES)
        if not data:
            raise OSError(
                f"the embedded Redis exited, possibly at its memory limit of {limits.EMBEDDED_REDIS_BYTES} bytes"
            )
        self._received_bytes += len(data)
        if self._received_bytes > limits.RESULT_BYTES:
            raise OSError(f"the result has more than {limits.RESULT_BYTES} bytes")
        return data


def _is_listening(path: str) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(path) == 0
