"""`redpaxos trace` as a process, beside real nodes and a real server."""

import json
import os
import re
import signal
from contextlib import contextmanager

import pytest
from click.testing import CliRunner

from redpaxos.channels.names import Channels
from redpaxos.cli import cli
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.codec import Codec, Envelope, GroupMessage
from redpaxos.protocol.messages.wire import Prepare
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.command_line import DEADLINE_SECONDS, Output
from tests.helpers.forks import Fork
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes]


@contextmanager
def tracing(server, *options, is_read=True):
    """Yield the process, its output and its errors, once it listens."""
    (out, to_out), (log, to_log) = os.pipe(), os.pipe()
    process = Fork(["trace", "--cluster", "test", "--redis", server.unix_url, *options], to_out, errors=to_log)
    os.close(to_out)
    os.close(to_log)
    pipe, errors = os.fdopen(out, "rb"), Output(os.fdopen(log, "rb"))
    output = Output(pipe) if is_read else pipe
    try:
        errors.await_text("tracing cluster test")
        yield process, output, errors
    finally:
        process.kill()
        process.wait(DEADLINE_SECONDS)
        errors.await_end()
        if is_read:
            output.await_end()
        pipe.close()


def chosen(output, value):
    """Return the ballot at which the trace shows that a value is chosen."""
    pattern = re.compile(rf"chosen +(\S+) slot \d+ .*{value}")
    eventually(lambda: bool(pattern.search(output.read_text())))
    return pattern.findall(output.read_text())[-1]


def prepare(server, number, secret=b""):
    channel = Channels("test").outgoing("acceptors", "n1")
    envelope = Envelope("test", "n1", "log", "id", 1, number, (GroupMessage("log", Prepare(Ballot(number, "n1"), 0)),))
    server.cli("PUBLISH", channel, Codec("test", secret).encode(envelope, channel))


@pytest.mark.parametrize(
    "options",
    [
        pytest.param((), id="now"),
        pytest.param(("--rename-command", "PSUBSCRIBE", ""), id="without patterns", marks=pytest.mark.prove),
    ],
)
def test_it_shows_a_put_and_the_election_after_a_kill(tmp_path, options):
    with (
        RedisServer(*options) as server,
        tracing(server) as (process, output, errors),
        Cluster(server, tmp_path) as cluster,
    ):
        cluster.start()
        with cluster.client() as client:
            client.kv.put("shop", "open", timeout=20)
            cluster.kill(chosen(output, "put shop open").partition(".")[2])
            client.kv.put("shop", "closed", timeout=20)
        ballot = chosen(output, "put shop closed")
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_SECONDS) == 130
    kinds = [line.split()[4] for line in output.read_text().splitlines() if line.split()[5] == ballot]
    assert [kind for kind in dict.fromkeys(kinds) if kind != "refused"] == [
        "prepare",
        "promise",
        "accept",
        "accepted",
        "chosen",
    ]
    assert "heartbeat" not in output.read_text()
    assert "skipping" not in errors.read_text()


@pytest.mark.parametrize(
    "options", [(), ("--rename-command", "PSUBSCRIBE", "")], ids=["with patterns", "without patterns"]
)
def test_it_shows_a_proposal_to_the_thrifty_quorum(tmp_path, options):
    pattern = re.compile(r"n\d +-> n\d +accept .*put shop open")

    def is_shown():
        for _ in range(3):
            client.kv.put("shop", "open", timeout=20)
        return bool(pattern.search(output.read_text()))

    with RedisServer(*options) as server, tracing(server) as (_, output, errors), Cluster(server, tmp_path) as cluster:
        cluster.start()
        with cluster.client() as client:
            eventually(is_shown)
    assert "skipping" not in errors.read_text()


def test_it_writes_json_or_a_diagram_ends_after_a_count_and_publishes_nothing_to_the_cluster():
    with RedisServer() as server:
        server.cli("ACL", "SETUSER", "default", "-publish", "(+publish &redpaxos:heartbeat:*)")
        with (
            tracing(server, "-o", "json", "--count", "1") as (first, records, _),
            tracing(server, "--ladder") as (_, ladder, _),
        ):
            assert server.cli("ACL", "LOG") == []
            server.cli("ACL", "SETUSER", "default", "+publish")
            prepare(server, 1)
            assert first.wait(DEADLINE_SECONDS) == 0
            ladder.await_text("* prepare 1.n1 from slot 0")
    record = json.loads(records.read_text())
    assert record.pop("time") > 0
    assert record == {
        "kind": "prepare",
        "from": "n1",
        "to": "acceptors",
        "group": "log",
        "ballot": [1, "n1"],
        "slot": 0,
        "inferred": False,
    }


def test_it_says_once_that_the_secret_is_wrong_and_continues_after_a_restart_of_the_server(tmp_path):
    (secret := tmp_path / "secret").write_bytes(b"s" * 32)
    with RedisServer() as server, tracing(server, "--secret-file", str(secret)) as (_, output, errors):
        prepare(server, 1)
        prepare(server, 2, b"wrong")
        errors.await_text("use the same --secret-file")
        server.restart()
        errors.await_text("connected again")
        prepare(server, 3, secret.read_bytes())
        output.await_text("prepare   3.n1")
        assert (len(output.read_text().splitlines()), errors.read_text().count("skipping")) == (1, 1)


def test_it_ends_when_its_reader_does_even_if_nothing_happens(redis_server):
    with tracing(redis_server, "--decree", "none", is_read=False) as (process, pipe, errors):
        pipe.close()
        assert process.wait(DEADLINE_SECONDS) == 141
    assert "Traceback" not in errors.read_text()


@pytest.mark.parametrize(
    ("options", "code", "text"),
    [
        ("--decree a --slot 1", 2, "only one of"),
        ("--ladder -o json", 2, "--ladder requires text"),
        ("--node acceptors", 2, "not a valid name"),
        ("--count 0", 2, "--count"),
        ("", 4, "Redis is running"),
    ],
)
def test_what_cannot_work_is_refused_in_one_line(tmp_path, options, code, text):
    result = CliRunner().invoke(
        cli, ["trace", "--cluster", "test", "--redis", f"unix://{tmp_path}/none", *options.split()]
    )
    (line,) = result.stderr.splitlines()
    assert (result.exit_code, text in line) == (code, True)
