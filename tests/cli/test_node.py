"""`redpaxos node run` as a process: startup, shutdown, and the directories and members that it rejects."""

import ctypes
import json
import shutil
import signal
from pathlib import Path

import pytest

from redpaxos import connect
from redpaxos.errors import RejectedError
from tests.helpers.cluster import eventually
from tests.helpers.command_line import CLUSTER, DEADLINE_SECONDS, MEMBERS, Redpaxos, StartNode, lines_of, said
from tests.helpers.lottery import Lottery
from tests.helpers.servers import RedisServer, free_port
from tests.helpers.stopwatch import within

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.mark.slow
@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_stops_a_node_cleanly(start_node: StartNode, how: signal.Signals) -> None:
    node = start_node("n1", is_fork=False)
    node.await_ready()
    assert node.end(how) == 0, node.log.read_text()
    assert "n1 has stopped" in node.last_line


@pytest.mark.slow
def test_a_signal_that_comes_while_a_node_starts_stops_it_cleanly(start_node: StartNode) -> None:
    node = start_node("n1", is_fork=False)
    node.log.await_text("keeps its data in")
    assert node.end(signal.SIGTERM) == 0, node.log.read_text()
    assert "ERROR" not in node.log.read_text()


@pytest.mark.slow
@pytest.mark.needs("Linux")
def test_a_signal_that_another_thread_gets_stops_a_node_too(
    start_node: StartNode, redpaxos: Redpaxos, redis_server: RedisServer
) -> None:
    """Python then handles it in the main thread, but does not wake it.

    The same happens to a signal just before that thread waits.
    """
    node = start_node("n1", "--members", "n1", cluster="alone")
    assert redpaxos("propose", "x", "--cluster", "alone", "--redis", redis_server.unix_url).exit_code == 0
    # The node's own threads, which start later, receive no signals.
    _, oldest, *_ = sorted(int(path.name) for path in Path(f"/proc/{node.process.pid}/task").iterdir())
    ctypes.CDLL(None).tgkill(node.process.pid, oldest, signal.SIGTERM)
    assert node.await_end() == 0


def test_a_frozen_redis_does_not_keep_a_node_from_stopping(start_node: StartNode) -> None:
    with RedisServer() as server:
        node = start_node("n1", url=server.unix_url)
        node.await_ready()
        server.freeze()
        with within(5):
            assert node.end(signal.SIGTERM) == 0, node.log.read_text()


def test_a_node_without_redis_waits_for_it_and_can_be_stopped(start_node: StartNode) -> None:
    node = start_node("n1", url=f"redis://127.0.0.1:{free_port()}")
    node.log.await_text("retrying")
    assert (node.end(signal.SIGTERM), node.out.read_text()) == (0, "")


def test_a_node_reports_as_json_that_it_is_up(start_node: StartNode) -> None:
    node = start_node("n1", "-o", "json")
    node.await_ready()
    assert json.loads(node.out.read_text()) == {"node": "n1", "cluster": CLUSTER, "event": "up"}


@pytest.mark.slow
def test_one_node_of_three_is_not_a_quorum_and_the_proposal_is_not_done(
    start_node: StartNode, redpaxos: Redpaxos, redis_server: RedisServer, tmp_path: Path
) -> None:
    """A real node starts, and the proposal has to time out."""
    here = ("--cluster", CLUSTER, "--redis", redis_server.unix_url)
    file = tmp_path / "redpaxos.toml"
    file.write_text("[settings]\nrequest_timeout_seconds = 0.4\n")
    start_node("n1", "--config", str(file)).await_ready()
    checked = redpaxos("status", *here, "--check", "--name", "n1")
    assert (
        checked.exit_code,
        "n1 of cluster cli is not healthy: bootstrap: n1 waits for n2, n3" in said(checked),
    ) == (4, True)
    status = redpaxos("status", *here, "--timeout", "0.3")
    assert status.exit_code == 4
    assert "no quorum: only 1 of 3 acceptors respond" in status.stdout
    assert "bootstrap: n1 waits for n2, n3" in status.stdout
    (record,) = lines_of(redpaxos("status", *here, "--timeout", "0.3", "-o", "json"))
    assert (record["members"], record["silent"], record["ballot"]) == (list(MEMBERS), ["n2", "n3"], None)
    proposal = redpaxos("propose", "x", *here, "--timeout", "8")
    assert (proposal.exit_code, "no quorum" in proposal.stderr) == (4, True)


def test_a_second_process_on_the_same_disk_is_refused_in_one_line(start_node: StartNode, tmp_path: Path) -> None:
    start_node("n1").await_ready()
    second = start_node("n1")
    assert second.await_end() == 1
    assert second.last_line.startswith("redpaxos: ")
    assert str(tmp_path / "n1") in second.last_line


def test_the_disk_of_another_node_or_cluster_is_refused_in_one_line(start_node: StartNode, tmp_path: Path) -> None:
    first = start_node("n1")
    first.await_ready()
    first.end(signal.SIGTERM)
    for name, cluster in (("n2", CLUSTER), ("n1", "other")):
        second = start_node(name, "--data-dir", str(tmp_path / "n1"), cluster=cluster)
        assert second.await_end() == 1
        assert second.last_line.startswith("redpaxos: ")


def test_a_damaged_disk_is_refused_in_one_line(start_node: StartNode, tmp_path: Path) -> None:
    first = start_node("n1")
    first.await_ready()
    first.end(signal.SIGTERM)
    (tmp_path / "n1" / "acceptor.sqlite3").write_bytes(b"this is no store")
    second = start_node("n1")
    assert second.await_end() == 1
    assert "acceptor.sqlite3" in second.last_line


def test_a_node_that_comes_back_without_its_disk_reports_the_reason_once(
    start_node: StartNode, redpaxos: Redpaxos, redis_server: RedisServer, tmp_path: Path
) -> None:
    nodes = [start_node(name) for name in MEMBERS]
    assert redpaxos("propose", "first", "--cluster", CLUSTER, "--redis", redis_server.unix_url).exit_code == 0
    nodes[1].end(signal.SIGKILL)
    shutil.rmtree(tmp_path / "n2")
    emptied = start_node("n2")
    assert emptied.await_end() == 1
    assert emptied.last_line.startswith("redpaxos: node n2 stopped: ")
    assert emptied.log.read_text().count("member replace") == 1


@pytest.mark.slow
def test_another_node_replaces_one_whose_disk_is_lost(
    start_node: StartNode, redpaxos: Redpaxos, redis_server: RedisServer, tmp_path: Path
) -> None:
    """Five nodes start, and those that learn of new members restart with them."""
    here = ("--cluster", CLUSTER, "--redis", redis_server.unix_url)
    nodes = {name: start_node(name) for name in MEMBERS}
    kept = lines_of(redpaxos("propose", "kept", "--id", "kept", "-o", "json", *here))
    assert redpaxos("decide", "colour", "green", *here).exit_code == 0
    nodes["n3"].end(signal.SIGKILL)
    shutil.rmtree(tmp_path / "n3")
    start_node("n4", "--replaces", "n3").log.await_text("n4 restarts with members n1,n2,n4")
    eventually(lambda: "3 of 3 acceptors respond" in redpaxos("status", *here).stdout)
    nodes["n1"].end(signal.SIGKILL)
    # One of the two remaining nodes knows the lost member's votes only from the others.
    assert lines_of(redpaxos("propose", "kept", "--id", "kept", "-o", "json", *here)) == kept
    assert "green" in redpaxos("decide", "colour", "red", *here).stdout
    again = start_node("n3")
    code = again.await_end()
    assert code != 0
    assert "n3 is not a member any more, another node has replaced it: the members are n1,n2,n4" in again.last_line


@pytest.mark.slow
def test_a_node_that_was_down_for_long_or_lost_its_snapshot_gets_the_state_from_others(
    start_node: StartNode, redpaxos: Redpaxos, redis_server: RedisServer, tmp_path: Path
) -> None:
    """Five nodes start, and each that gets a snapshot restarts with it."""
    here = ("--cluster", CLUSTER, "--redis", redis_server.unix_url)
    config = tmp_path / "redpaxos.toml"
    config.write_text("[settings]\nsnapshot_bytes = 1000\nkept_log_bytes = 1000\n")
    nodes = {name: start_node(name, "--config", str(config)) for name in MEMBERS}
    assert redpaxos("propose", "first", *here).exit_code == 0
    proposed = lines_of(redpaxos("log", "show", "-o", "json", *here))

    def write(value: str) -> None:
        with connect(redis_server.unix_url, cluster=CLUSTER) as client:
            for number in range(40):
                client.kv.put(f"key{number % 7}", f"{value} {number}" + 50 * "x")

    def write_until_truncated() -> None:
        write("while n3 is away")
        for node in ("n1", "n2"):
            kept = redpaxos("log", "slots", "--node", node, *here).stdout
            assert "while n3 is away" in kept
            assert "missed" not in kept

    write("before")
    nodes["n3"].end(signal.SIGKILL)
    write("missed")
    eventually(write_until_truncated)
    for _ in range(2):
        again = start_node("n3", "--config", str(config))
        again.log.await_text("received the state before slot ")
        again.log.await_text("executes the log from slot ")
        assert redpaxos("kv", "get", "key1", "--node", "n3", *here).stdout.startswith("while n3 is away 36")
        assert lines_of(redpaxos("log", "show", "--node", "n3", "-o", "json", *here)) == proposed
        again.end(signal.SIGKILL)
        (tmp_path / "n3" / "log.sqlite3-snapshot").unlink()


@pytest.mark.slow
def test_an_additional_member_remains_a_member_after_a_restart(
    start_node: StartNode, redpaxos: Redpaxos, redis_server: RedisServer
) -> None:
    """Five nodes start, and those that learn of new members restart with them."""
    here = ("--cluster", CLUSTER, "--redis", redis_server.unix_url)
    for name in MEMBERS:
        start_node(name)
    assert redpaxos("propose", "kept", *here).exit_code == 0
    newcomer = start_node("n4", "--joins")
    eventually(lambda: "4 of 4 acceptors respond" in redpaxos("status", *here).stdout)
    newcomer.end(signal.SIGTERM)
    # --members still has the initial members, and --joins is not needed again.
    start_node("n4")
    eventually(lambda: "4 of 4 acceptors respond" in redpaxos("status", *here).stdout)


def test_a_node_can_only_replace_a_member_that_is_down(start_node: StartNode) -> None:
    for node in [start_node(name) for name in MEMBERS]:
        node.await_ready()
    for member, reason in (
        ("n1", "n1 is running: only a permanently lost node can be replaced"),
        ("n9", "n9 is not a member"),
    ):
        newcomer = start_node("n4", "--replaces", member)
        assert newcomer.await_end() == 3
        assert reason in newcomer.last_line


TALLY = '''
from zlib import crc32


class Tally:
    """Counts how often it gets each command."""

    def __init__(self):
        self.counts = {}

    def execute(self, command):
        self.counts[command] = self.counts.get(command, 0) + 1
        return b"%d" % self.counts[command]

    def query(self, question):
        return b"%d" % self.counts.get(question, 0)

    def digest(self):
        return crc32(repr(sorted(self.counts.items())).encode())

    def snapshot(self):
        return iter([name + b" %d" % count for name, count in sorted(self.counts.items())])

    def restore(self, parts):
        self.counts = {name: int(count) for name, _, count in (part.rpartition(b" ") for part in parts)}

    def waiter(self, question):
        return lambda: self.query(question)
'''


@pytest.mark.slow
def test_a_users_state_machine_survives_a_replaced_member(
    start_node: StartNode, redis_server: RedisServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new member gets its state, and the other nodes keep it while they restart with the new members."""
    (tmp_path / "tally.py").write_text(TALLY)
    monkeypatch.syspath_prepend(tmp_path)
    own = ("--machines", "votes=tally:Tally")
    nodes = {name: start_node(name, *own, cluster="tally") for name in MEMBERS}
    with connect(redis_server.unix_url, cluster="tally") as client:
        votes = client.machine("votes")
        assert [votes.call(b"ann"), votes.call(b"ann")] == [b"1", b"2"]
        nodes["n3"].end(signal.SIGKILL)
        start_node("n4", "--replaces", "n3", *own, cluster="tally").await_ready()
        assert [
            votes.call(b"ann", timeout=DEADLINE_SECONDS),
            votes.ask(b"ann", node="n4", timeout=DEADLINE_SECONDS),
        ] == [b"3", b"3"]


def test_a_node_whose_state_differs_reports_it_in_one_line(
    start_node: StartNode, redis_server: RedisServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "tally.py").write_text(
        f"{TALLY}\n\nclass Other(Tally):\n    def digest(self):\n        return 7 * len(self.counts)\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    config = tmp_path / "redpaxos.toml"
    config.write_text("[settings]\naudit_seconds = 0.05\n")
    kinds = zip(MEMBERS, ("Tally", "Tally", "Other"), strict=True)
    *_, other = [start_node(name, "--config", str(config), "--machines", f"votes=tally:{kind}") for name, kind in kinds]
    with connect(redis_server.unix_url, cluster=CLUSTER) as client:
        # Replicas compare their states only while commands are executed.
        while other.process.poll() is None:
            client.machine("votes").call(b"ann", timeout=DEADLINE_SECONDS)
    assert other.await_end() == 1
    assert other.last_line.startswith("redpaxos: node n3 stopped: state differs: ")
    assert "Traceback" not in other.log.read_text()


@pytest.mark.slow
def test_each_machines_option_counts_and_a_class_that_no_longer_imports_leaves_the_others_running(
    start_node: StartNode, redis_server: RedisServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "tally.py").write_text(TALLY)
    monkeypatch.syspath_prepend(tmp_path)
    own = ("--members", "n1", "--machines", "votes=tally:Tally", "--machines", f"lottery={Lottery.__module__}:Lottery")
    first = start_node("n1", *own, cluster="twice")
    with connect(redis_server.unix_url, cluster="twice", timeout=DEADLINE_SECONDS) as client:
        lottery = client.machine("lottery").proxy(Lottery)
        assert client.machine("votes").call(b"ann") == b"1"
        lottery.draw(1)
        first.end(signal.SIGTERM)
        second = start_node("n1", *own, "--machines", "lottery=no_such:Lottery", cluster="twice")
        second.await_ready()
        assert client.machine("votes").call(b"ann") == b"2"
        with pytest.raises(RejectedError, match="no_such:Lottery cannot be imported"):
            lottery.draw(2)
    assert "continues without its class 'lottery'" in second.log.read_text()
