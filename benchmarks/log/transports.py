"""`python -m benchmarks transports`: six actor processes on the example transport for NATS, and on Redis."""

import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

import redpaxos
from benchmarks.log.base import Answers, Limit, Load, keep_in_flight, open_connection, receive
from benchmarks.log.redpaxos_log import RedpaxosLog, proposal_template
from benchmarks.report import markdown
from benchmarks.systems.checkout import THIS_CHECKOUT
from benchmarks.systems.redpaxos_cluster import CLUSTER
from tests.helpers.cluster import ACTORS, eventually, is_settled
from tests.helpers.nats_server import EXAMPLES, NatsServer

_LOADS = {"one at a time": Load(1), "1,000 in flight": Load(1000), "10 batches of 100": Load(10, 100)}
_PREFIX = f"redpaxos.{CLUSTER}.".encode()


class NatsLog:
    """Six actor processes and one nats-server."""

    def __init__(self, directory: Path, program: str) -> None:
        self._server = NatsServer(directory, program)
        self._actors = self._server.cluster(ACTORS, CLUSTER)

    def open(self) -> None:
        """Start the server and the actors, and wait until they are settled."""
        self._server.start()
        self._actors.start(*self._actors.roles)
        sys.path.append(str(EXAMPLES))
        with redpaxos.connect(self._server.url, cluster=CLUSTER) as client:
            eventually(lambda: is_settled(client.status(timeout=0.3), self._actors.roles))

    def close(self) -> None:
        """Stop the actors and the server."""
        self._actors.close()
        self._server.close()

    def append(self, load: Load, may_send: Limit) -> int:
        """Publish proposals, and count their entries on `chosen`."""
        proposal = proposal_template(load)
        template = b"PUB %bpropose %d\r\n%b\r\n" % (_PREFIX, len(proposal), proposal)
        with open_connection(self._server.url) as connection:
            receive(connection)  # The server's INFO.
            connection.sendall(b'CONNECT {"verbose":false}\r\n')
            connection.sendall(b"SUB %bchosen 1\r\nSUB %brejected 2\r\n" % (_PREFIX, _PREFIX))
            answers = Answers(connection, b'"revision":', load.value_count, b'"reason":', (b"PING\r\n", b"PONG\r\n"))
            return load.value_count * keep_in_flight(connection, template, answers, load.request_count, may_send)


def transports_table(program: str, round_count: int, seconds: float) -> str:
    """Run each load on both clusters in interleaved rounds, and return the table of results."""
    rows = []
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        logs = (RedpaxosLog(directory / "redis", THIS_CHECKOUT, ACTORS), NatsLog(directory, program))
        for log in logs:
            stack.enter_context(closing(log)).open()
            _rate(log, Load(100), seconds)  # A warm-up.
        for name, load in _LOADS.items():
            rounds = [[_rate(log, load, seconds) for log in logs] for _ in range(round_count)]
            rates = [f"{median(own):,.0f}" for own in zip(*rounds, strict=True)]
            ratios = [nats / redis for redis, nats in rounds]
            rows.append([name, *rates, f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"])
    return markdown(["proposals", "values/s on Redis", "values/s on NATS", "NATS / Redis"], rows)


def _rate(log: RedpaxosLog | NatsLog, load: Load, seconds: float) -> float:
    began = time.monotonic()
    count = log.append(load, lambda sent: not sent or time.monotonic() < began + seconds)
    return count / (time.monotonic() - began)
