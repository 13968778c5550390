"""Two learner processes send an email for each published order, under retention, with ACLs and signed messages."""

import json
import shutil
import subprocess
from collections import defaultdict
from contextlib import ExitStack

import pytest
import redis

import redpaxos
from redpaxos.actors import Acceptor, Proposer
from redpaxos.admin.health import Health
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.mail import Orders
from tests.helpers.member_changes import run

STREAM_COUNT = 50
RESEND_SECONDS = 2
LONG_RUN = (pytest.mark.prove, pytest.mark.timeout(1200))
SECRET = "long enough for everybody"


@pytest.fixture(autouse=True)
def outbox(tmp_path, monkeypatch):
    monkeypatch.setenv("OUTBOX", str(tmp_path / "outbox"))
    (tmp_path / "outbox").touch()
    return tmp_path / "outbox"


class Shop(ExitStack):
    """Six plain actors, and the learners m0 and m1. Each has its own Redis user from the manual's script."""

    def __init__(self, server, directory, root):
        super().__init__()
        self.cluster = self.enter_context(Cluster(server, directory, layout=ACTORS))
        self.cluster.configure(retention_entries=100, snapshot_bytes=20_000, kept_log_bytes=20_000)
        self._redis = self.enter_context(redis.Redis.from_url(server.unix_url))
        script = ["sh", root / "docs/deploy/acl.sh", "--prefix", "u-", "test", *self.cluster.roles, "m0", "m1", "p3"]
        for line in subprocess.check_output(script, cwd=directory, text=True).splitlines():
            server.cli("ACL", "SETUSER", *line.split()[1:])
        self.client = self.enter_context(
            redpaxos.connect(server.unix_url, cluster="test", secret=SECRET.encode(), timeout=DEADLINE_SECONDS)
        )
        self.mail = self.client.consumer("mail")

    def start(self, name, *options):
        kind = {"m": "tests.helpers.mail:Orders", "p": "proposer"}.get(name[0], "")
        login = ("--credentials-file", str(self.cluster.directory / f"u-{name}.login"))
        self.cluster.start(name, roles=kind, options=(*login, "--stop-timeout", "50", *options))

    def await_workers(self):
        pids = {str(self.cluster.pid(name)) for name in ("m0", "m1")}
        eventually(lambda: {worker.rpartition(":")[2] for worker in self.mail.status().workers} == pids)

    def publish(self, numbers):
        pipeline = self._redis.pipeline(transaction=False)
        for number in numbers:
            order = {"id": str(number), "stream": f"order/{number % STREAM_COUNT}", "value": {"to": number}}
            pipeline.publish("redpaxos:test:propose", json.dumps(order))
        pipeline.execute()

    def confirm(self, numbers, end_revision):
        """Publish these orders again until they are chosen, as a publisher must."""

        def wait_or_publish():
            try:
                eventually(lambda: self.client.end_revision(needs_quorum=True) == end_revision, RESEND_SECONDS)
            except AssertionError:
                self.publish(numbers)
                raise

        eventually(wait_or_publish)


@pytest.fixture
def shop(server, tmp_path, monkeypatch, request):
    (tmp_path / "secret").write_text(SECRET)
    monkeypatch.setenv("REDPAXOS_SECRET_FILE", str(tmp_path / "secret"))
    with Shop(server, tmp_path, request.config.rootpath) as shop:
        for name in shop.cluster.roles:
            shop.start(name)
        yield shop


def check_order(emails):
    """Require that no stream skips a version. After a kill, a stream may continue from an earlier one."""
    last = defaultdict(int)
    for stream, version, _ in emails:
        assert int(version) <= last[stream] + 1
        last[stream] = int(version)


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("openssl")
@pytest.mark.parametrize("round_count", [2, pytest.param(10, marks=LONG_RUN)])
@pytest.mark.parametrize("kills", [False, True], ids=["deploys", "kills"])
def test_no_order_is_lost_and_a_deploy_repeats_none(shop, outbox, monkeypatch, kills, round_count):
    def emails():
        return [line.split() for line in outbox.read_text().split("\n")[:-1]]

    monkeypatch.setenv("MAIL_TTL", "4" if kills else "60")
    shop.start("m0"), shop.start("m1")
    for turn in range(round_count):
        shop.await_workers()
        name, numbers, sent_bytes = f"m{turn % 2}", range(1000 * turn, 1000 * (turn + 1)), outbox.stat().st_size
        shop.publish(numbers)
        eventually(lambda before=sent_bytes: outbox.stat().st_size > before)
        if kills:
            shop.cluster.kill(name)
        else:
            assert shop.cluster.terminate(name) == 0
        shop.start(name)
        shop.confirm(numbers, numbers.stop + 1)
    expected = set(map(str, range(1000 * round_count)))
    eventually(lambda: set(outbox.read_text().split()[2::3]) == expected, 200)

    # A kill during a call counts as an attempt, so the attempts may be few only now.
    eventually(lambda: shop.mail.status().next_revision > len(expected))
    monkeypatch.setenv("MAIL_ATTEMPTS", "2")
    for name in ("m0", "m1"):
        assert shop.cluster.terminate(name) == 0
        shop.start(name)
    shop.client.stream("order/bad").append({}, {"to": "held"})
    shop.client.stream("order/0").append({"to": "last"})
    expected.add("last")
    eventually(lambda: {to for _, _, to in emails()} == expected)
    assert kills or len(emails()) == len(expected)
    check_order(emails())
    eventually(lambda: "consumer mail has parked the stream 'order/bad'" in run(shop.cluster, "status")[1])
    eventually(lambda: shop.client.first_revision() > 1000)
    assert shop.cluster.ended() == {}


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("openssl")
@pytest.mark.parametrize("round_count", [2, pytest.param(20, marks=LONG_RUN)])
def test_replacing_every_ephemeral_actor_and_losing_a_lasting_disk_loses_nothing(
    shop, outbox, monkeypatch, round_count
):
    monkeypatch.setenv("MAIL_TTL", "3")
    cluster, client = shop.cluster, shop.client
    ephemeral = ("m0", "m1", "p3")
    for turn in range(round_count + 1):
        for name in ephemeral:
            shop.start(name, "--ephemeral", "--priority", "2")
        shop.await_workers()
        eventually(lambda: cluster.leader(client).startswith("p3.eph-"))
        numbers = range(300 * turn, 300 * (turn + 1))
        shop.publish(numbers)
        if turn == round_count // 2:
            cluster.kill("p1")
            shutil.rmtree(cluster.data_directory("p1"))
        if turn % 2:
            cluster.kill(*ephemeral)
        elif turn < round_count:
            assert [cluster.terminate(name) for name in ephemeral] == [0] * 3
            assert [path for name in ephemeral for path in cluster.data_directory(name).iterdir()] == []
        shop.confirm(numbers, numbers.stop + 1)
    eventually(lambda: set(outbox.read_text().split()[2::3]) == set(map(str, range(numbers.stop))))
    logs = [list(client.log(numbers.stop - 99, node=node, needs_quorum=True)) for node in ("p2", "l1")]
    assert [len(log) for log in logs] == [100, 100]
    assert [entry.value for entry in logs[0]] == [entry.value for entry in logs[1]]

    # The acceptors still delete their votes, so their disks stay bounded.
    end_slot = client.end_slot()

    def are_votes_deleted():
        client.propose("x" * 20_000)
        reports = Health(client.status()).reports
        return sum(report.deleted_slots >= end_slot for report in reports) == 3

    eventually(are_votes_deleted)
    eventually(lambda: "run redpaxos actor retire p1" in run(cluster, "status -o json")[1])
    assert run(cluster, "actor retire p1")[0] == 0
    eventually(lambda: "actor retire" not in run(cluster, "status -o json")[1])
    assert cluster.ended() == {}


def test_the_same_class_runs_on_fakeredis(redpaxos_network, redpaxos_actor_errors, outbox):
    for kind in (Acceptor, Proposer, Orders):
        kind.start(redpaxos_network, 1, [1])
    redpaxos_network.leader()
    redpaxos_network.publish({"stream": "order/1", "value": {"to": "ann"}})
    eventually(lambda: outbox.read_text() == "order/1 1 ann\n")
