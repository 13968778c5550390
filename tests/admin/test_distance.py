"""Each node's round trip to Redis, and the advice to let a closer node lead."""

import json

import pytest
from click.testing import CliRunner

from redpaxos.admin.distance import priority_advice, round_trip_lines
from redpaxos.admin.health import Health
from redpaxos.cli import cli
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.proxy import Proxy
from tests.helpers.reports import answers

UNMEASURED = {"address": "a", "problem": "", "sent": 10}


def server(milliseconds, **more):
    seconds = milliseconds / 1000
    return UNMEASURED | {"round_trip_seconds": seconds, "best_round_trip_seconds": seconds} | more


def node(name, *servers, **more):
    return answers(name, **{"servers": list(servers), "priority": 1, "machine": name} | more)


FAR_LEADER = node("n1", server(2))
NEAR_FOLLOWER = node("n2", server(0.2))


def test_the_nearest_follower_that_may_lead_is_advised():
    health = Health(
        FAR_LEADER + node("n2", server(0.5)) + node("n3", server(0.2)) + node("n4", server(0.1), priority=0)
    )
    assert (
        priority_advice(health)
        == "n3 is closer to Redis than the leader n1 (0.20 ms against 2.00 ms): give n3 the highest --priority"
    )


SILENT = {
    "a small difference": node("n1", server(0.3)) + node("n2", server(0.05)),
    "a small factor": node("n1", server(30)) + node("n2", server(20)),
    "a busy leader": node("n1", server(9, best_round_trip_seconds=0.0002)) + NEAR_FOLLOWER,
    "a leader that has just connected": node("n1", server(9, best_round_trip_seconds=None)) + NEAR_FOLLOWER,
    "a follower that was near once": FAR_LEADER + node("n2", server(2, best_round_trip_seconds=0.0002)),
    "one machine": FAR_LEADER + node("n2", server(0.2), machine="n1"),
    "a follower that never leads": FAR_LEADER + node("n2", server(0.2), priority=0),
    "a follower that will take over": FAR_LEADER + node("n2", server(0.2), priority=2),
    "a follower that is behind": FAR_LEADER + node("n2", server(0.2), known_end=9000),
    "a follower near a standby": FAR_LEADER + node("n2", server(2), server(0.2, address="b", sent=1)),
    "a leader far from a standby": node("n1", server(0.2), server(2, address="b", sent=1)) + NEAR_FOLLOWER,
    "a leader without a round trip": answers("n1", servers=[UNMEASURED]) + NEAR_FOLLOWER,
    "a follower without a round trip": FAR_LEADER + answers("n2", servers=[UNMEASURED]),
    "a user's transport": node("n1") + node("n2"),
    "no leader": node("n1", server(2), phase="idle") + NEAR_FOLLOWER,
}


@pytest.mark.parametrize("case", SILENT)
def test_nothing_is_advised_for(case):
    assert priority_advice(Health(SILENT[case])) == ""


def test_the_actor_that_is_least_busy_gives_the_round_trip():
    acceptor, proposer = node("n1", server(7))
    (report,) = Health([acceptor | {"servers": [server(0.25)]}, proposer]).reports
    assert round_trip_lines([report]) == ["round trip to Redis: n1 0.25 ms"]


def test_a_node_that_reports_no_round_trip_is_omitted():
    health = Health(FAR_LEADER + answers("n2", servers=[UNMEASURED]) + node("n3"))
    assert round_trip_lines(health.reports) == ["round trip to Redis: n1 2.00 ms"]
    assert health.nodes["n2"].as_json()["servers"][0]["round_trip_seconds"] is None
    assert round_trip_lines(health.reports[1:]) == []


def test_each_of_several_servers_has_a_line_of_the_nodes_that_reach_it():
    first = node("n1", server(1), server(2, address="b"))
    second = node("n2", server(3), server(4, address="b", problem="cannot connect"))
    assert round_trip_lines(Health(first + second).reports) == [
        "round trip to a: n1 1.00 ms, n2 3.00 ms",
        "round trip to b: n1 2.00 ms",
    ]


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.slow
def test_status_advises_the_near_node_until_it_leads(redis_server, tmp_path):
    """The leader has to send six heartbeats first, which takes three seconds."""

    def status(*words):
        return CliRunner().invoke(cli, ["status", "--cluster", "distance", "--redis", redis_server.url, *words]).stdout

    with (
        Proxy(redis_server) as proxy,
        Cluster(redis_server, tmp_path, name="distance") as cluster,
        cluster.client() as client,
    ):
        proxy.slow_down(0.01, 0.01)
        cluster.start("n2")
        cluster.url = proxy.url
        cluster.start("n1", "n3")
        cluster.await_settled()
        cluster.settle(client)
        cluster.leader(client)
        eventually(lambda: client.transfer_lead("n1"))

        eventually(lambda: "advice: n2 is closer to Redis than the leader n1" in status())
        assert "round trip to Redis: n1 " in status("--node", "n1", "--timeout", "20")
        shown = json.loads(status("-o", "json", "--timeout", "20"))
        far, near, _ = (each["servers"][0]["round_trip_seconds"] for each in shown["nodes"])
        assert near < 0.02 <= far
        assert shown["advice"].endswith("give n2 the highest --priority")

        eventually(lambda: client.transfer_lead("n2"))
        shown = json.loads(status("-o", "json", "--timeout", "20"))
        assert (shown["leader"], shown["advice"]) == ("n2", "")
