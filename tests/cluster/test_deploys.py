"""Two worker processes send an email for each published order, under retention, with ACLs and signed messages."""

import json
import os
import shutil
import signal
import subprocess
from collections import Counter, defaultdict
from contextlib import ExitStack

import pytest
import redis

import redpaxos
from redpaxos.actors import Acceptor, Proposer
from redpaxos.admin.health import Health
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.command_line import Command
from tests.helpers.mail import Mailer, Orders
from tests.helpers.member_changes import run
from tests.helpers.threads import watching_threads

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
        options = ["--prefix", "u-", "--all-channels"]
        script = ["sh", root / "docs/deploy/acl.sh", *options, "test", *self.cluster.roles, "m0", "m1", "p3"]
        for line in subprocess.check_output(script, cwd=directory, text=True).splitlines():
            server.cli("ACL", "SETUSER", *line.split()[1:])
        self.client = self.enter_context(
            redpaxos.connect(server.unix_url, cluster="test", secret=SECRET.encode(), timeout=DEADLINE_SECONDS)
        )
        self.mail = self.client.consumer("mail")
        self.slow_numbers = ()

    def start(self, name, *options):
        kind = {"m": "tests.helpers.mail:Orders", "p": "proposer"}.get(name[0], "")
        login = ("--credentials-file", str(self.cluster.directory / f"u-{name}.login"))
        self.cluster.start(name, roles=kind, options=(*login, "--stop-timeout", "50", *options))

    def start_worker(self, kind, *, ttl=60, hangs=False):
        """Start a copy of the application: the command with an application's login, or an ephemeral learner."""
        directory = self.cluster.directory
        if kind == "command":
            words = ["consumer", "run", "mail", "--handler", "tests.helpers.mail:Mailer", "--prefix", "order/"]
            words += ["--ttl", ttl, "--concurrency", 2, "--credentials-file", directory / "u-app.login"]
        else:
            words = ["actor", "run", "tests.helpers.mail:Orders", "m0", "--ephemeral", "--data-dir", directory / "m0"]
            words += ["--members", ",".join(self.cluster.members), "--credentials-file", directory / "u-m0.login"]
        words += ["--cluster", "test", "--redis", self.cluster.url, "--config", directory / "settings.toml"]
        words += ["--http", "127.0.0.1:0", "--stop-timeout", 0.1 if hangs else 50]
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("MAIL_TTL", str(ttl))
            patch.setenv("MAIL_HANGS", "yes" if hangs else "")
            worker = Command(list(map(str, words)), self)
        if hangs:
            worker.out.await_text("hanging")
        else:
            eventually(lambda: worker.probes() == (200, 200))
        return worker

    def has_workers(self, workers):
        pids = {int(worker.rpartition(":")[2]) for worker in self.mail.status().workers}
        return pids == {each.process.pid for each in workers}

    def await_workers(self):
        pids = {str(self.cluster.pid(name)) for name in ("m0", "m1")}
        eventually(lambda: {worker.rpartition(":")[2] for worker in self.mail.status().workers} == pids)

    def publish(self, numbers):
        pipeline = self._redis.pipeline(transaction=False)
        for number in numbers:
            order = {"id": str(number), "stream": f"order/{number % STREAM_COUNT}", "value": {"to": number}}
            if number in self.slow_numbers:
                order["value"]["seconds"] = 3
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
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("round_count", [2, pytest.param(10, marks=pytest.mark.prove)])
@pytest.mark.parametrize("kills", [False, True], ids=["deploys", "kills"])
def test_no_order_is_lost_and_a_deploy_repeats_none(shop, outbox, monkeypatch, kills, round_count):
    def emails():
        return [line.split() for line in outbox.read_text().split("\n")[:-1]]

    def recipients():
        return {to for _, _, to in emails()}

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
    # After a kill, each call is committed before it begins. So the deadline is for the next email, and not for all.
    while (sent := recipients()) != expected:
        eventually(lambda sent=sent: recipients() != sent)

    # A kill during a call counts as an attempt, so the attempts may be few only now.
    eventually(lambda: shop.mail.status().next_revision > len(expected))
    monkeypatch.setenv("MAIL_ATTEMPTS", "2")
    shop.await_workers()  # A process that is still importing has no handler for SIGTERM.
    for name in ("m0", "m1"):
        assert shop.cluster.terminate(name) == 0
        shop.start(name)
    shop.client.stream("order/bad").append({}, {"to": "held"})
    shop.client.stream("order/0").append({"to": "last"})
    expected.add("last")
    eventually(lambda: recipients() == expected)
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
        # A node keeps as much log as its snapshot is large. The history of the workers' commits makes that megabytes.
        client.propose("x" * 200_000)
        reports = Health(client.status()).reports
        return sum(report.deleted_slots >= end_slot for report in reports) == 3

    eventually(are_votes_deleted)
    eventually(lambda: "run redpaxos actor retire p1" in run(cluster, "status -o json")[1])
    assert run(cluster, "actor retire p1")[0] == 0
    eventually(lambda: "actor retire" not in run(cluster, "status -o json")[1])
    assert cluster.ended() == {}


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("openssl")
@pytest.mark.parametrize(
    ("kind", "steps"),
    [
        pytest.param("command", ["deploy"], id="command-one deploy"),
        *(
            pytest.param(kind, steps, id=f"{kind}-{name}", marks=LONG_RUN)
            for kind in ("command", "learner")
            for name, steps in (
                ("ten deploys", (["deploy"] * 3 + ["hang", "deploy"]) * 2),
                ("ten kills", ["kill"] * 10),
            )
        ),
    ],
)
def test_rolling_deploys_lose_and_repeat_nothing_and_kills_lose_nothing(shop, outbox, kind, steps):
    """Each step has 1,000 orders. A worker gets its signal during a call of several seconds."""

    def handled():
        return Counter(map(int, outbox.read_text().rpartition("\n")[0].split()[2::3]))

    def publish_and_find_busy(numbers):
        def busy():
            return [each for each in workers if f"slow call {numbers[500]}\n" in each.out.read_text()]

        shop.publish(numbers)
        shop.confirm(numbers, numbers.stop + 1)
        eventually(busy, 200)
        return busy()[0]

    ttl = 4 if "kill" in steps else 60
    shop.slow_numbers = range(500, 1000 * len(steps), 1000)
    workers = [shop.start_worker(kind, ttl=ttl) for _ in range(2)]
    for turn, step in enumerate(steps):
        numbers = range(1000 * turn, 1000 * (turn + 1))
        if step == "hang":
            broken = shop.start_worker(kind, hangs=True)
            publish_and_find_busy(numbers)
            eventually(lambda count=numbers.stop: len(handled()) == count, 200)
            assert (broken.get("/ready")[0], shop.has_workers(workers)) == (503, True)
            assert broken.end(signal.SIGTERM) == 0
            continue
        busy = publish_and_find_busy(numbers)
        workers.remove(busy)
        if step == "kill":
            busy.end(signal.SIGKILL)
            workers.append(shop.start_worker(kind, ttl=ttl))
            continue
        for old in (busy, workers.pop()):
            workers.append(shop.start_worker(kind))
            assert old.end(signal.SIGTERM) == 0
    eventually(lambda: shop.mail.status().next_revision > numbers.stop, 200)
    assert not shop.mail.status().parked
    assert [each.end(signal.SIGTERM) for each in workers] == [0, 0]
    assert sorted(handled()) == list(range(numbers.stop))
    assert "kill" in steps or handled().total() == numbers.stop
    check_order(line.split() for line in outbox.read_text().splitlines())
    assert shop.cluster.ended() == {}


@pytest.mark.prove
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.timeout(1200)
def test_the_command_moves_the_same_bytes_at_its_start_for_logs_of_20_and_200_megabytes(server, tmp_path, outbox):
    """The count includes heartbeats, so it grows with the duration of a start."""
    moved = []
    with Cluster(server, tmp_path, ["n1"]) as cluster, ExitStack() as held:
        cluster.start()
        cluster.await_settled()
        client = held.enter_context(redpaxos.connect(server.unix_url, cluster="test", timeout=DEADLINE_SECONDS))
        for megabytes in (20, 180):
            for _ in range(2 * megabytes):
                client.stream("order/old").append(*(os.urandom(5000).hex() for _ in range(50)))
            name = f"mail-{megabytes}"
            client.consumer(name).run(print, from_revision=client.end_revision(needs_quorum=True), follow=False)
            client.stream("order/new").append({"to": name})
            before = server.cli("INFO", "stats")["total_net_input_bytes"]
            words = ["consumer", "run", name, "--handler", "tests.helpers.mail:Mailer", "--no-follow"]
            assert Command([*words, "--cluster", "test", "--redis", server.unix_url], held).await_end() == 0
            moved.append(server.cli("INFO", "stats")["total_net_input_bytes"] - before)
    assert outbox.read_text().split()[2::3] == ["mail-20", "mail-180"]
    assert max(moved) < 200_000


def test_the_commands_class_runs_on_fakeredis_and_leaves_no_thread(outbox):
    with watching_threads() as watch, LocalCluster(transport="fakeredis") as cluster, cluster.connect() as client:
        client.stream("order/1").append({"to": "ann"})
        mailer = Mailer.start()
        try:
            client.consumer("mail").run(mailer.ask, follow=False, fail_fast=True)
        finally:
            mailer.stop()
    assert outbox.read_text() == "order/1 1 ann\n"
    eventually(lambda: watch.running() == [])


def test_the_same_class_runs_on_fakeredis(redpaxos_network, redpaxos_actor_errors, outbox):
    for kind in (Acceptor, Proposer, Orders):
        kind.start(redpaxos_network, 1, [1])
    redpaxos_network.leader()
    redpaxos_network.publish({"stream": "order/1", "value": {"to": "ann"}})
    eventually(lambda: outbox.read_text() == "order/1 1 ann\n")
