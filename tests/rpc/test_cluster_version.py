"""A client uses no cluster below version 15, says why, and waits for the version that a feature needs."""

import pytest

from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE
from redpaxos.protocol.messages.log import ListStreams, ReadSelection, Selection
from redpaxos.protocol.messages.wire import AskReport, FindLeader, ReadLog, Report, Submit
from redpaxos.protocol.releases import FIRST_RELEASE, OLDEST_RELEASE
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Append, Command, Part
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.sessions.unfinished import PendingOperation
from tests.rpc.rig import MEMBERS, SEARCH, Rig
from tests.rpc.samples import DECREE

TIMEOUT = 10.0
NEXT_RELEASE = RELEASE + 1


async def operate(engine):
    pending = PendingOperation(KEY_VALUE, b"put", bytes, Reply(), TIMEOUT)
    engine.sessions.submit(10.0, pending)
    await engine.loop.wait(pending.reply)
    return pending.reply.take()


CALLS = {
    "proposal": lambda engine: engine.execute(LOG, "r", Command("r", b"1"), TIMEOUT),
    "decree": lambda engine: engine.execute(DECREE, "r", Command("r", b"1"), TIMEOUT),
    "append": lambda engine: engine.append(Append("r", (b"1",), parts=(Part("order", 1),)), TIMEOUT),
    "operation": operate,
    "query": lambda engine: engine.reads.ask(KEY_VALUE, b"", "linearizable", "", TIMEOUT),
    "stale query": lambda engine: engine.reads.ask(KEY_VALUE, b"", "stale", "", TIMEOUT),
    "page": lambda engine: engine.reads.confirmed_page(ReadLog(0, 1), "", TIMEOUT),
    "selection": lambda engine: engine.reads.confirmed_page(ReadSelection(0, Selection(1)), "", TIMEOUT),
    "lookup": lambda engine: engine.reads.look_up("r", TIMEOUT),
    "streams": lambda engine: engine.reads.list_streams(ListStreams(0, ""), TIMEOUT),
    "transfer": lambda engine: engine.leaders.transfer("n2", TIMEOUT),
    "first response": lambda engine: engine.leaders.await_cluster(TIMEOUT),
    "feature": lambda engine: engine.leaders.require_release(NEXT_RELEASE, "a feature", TIMEOUT),
}


def answer_searches(rig, leader, seconds):
    """Let n1 name this leader ten times a second."""
    for _ in range(round(seconds * 10)):
        rig.names("n1", leader, members=MEMBERS)
        rig.wait(0.1)


def cluster_of(release):
    rig = Rig()
    rig.release = release
    return rig


@pytest.mark.parametrize("release", [FIRST_RELEASE, 12])
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_call_on_an_outdated_cluster_is_not_done_and_says_what_to_upgrade(call, release):
    rig = cluster_of(release)
    task = rig.start(call(rig.engine))
    answer_searches(rig, "n1", TIMEOUT + 1)
    advice = rf"the cluster version is 0\.{release}, and this client needs 0\.15 or later: upgrade the nodes"
    with pytest.raises(NotDoneError, match=advice):
        task.take()
    assert {type(message) for _, message in rig.sent()} == {FindLeader}


def test_a_request_for_one_node_asks_for_the_version_if_no_node_has_ever_responded():
    rig = cluster_of(9)
    task = rig.start(rig.engine.reads.ask(KEY_VALUE, b"", "stale", "n1", TIMEOUT))
    rig.wait(1)
    assert SEARCH in rig.sent()
    rig.names("n1", "n1")
    rig.wait(TIMEOUT)
    assert SEARCH not in rig.sent()
    with pytest.raises(NotDoneError, match=r"the cluster version is 0\.9"):
        task.take()


def test_an_outdated_cluster_still_reports_its_status():
    rig = cluster_of(9)
    task = rig.start(rig.engine.connection.ask("n1", AskReport(), rig.now + TIMEOUT))
    rig.receive("n1", report := Report(b"{}"))
    assert task.take() == ("n1", report)


@pytest.mark.parametrize("release", [FIRST_RELEASE, 9])
def test_a_proposal_is_sent_as_soon_as_the_cluster_has_the_version(release):
    rig = cluster_of(release)
    rig.start(CALLS["proposal"](rig.engine))
    answer_searches(rig, "n1", 1)
    assert {type(message) for _, message in rig.sent()} == {FindLeader}
    rig.release = OLDEST_RELEASE
    rig.names("n1", "n1")
    assert [type(message) for _, message in rig.sent()] == [Submit]


def test_the_version_is_not_blamed_unless_the_cluster_is_outdated():
    rig = Rig()
    task = rig.start(CALLS["lookup"](rig.engine))
    for release in (RELEASE, 9):
        rig.release = release
        answer_searches(rig, "", TIMEOUT / 2 + 1)
    with pytest.raises(NotDoneError, match="shows if a quorum is up"):
        task.take()


@pytest.fixture
def waiting(monkeypatch):
    """Return a client of the next release, and its call that waits for that cluster version."""
    monkeypatch.setattr("redpaxos.rpc.connection.RELEASE", NEXT_RELEASE)
    rig = Rig()
    return rig, rig.start(CALLS["feature"](rig.engine))


def test_a_feature_asks_for_its_version_and_is_available_once_the_upgrade_is_finalized(waiting):
    rig, task = waiting
    answer_searches(rig, "n1", 1)
    assert ({message for _, message in rig.sent()}, task.done()) == ({FindLeader(NEXT_RELEASE)}, False)
    rig.release = NEXT_RELEASE
    rig.names("n1", "n1")
    assert task.take() is None


def test_a_feature_is_rejected_if_a_leader_does_not_finalize_the_upgrade(waiting):
    rig, task = waiting
    answer_searches(rig, "n1", TIMEOUT)
    problem = rf"a feature requires redpaxos 0\.{NEXT_RELEASE}, but the cluster version is 0\.{RELEASE}: upgrade all"
    with pytest.raises(RejectedError, match=problem):
        task.take()


@pytest.mark.parametrize(
    ("led_seconds", "leaderless_seconds"), [(0, 11), (1, 10), (1, 0)], ids=["new", "leader steps down", "leader dies"]
)
def test_a_feature_does_not_blame_the_version_for_a_missing_quorum(waiting, led_seconds, leaderless_seconds):
    rig, task = waiting
    answer_searches(rig, "n1", led_seconds)
    answer_searches(rig, "", leaderless_seconds)
    rig.wait(TIMEOUT)
    with pytest.raises(NotDoneError, match=r"no leader answered within 10\.0 s: redpaxos status shows if a quorum"):
        task.take()
