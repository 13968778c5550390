"""An id is looked up from Python, from the command line and over the JSON channel."""

import json
from queue import SimpleQueue

import pytest
from click.testing import CliRunner

from redpaxos import Lookup, NotDoneError, RejectedError
from redpaxos.cli import cli
from redpaxos.testing import LocalCluster


@pytest.fixture
def nodes():
    """Return nodes that keep their leader through a stall, because a published lookup may be lost in an election."""
    with LocalCluster(transport="memory", settings={"election_timeout_seconds": 10}) as cluster:
        yield cluster


def test_a_lookup_gives_the_revision_and_appends_nothing(nodes):
    client = nodes.connect()
    client.propose(1, id="a")
    client.propose_many([2, 3], id="batch")
    reader = nodes.connect()
    assert reader.lookup("batch") == Lookup("batch", "committed", 2, False, 1)
    assert not reader.lookup("b")
    assert reader.lookup("b").status == "absent"
    assert client.propose(4, id="b").revision == 4
    assert reader.lookup("b").revision == 4
    client.trim(2)
    assert reader.lookup("a") == Lookup("a", "committed", 1, True, 1)
    for invalid in ("", None, 7, "a" * 129):
        with pytest.raises(RejectedError):
            reader.lookup(invalid)


def test_a_leader_without_a_quorum_does_not_answer(nodes):
    client = nodes.connect()
    client.propose(1, id="a")
    for node in {"n1", "n2", "n3"} - {nodes.leader()}:
        nodes.cut_off(node)
    with pytest.raises(NotDoneError, match="no answer from a quorum"):
        client.lookup("b", timeout=0.5)


def test_a_published_lookup_is_answered_on_its_reply_channel(nodes):
    nodes.connect().propose(1, id="a")
    replies = SimpleQueue()
    transport = nodes.open_transport()
    transport.subscribe(f"redpaxos:{nodes.name}:reply:me", lambda _, payload: replies.put(json.loads(payload)))
    reply = {"reason": "unknown:"}
    while reply.get("reason", "").startswith("unknown:"):
        nodes.publish({"lookup": "a", "reply": "me"})
        reply = replies.get(timeout=30)
    transport.close()
    assert (reply["lookup"], reply["status"], reply["revision"]) == ("a", "committed", 1)


@pytest.mark.parametrize(
    ("first_revision", "code", "text"), [(1, 3, "is not in the log\n"), (5, 5, "is not in the log, or has expired")]
)
def test_the_command_reports_the_result_with_its_exit_code(nodes, monkeypatch, first_revision, code, text):
    monkeypatch.setattr("redpaxos.cli.options.Cluster.connect", lambda _: nodes.connect())
    client = nodes.connect()
    if first_revision > 1:
        client.begin_log_at(first_revision)
    client.propose(1, id="a")

    def run(*arguments):
        return CliRunner().invoke(cli, ["log", "lookup", *arguments, "--cluster", nodes.name])

    found = run("a", "-o", "json")
    assert (found.exit_code, json.loads(found.stdout)["revision"]) == (0, first_revision)
    missing = run("b")
    assert missing.exit_code == code
    assert missing.stdout.startswith(f"id 'b' {text}")
