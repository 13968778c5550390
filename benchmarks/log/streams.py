"""A Redis stream on a primary with two replicas, all with `appendfsync always`."""

import os
import re
import select
import shutil
import socket
import subprocess
from collections import deque
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from benchmarks.load.wire import command
from benchmarks.log.base import BLANK_ID, BLANK_STREAM, Limit, Load, open_connection, receive, retry, with_new_ids
from benchmarks.systems.redis_always import SYNCED, durability, server_version
from tests.helpers.servers import RedisServer, ServerError, server_of_the_wheel

_WAITAOF_VERSION = (7, 2)
# Waits until the primary and one replica have synced, which is a quorum. The reply has the two counts.
# WAIT comes first, because otherwise a replica gets WAITAOF's question together with the writes, and answers too early.
_WAIT = command(b"WAIT", b"1", b"0") + command(b"WAITAOF", b"1", b"1", b"0")
_WAIT_REPLIES = (b"*2\r\n:1\r\n:1\r\n", b"*2\r\n:1\r\n:2\r\n")
# WAITAOF blocks its connection, so several connections alternate.
_CONNECTION_COUNT = 2
# A replica reports its sync when it is asked, or else once a second. It may be asked before it has synced, so a waiting
# publisher asks again after this long. Otherwise a round would measure that second.
_NUDGE_SECONDS = 0.02
_NUDGE = command(b"SET", b"nudge", b"1") + command(b"WAIT", b"2", b"1")
_TOTAL_LENGTH = """
    local total = 0
    for _, key in ipairs(redis.call('KEYS', 'log*')) do total = total + redis.call('XLEN', key) end
    return total
"""


def find_streams_servers() -> dict[str, str]:
    """Return a Redis and a Valkey that support WAITAOF, by product name, if they exist.

    The program in STREAMS_SERVER takes precedence over the installed ones.
    """
    names = [os.environ.get("STREAMS_SERVER", ""), "redis-server", "valkey-server"]
    with suppress(ServerError):
        names.append(server_of_the_wheel())
    programs: dict[str, str] = {}
    for program in filter(None, map(shutil.which, names)):
        output = subprocess.run([program, "--version"], check=False, capture_output=True, text=True).stdout
        version = re.search(r"v=(\d+)\.(\d+)", output)
        if version is not None and (int(version[1]), int(version[2])) >= _WAITAOF_VERSION:
            programs.setdefault("Valkey" if output.startswith("Valkey") else "Redis", program)
    return programs


class _Server(RedisServer):
    def __init__(self, program: str, directory: Path, *options: str) -> None:
        directory.mkdir(parents=True)
        # An AOF rewrite would affect only some of the rounds.
        steady = ("--auto-aof-rewrite-percentage", "0", "--repl-diskless-sync-delay", "0")
        super().__init__(*SYNCED, *steady, "--dir", str(directory), *options)
        self._own_program = program

    def _program(self) -> list[str]:
        return [self._own_program]


class StreamsLog:
    """Three servers. A batch is a transaction."""

    def __init__(self, directory: Path, program: str) -> None:
        self._directory = directory.absolute()
        self._program = program
        self._servers = ExitStack()

    def open(self) -> None:
        """Start the servers, and wait until both replicas confirm a sync."""
        self._primary = self._servers.enter_context(_Server(self._program, self._directory / "primary"))
        for name in ("replica-1", "replica-2"):
            options = ("--replicaof", "127.0.0.1", str(self._primary.port))
            self._servers.enter_context(_Server(self._program, self._directory / name, *options))
        retry(self._are_replicas_synced, "both replicas confirm a sync")

    def close(self) -> None:
        """Stop the servers."""
        self._servers.close()

    def about(self) -> Mapping[str, str]:
        """Return the version and the durability settings."""
        return {"version": server_version(self._primary), "durable": durability(self._primary)}

    def append(self, load: Load, may_send: Limit) -> int:
        """Send each connection's share of the requests in one pipeline, which ends with WAITAOF."""
        value = (b"value", load.value)
        key = b"log-" + BLANK_STREAM if load.has_streams else b"log"
        template = command(b"XADD", key, b"*", b"id", BLANK_ID, *value)
        if load.value_count > 1:
            further = command(b"XADD", b"log", b"*", *value) * (load.value_count - 1)
            template = command(b"MULTI") + template + further + command(b"EXEC")
        connection_count = min(_CONNECTION_COUNT, load.request_count)
        share_count = load.request_count // connection_count
        sent_count = 0
        with ExitStack() as stack:
            idle = [stack.enter_context(open_connection(self._primary.url)) for _ in range(connection_count)]
            nudging = stack.enter_context(open_connection(self._primary.url))
            waiting: deque[socket.socket] = deque()
            while True:
                while idle and may_send(sent_count):
                    waiting.append(idle.pop())
                    waiting[-1].sendall(with_new_ids(template, share_count) + _WAIT)
                    sent_count += share_count
                if not waiting:
                    return sent_count * load.value_count
                _await_sync(waiting[0], nudging)
                idle.append(waiting.popleft())

    def entry_count(self) -> int:
        """Return the total length of the streams."""
        return int(self._primary.cli("EVAL", _TOTAL_LENGTH, "0"))

    def _are_replicas_synced(self) -> bool:
        with open_connection(self._primary.url) as connection:
            connection.sendall(command(b"SET", b"ready", b"1"))
            receive(connection)
            connection.sendall(command(b"WAITAOF", b"1", b"2", b"200"))
            return receive(connection).endswith(b":2\r\n")


def _await_sync(connection: socket.socket, nudging: socket.socket) -> None:
    """Read up to the reply to WAITAOF."""
    tail = b""
    while not tail.endswith(_WAIT_REPLIES):
        while not select.select([connection], [], [], _NUDGE_SECONDS)[0]:
            nudging.sendall(_NUDGE)
        tail = tail[-len(_WAIT_REPLIES[0]) :] + receive(connection)
