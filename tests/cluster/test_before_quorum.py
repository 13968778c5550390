"""Until a new cluster has a quorum, every request is told what is missing, and never to upgrade anything."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from redpaxos import NotDoneError, OutcomeUnknownError
from redpaxos.protocol.messages.wire import NO_QUORUM
from tests.helpers.cluster import ACTORS, NODES, Cluster, eventually
from tests.helpers.member_changes import run
from tests.helpers.reply_channel import answer_to, published

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

REQUESTS = [
    {"value": 1},
    {"value": {"item": "tea"}, "id": "order-1", "stream": "order/1"},
    {"value": 1, "headers": {"trace": "t"}},
    {"values": [1, 2]},
    {"read": 1},
    {"read": 1, "stream": "order/1"},
    {"lookup": "order-1"},
    {"decree": "colour", "value": "blue"},
    {"decree": "colour"},
]
COMMANDS = [
    "propose 1",
    "propose 1 --stream order/1 --header trace=t",
    "log lookup order-1",
    "decide colour 1",
    "kv put colour blue",
]


@pytest.fixture(
    params=[(NODES, ("n1", "n2")), (ACTORS, ("n1", "n2", "p1")), (ACTORS, ("p1",))],
    ids=["two of three nodes", "two of three acceptors", "no acceptor"],
)
def cluster(request, redis_server, tmp_path):
    """A new cluster of which only some processes run. Its bootstrap needs all three members."""
    layout, names = request.param
    with Cluster(redis_server, tmp_path, name=f"early-{layout}-{len(names)}", layout=layout) as cluster:
        cluster.configure(request_timeout_seconds=1)
        cluster.start(*names)
        with cluster.client() as client:
            eventually(lambda: {report["node"] for report in client.status(timeout=0.5)} == set(names))
            eventually(lambda: any(report["kind"] == "proposer" for report in client.status(timeout=0.5)))
        cluster.absent = cluster.roles.keys() - set(names)
        yield cluster


def require_true_reason(reason):
    assert re.search("quorum|no leader", reason), reason
    assert not re.search("release|version|upgrade", reason), reason


def test_a_published_request_is_told_that_acceptors_are_missing_and_succeeds_once_they_run(cluster):
    with ExitStack() as stack:
        answers = [stack.enter_context(published(cluster, request)) for request in REQUESTS]
        assert [next(each)["reason"] for each in answers] == [f"unknown: {NO_QUORUM}"] * len(REQUESTS)
    cluster.start(*cluster.absent)
    assert answer_to(cluster, **REQUESTS[1])["version"] == 1


def test_a_client_is_told_that_the_quorum_is_missing(cluster):
    with cluster.client() as client, ThreadPoolExecutor(8) as threads:
        calls = [
            threads.submit(client.propose, 1, timeout=4),
            threads.submit(client.propose, 1, stream="order/1", headers={"trace": "t"}, timeout=4),
            threads.submit(client.propose_many, [1, 2], timeout=4),
            threads.submit(client.lookup, "order-1", timeout=4),
            threads.submit(client.stream("order/1").append, 1, if_version=0, timeout=4),
            threads.submit(client.decide, "colour", "blue", timeout=4),
            threads.submit(client.decision, "colour", timeout=4),
            threads.submit(client.kv.put, "colour", "blue", timeout=4),
        ]
    for call in calls:
        assert isinstance(call.exception(), NotDoneError | OutcomeUnknownError)
        require_true_reason(str(call.exception()))


def test_a_command_is_told_that_the_quorum_is_missing(cluster):
    for line in COMMANDS:
        code, said = run(cluster, f"{line} --timeout 2")
        assert code != 0
        require_true_reason(said)
