"""`python -m benchmarks transports`: six actor processes on the example transport for NATS, and on Redis."""

import os
import socket
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

import redpaxos
from benchmarks.documents import varied_texts
from benchmarks.load.stencil import stencil
from benchmarks.load.wire import command, open_connection, receive
from benchmarks.report import markdown, ratio, rounded, short_version
from benchmarks.systems.base import direct
from benchmarks.systems.jetstream import NATS_PROGRAM, nats_version
from benchmarks.systems.processes import ProcessError
from benchmarks.systems.redpaxos_cluster import CLUSTER, RedpaxosCluster
from tests.helpers.cluster import ACTORS, eventually, is_settled
from tests.helpers.nats_server import EXAMPLES, NatsServer

_LOADS = {"one at a time": 1, "1,000 in flight": 1000}
_BLANK_ID = b"#" * 36
_BLANK_VALUE = b"=" * 64
_PROPOSAL = b'{"id":"%b","value":%b}' % (_BLANK_ID, _BLANK_VALUE)
_CHOSEN, _REJECTED, _PING = b'"revision":', b'"reason":', b"PING\r\n"
# This many bytes of a chunk are searched again with the next one, because a marker may span both.
_TAIL_BYTES = 32


class _Publisher(NamedTuple):
    """Plain sockets, which count the answers without parsing them."""

    server: str
    sending: socket.socket
    listening: socket.socket
    template: bytes  # A request with a blank id and value.


def compare_transports(round_count: int, seconds: float) -> Iterator[str]:
    """Run each load on both clusters in interleaved rounds, and yield the table of results."""
    rows = []
    with (
        tempfile.TemporaryDirectory() as directory,
        _on_redis(Path(directory)) as on_redis,
        _on_nats(Path(directory)) as on_nats,
    ):
        publishers = (on_redis, on_nats)
        for publisher in publishers:
            _rate(publisher, 100, seconds)  # A warm-up.
        for name, count in _LOADS.items():
            rounds = [[_rate(publisher, count, seconds) for publisher in publishers] for _ in range(round_count)]
            redis, nats = zip(*rounds, strict=True)
            rows.append([name, rounded(median(redis)), rounded(median(nats)), ratio(nats, redis)])
    yield markdown(["proposals", *(f"values/s on {each.server}" for each in publishers), "NATS / Redis"], rows)


@contextmanager
def _on_redis(directory: Path) -> Iterator[_Publisher]:
    prefix = f"redpaxos:{CLUSTER}:".encode()
    with closing(RedpaxosCluster(directory / "redis", route=direct, client_count=0, layout=ACTORS)) as cluster:
        cluster.open()
        with open_connection(cluster.url) as sending, open_connection(cluster.url) as listening:
            sending.sendall(command(b"CLIENT", b"REPLY", b"OFF"))
            for name in (b"chosen", b"rejected"):
                listening.sendall(command(b"SUBSCRIBE", prefix + name))
                receive(listening)
            template = command(b"PUBLISH", prefix + b"propose", _PROPOSAL)
            yield _Publisher(short_version(cluster.about()["server"]), sending, listening, template)


@contextmanager
def _on_nats(directory: Path) -> Iterator[_Publisher]:
    prefix = f"redpaxos.{CLUSTER}.".encode()
    name = f"NATS {short_version(nats_version())}"
    with ExitStack() as stack:
        server = stack.enter_context(closing(NatsServer(directory, str(NATS_PROGRAM))))
        server.start()
        actors = stack.enter_context(closing(server.cluster(ACTORS, CLUSTER)))
        actors.start(*actors.roles)
        sys.path.append(str(EXAMPLES))
        with redpaxos.connect(server.url, cluster=CLUSTER) as client:
            eventually(lambda: is_settled(client.status(timeout=0.3), actors.roles))
        connection = stack.enter_context(open_connection(server.url))
        receive(connection)  # The server's INFO.
        connection.sendall(b'CONNECT {"verbose":false}\r\n')
        connection.sendall(b"SUB %bchosen 1\r\nSUB %brejected 2\r\n" % (prefix, prefix))
        template = b"PUB %bpropose %d\r\n%b\r\n" % (prefix, len(_PROPOSAL), _PROPOSAL)
        yield _Publisher(name, connection, connection, template)


def _rate(publisher: _Publisher, count: int, seconds: float) -> float:
    """Keep `count` proposals in flight for this long, wait for all answers, and return their rate."""
    began = time.monotonic()
    sent_count = 0
    chosen_count = 0
    tail = b""
    while True:
        free_count = count - sent_count + chosen_count
        if free_count > 0 and time.monotonic() < began + seconds:
            publisher.sending.sendall(_new_requests(publisher.template, free_count))
            sent_count += free_count
        if chosen_count >= sent_count:
            return sent_count / (time.monotonic() - began)
        data = tail + receive(publisher.listening)
        chosen_count += data.count(_CHOSEN) - tail.count(_CHOSEN)
        if _REJECTED in data:
            raise ProcessError(f"a proposal was refused: {data[data.index(_REJECTED) :][:200]!r}")
        if data.count(_PING) > tail.count(_PING):
            publisher.listening.sendall(b"PONG\r\n")
        tail = data[-_TAIL_BYTES:]


def _new_requests(template: bytes, count: int) -> bytes:
    """Return `count` copies of a request, each with a random id and its own value."""
    blank = stencil(template, [_BLANK_ID, _BLANK_VALUE])
    random_bytes = len(_BLANK_ID) // 2
    ids = os.urandom(random_bytes * count).hex(" ", random_bytes).encode().split()
    return b"".join([blank % fields for fields in zip(ids, varied_texts(len(_BLANK_VALUE)), strict=False)])
