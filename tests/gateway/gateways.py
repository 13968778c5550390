"""Gateways for tests, on a thread or in a subprocess, and a client that returns raw replies."""

import asyncio
import json
import os
import socket
import subprocess
import sys
import threading
from concurrent.futures import Future
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from redpaxos.cli.demo.redis_server import start_child
from redpaxos.gateway.passwords import make_hash
from redpaxos.gateway.resp import ReplySplitter, word_list
from redpaxos.gateway.serving.loops import run_on_new_loop
from redpaxos.gateway.serving.options import GatewayOptions
from redpaxos.gateway.serving.server import Gateway
from tests.helpers.servers import find_server

DEADLINE_SECONDS = 30.0


def encoded(*words):
    """Return a request. Words may be text and numbers too."""
    return word_list([word if isinstance(word, bytes) else str(word).encode() for word in words])


def write_users(path, **users):
    """Replace a users file atomically: write_users(path, shop={"password": "two", "keys": ["shop:"]})."""
    lines = []
    for name, fields in users.items():
        password = fields["password"]
        hashed = password if password.startswith("scrypt:") else make_hash(password.encode(), cost=10)
        lines += [
            f"[users.{name}]",
            *(f"{key} = {json.dumps(value)}" for key, value in fields.items() if key != "password"),
        ]
        lines.append(f'password = "{hashed}"')
    draft = Path(f"{path}.new")
    draft.write_text("\n".join(lines))
    draft.replace(path)
    return str(path)


def children_of(pid):
    """Return the ids of a process's children."""
    if sys.platform == "linux":  # A slim image has no `ps`.
        return [int(word) for path in Path(f"/proc/{pid}/task").glob("*/children") for word in path.read_text().split()]
    return list(map(int, subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False).stdout.split()))


class RawClient:
    """One connection. `client("GET", "a")` returns the reply's bytes, or b"" if the server has closed it."""

    def __init__(self, number):
        self.socket = socket.create_connection(("127.0.0.1", number), DEADLINE_SECONDS)
        self._splitter = ReplySplitter()
        self._replies = []

    def __call__(self, *words):
        self.send(*words)
        return self.read()

    def send(self, *words):
        self.socket.sendall(encoded(*words))

    def read(self):
        while not self._replies:
            try:
                data = self.socket.recv(1 << 20)
            except ConnectionResetError:
                return b""
            if not data:
                return b""
            self._replies = self._splitter.feed(data)
        return self._replies.pop(0)

    def close(self):
        self.socket.close()


class _Reachable:
    """What both kinds of gateway offer. `number` is the TCP port, and `http` the address for HTTP if there is one."""

    def __init__(self):
        self._clients = ExitStack()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.close()

    def raw(self):
        """Return a new RawClient, which is closed with the gateway."""
        client = RawClient(self.number)
        self._clients.callback(client.close)
        return client

    def redis(self, **options):
        """Return a redis-py client that never retries, and is closed with the gateway."""
        defaults = {"retry": Retry(NoBackoff(), 0), "socket_timeout": DEADLINE_SECONDS}
        return self._clients.enter_context(redis.Redis("127.0.0.1", self.number, **defaults | options))

    def _note_addresses(self, listen, http):
        self.number = int(listen.rpartition(":")[2])
        self.http = http


class ThreadGateway(_Reachable):
    """A gateway in this process. `connect` returns its client, and the options are those of GatewayOptions.

    Its deadline is long. A test of the default deadlines passes `deadline_seconds=None`.
    """

    def __init__(self, connect, **options):
        super().__init__()
        defaults = {"listen": "127.0.0.1:0", "redis_server_path": find_server(), "deadline_seconds": DEADLINE_SECONDS}
        self.port = Gateway(GatewayOptions(**defaults | options))
        self._up = Future()
        run = partial(run_on_new_loop, self._run(connect), has_tls=bool(options.get("tls_cert_file")))
        self._thread = threading.Thread(target=run, daemon=True)
        self._thread.start()
        self._note_addresses(*self._up.result(DEADLINE_SECONDS))
        self.counts = self.port.parts.counts

    async def _run(self, connect):
        self._loop = asyncio.get_running_loop()
        try:
            await self.port.run(connect, lambda *addresses: self._up.set_result(addresses))
        except Exception as error:
            self._up.set_exception(error)  # After the start this raises, and pytest reports that.

    def calculator_pid(self):
        (pid,) = children_of(self.port.parts.embedded_redis._process._guard.pid)  # noqa: SLF001
        return pid

    def stop(self):
        """Stop the gateway as SIGTERM does, and leave its clients open."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self.port.stop)
            self._thread.join(DEADLINE_SECONDS)
        assert not self._thread.is_alive()

    def close(self):
        self._clients.close()
        self.stop()


class ProcessGateway(_Reachable):
    """`redpaxos gateway run` with these further arguments. Its log goes to this process's standard error."""

    def __init__(self, url, cluster, *arguments, number=0, program=(sys.executable, "-m", "redpaxos", "gateway")):
        super().__init__()
        command = [*program, "run", "--redis", url, "--cluster", cluster, "-o", "json"]
        command += ["--listen", f"127.0.0.1:{number}", "--redis-server-path", find_server(), *arguments]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("REDPAXOS_")}
        self.process = start_child(command, subprocess.PIPE, errors=2, environment=environment)
        with self.process.stdout as output:
            up = json.loads(output.readline())
        self._note_addresses(up["listen"], up["http"])

    def calculator_pid(self):
        (shell,) = children_of(self.process.pid)
        (pid,) = children_of(shell)
        return pid

    def close(self):
        self._clients.close()
        self.process.kill()
        self.process.wait()
