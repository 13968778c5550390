"""A nats-server with its default settings on the loopback, and clusters that use it through the example transport."""

import json
import signal
import socket
from pathlib import Path

from redpaxos.cli.demo.redis_server import start_child
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.servers import free_port, freeze

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"


class NatsServer:
    """It keeps its port across restarts."""

    def __init__(self, directory, program="nats-server"):
        self.port = free_port()
        self.url = f"nats://127.0.0.1:{self.port}"
        self._directory = directory
        self._program = program
        self._process = None

    def start(self, *options):
        """Start the server, and wait until it listens."""
        command = [self._program, "--addr", "127.0.0.1", "--port", str(self.port), *options]
        with (self._directory / "nats.txt").open("ab") as log:
            self._process = start_child(command, log.fileno())
        eventually(self._is_listening)

    def configure(self, **settings):
        """Start the server with these settings, or make the running server reload them."""
        file = self._directory / f"nats-{self.port}.conf"
        file.write_text("".join(f"{name}: {json.dumps(value)}\n" for name, value in settings.items()))
        if self._process is None or self._process.poll() is not None:
            self.start("--config", str(file))
        else:
            self._process.send_signal(signal.SIGHUP)

    def freeze(self):
        """Suspend the server, whose connections stay open."""
        freeze(self._process.pid)

    def close(self):
        """Kill the server."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def cluster(self, layout, name="test"):
        """Return a cluster on this server. Start its processes by name."""
        prefix = ("env", f"PYTHONPATH={EXAMPLES}")
        return Cluster(self, self._directory, name=name, url=self.url, inside=lambda _: prefix, layout=layout)

    def _is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0
