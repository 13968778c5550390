"""A command that makes a user's machine raise, on real nodes, and in a log of release 3."""

import asyncio
import copy
import re
from functools import partial
from pathlib import Path

import pytest

import redpaxos.asyncio
from redpaxos import CommandRaisedError, NodeFailedError, RejectedError
from redpaxos.client import Client
from redpaxos.node import Node, NodeConfig
from redpaxos.protocol.settings import Settings
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import DEADLINE_SECONDS, MEMBERS, Cluster, eventually, settle
from tests.helpers.machines import Sum, make_storage
from tests.helpers.stores import SAMPLES, unpack

MANUAL = Path(__file__).parents[2] / "UPGRADING.md"
VOTES = """
class Votes:
    total = 0
    def execute(self, command): self.total += int(command); return self.query(b"")
    def query(self, question): return b"%d" % int(question or self.total)
    def waiter(self, question): return lambda: self.query(question)
    def digest(self): return self.total
    def snapshot(self): return iter([self.query(b"")])
    def restore(self, parts): self.total = int(b"".join(parts))
"""
ERROR_TEXT = "the command ran and may have changed state, but the state machine raised ValueError: invalid literal"


class Broken(Sum):
    def execute(self, command):
        raise ValueError("only here")


@pytest.mark.parametrize("broken_node", ["n1", "n2"], ids=["leader", "follower"])
def test_a_node_that_alone_raises_stops_in_an_idle_cluster_and_the_caller_gets_the_result_of_the_others(broken_node):
    hub, nodes = MemoryHub(), {}
    for name in MEMBERS:
        # No check ends because a report is slow.
        config = NodeConfig(name, "test", MEMBERS, settings=Settings(audit_seconds=5.0))
        machines = (("sum", Broken if name == broken_node else Sum),)
        nodes[name] = Node(config, MemoryTransport(hub), partial(make_storage, name), machines=machines)
        nodes[name].start()
    try:
        with Client(MemoryTransport(hub), "test") as client:
            settle(nodes.values())
            client.transfer_lead("n1")
            eventually(lambda: {one["leader"] for one in client.status() if "leader" in one} == {"n1"})
            assert client.machine("sum").call(b"5", timeout=DEADLINE_SECONDS) == b"5"
            with pytest.raises(NodeFailedError, match="state differs"):
                nodes[broken_node].wait(DEADLINE_SECONDS)
            del nodes[broken_node]
            assert client.machine("sum").call(b"2", timeout=DEADLINE_SECONDS) == b"7"
    finally:
        for node in nodes.values():
            node.stop()


@pytest.fixture
def cluster(redis_server, tmp_path, monkeypatch):
    """Return a cluster whose nodes find `Votes`, and `PatientVotes` as the manual has it."""
    (patient,) = re.findall(r"^class PatientVotes.*?(?=^```|^def )", MANUAL.read_text(), re.DOTALL | re.MULTILINE)
    (tmp_path / "tally.py").write_text(VOTES + patient)
    monkeypatch.chdir(tmp_path)
    with Cluster(redis_server, tmp_path, name="raising", forks=False) as made:
        yield made


async def call_together(cluster, commands):
    async with redpaxos.asyncio.connect(
        cluster.server.unix_url, cluster=cluster.name, timeout=DEADLINE_SECONDS
    ) as client:
        return await asyncio.gather(*map(client.machine("votes").call, commands), return_exceptions=True)


@pytest.mark.prove
@pytest.mark.server
@pytest.mark.processes
def test_every_kind_of_client_gets_the_error_and_nodes_start_again(cluster):
    options = ("--machines", "votes=tally:Votes")
    cluster.start(options=options)
    with cluster.client() as client:
        votes = client.machine("votes")
        with pytest.raises(CommandRaisedError, match=ERROR_TEXT) as raised:
            votes.call(b"five", timeout=DEADLINE_SECONDS)
        error = copy.copy(raised.value)
        assert (error.type_name, error.text) == ("ValueError", "invalid literal for int() with base 10: b'five'")
        with pytest.raises(RejectedError, match="cannot answer: ValueError: invalid literal"):
            votes.ask(b"five", timeout=DEADLINE_SECONDS)
        results = asyncio.run(call_together(cluster, [b"1", b"x"] * 100))
        assert sorted(map(int, results[::2])) == list(range(1, 101))
        assert {type(result) for result in results[1::2]} == {CommandRaisedError}
        cluster.kill(*MEMBERS)
        cluster.start(options=options)
        assert votes.ask(b"", timeout=DEADLINE_SECONDS) == b"100"


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_cluster_that_is_stuck_under_release_3_recovers_as_the_manual_says(cluster):
    """The sample has a key, the command b"5", and then b"five", which has stopped the nodes."""
    stuck, patient = ("--machines", "votes=tally:Votes"), ("--machines", "votes=tally:PatientVotes")
    unpack(SAMPLES / "release_3/raising.tar.xz", cluster.directory)
    with cluster.client() as client:
        votes = client.machine("votes")
        cluster.start(options=stuck)
        eventually(lambda: sum(map(cluster.is_running, MEMBERS)) < 2)
        cluster.kill(*MEMBERS)
        cluster.start(options=patient)
        assert votes.ask(b"", timeout=DEADLINE_SECONDS) == b"5"
        with pytest.raises(CommandRaisedError, match=ERROR_TEXT):
            votes.call(b"five", timeout=DEADLINE_SECONDS)
        cluster.kill(*MEMBERS)
        cluster.start(options=patient)
        assert votes.ask(b"", timeout=DEADLINE_SECONDS) == b"5"
        assert client.kv.get("key", timeout=DEADLINE_SECONDS).value == b"kept"
