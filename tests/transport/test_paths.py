"""Test the choice of paths with given times."""

from itertools import count, permutations

import pytest

from redpaxos.channels.names import CLIENT_PREFIX, LEARNER_SUFFIX, Channels
from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, LEARNERS, PROPOSERS
from redpaxos.transport.paths import AVOID_SECONDS, FORGET_SECONDS, PROBE_SECONDS, SUSPICION_SECONDS, Paths
from redpaxos.transport.relays import COPY_SECONDS, Relays

CHANNELS = Channels("demo")
A, B = BOTH = (0, 1)
TO_N2, FROM_N2, PROPOSE = CHANNELS.outgoing("n2", "n1"), CHANNELS.outgoing("n1", "n2"), CHANNELS.json_channel("propose")
NUMBERS = count()


@pytest.fixture
def paths():
    made = Paths(2)
    made.set_up(BOTH)
    return made


def receive(paths, sender, servers, now=0.0):
    """Let one payload arrive over these servers."""
    payload = b"%d" % next(NUMBERS)
    return [paths.is_new(server, CHANNELS.outgoing("n1", sender), payload, now) for server in servers]


def route(paths, target, now=0.0):
    """Return the servers of a payload that follows a probe."""
    return [paths.servers_for(CHANNELS.outgoing(target, "n1"), payload, now) for payload in (b"probe", b"next")][-1]


@pytest.mark.parametrize("target", ["n2", "n2" + LEARNER_SUFFIX, ACCEPTORS, LEARNERS])
@pytest.mark.parametrize(("arrivals", "used"), [((), BOTH), ((B,), (B,)), ((B, A), (A,))])
def test_a_payload_uses_the_first_server_that_delivers_from_its_target(paths, target, arrivals, used):
    receive(paths, "n2", arrivals)
    assert route(paths, target) == used


@pytest.mark.parametrize("target", [EVERYONE, PROPOSERS])
def test_heartbeats_and_searches_go_over_all_servers(paths, target):
    receive(paths, "n2", BOTH)
    assert route(paths, target) == BOTH


def test_now_and_then_a_payload_probes_the_other_servers(paths):
    receive(paths, "n2", BOTH)
    assert [paths.servers_for(TO_N2, b"", share * PROBE_SECONDS) for share in (0, 0.9, 1, 1.1)] == [
        BOTH,
        (A,),
        BOTH,
        (A,),
    ]


def test_large_payloads_are_probes_less_often(paths):
    used = []
    for number in range(4):
        receive(paths, "n2", BOTH, number * PROBE_SECONDS)
        used.append(paths.servers_for(TO_N2, bytes(10_000), number * PROBE_SECONDS))
    assert used == [BOTH, (A,), (A,), BOTH]


def test_an_audience_gets_a_server_that_all_its_nodes_share_or_else_all(paths):
    receive(paths, "n2", BOTH)
    receive(paths, "n3", (B,))
    receive(paths, f"{CLIENT_PREFIX}1", (A,))
    assert route(paths, ACCEPTORS) == (B,)
    receive(paths, "n2", (A,), 1.0)
    assert route(paths, ACCEPTORS, 1.0) == BOTH
    receive(paths, "n2", (A,), FORGET_SECONDS)
    assert route(paths, ACCEPTORS, FORGET_SECONDS) == (A,)


def test_the_last_payloads_are_sent_again_once_when_their_server_falls_silent(paths):
    receive(paths, "n2", BOTH)
    route(paths, "n2")
    assert paths.review(SUSPICION_SECONDS / 2) == []
    assert paths.review(SUSPICION_SECONDS) == [(B, TO_N2, b"next")]
    assert not paths.needs_review


def test_a_lost_connection_is_abandoned_immediately(paths):
    receive(paths, "n2", BOTH)
    route(paths, "n2")
    paths.set_up((B,))
    assert route(paths, "n2") == (B,)
    assert paths.review(0.0) == [(B, TO_N2, b"next")]


def test_a_slow_server_does_not_even_get_probes_and_is_used_again_later(paths):
    paths.is_new(B, FROM_N2, b"x", 0.0)
    paths.is_new(A, FROM_N2, b"x", 0.1)
    assert paths.servers_for(TO_N2, b"", 0.1) == (B,)
    receive(paths, "n2", (A,), 2 * AVOID_SECONDS)
    assert route(paths, "n2", 2 * AVOID_SECONDS) == (A,)


def test_copies_are_dropped_but_equal_proposals_are_not(paths):
    assert receive(paths, "n2", (B, A)) == [True, False]
    assert [paths.is_new(server, PROPOSE, b"1", 0.0) for server in BOTH] == [True, True]


def test_a_payload_that_its_sender_repeats_is_not_a_duplicate(paths):
    assert receive(paths, "n2", (A, B, B, B)) == [True, False, True, True]


def test_a_server_that_delivers_nothing_from_a_live_peer_is_seldom_probed(paths):
    probes = []
    for now in (0.0, AVOID_SECONDS / 2, AVOID_SECONDS):
        receive(paths, "n2", (B,), now)
        probes.append(paths.servers_for(TO_N2, b"", now))
    assert probes == [BOTH, (B,), BOTH]


def relays_of(*pairs):
    relays = Relays()
    relays.set_up((0, 1, 2))
    for pair in pairs:
        relays.note_heartbeat(*pair)
    return relays


def delivered(relays, *servers, now=0.0):
    """Return how many of these arrivals of one payload are delivered."""
    return sum(relays.is_new(server, PROPOSE, b"1", now) for server in servers)


@pytest.mark.parametrize(
    ("pairs", "announcing"), [(list(permutations(range(3), 2)), 0), ([(1, 0), (1, 2)], 1)], ids=["cluster", "replicas"]
)
def test_servers_that_forward_to_each_other_count_once_for_the_json_channels(pairs, announcing):
    relays = relays_of(*pairs)
    assert relays.announcing == (announcing,)
    assert delivered(relays, 2, 2, 0, 1, 1, 0) == 2
    assert delivered(relays, 2) == 1
    assert delivered(relays, 0, now=3 * COPY_SECONDS) == 1


def test_a_relay_outlasts_a_connection_but_ends_when_heartbeats_no_longer_cross():
    relays = relays_of((A, B))
    for up, arrivals in (((A,), 1), (BOTH, 2)):
        relays.set_up(up)
        for _ in range(20):
            relays.note_heartbeat(A, A)
        assert (relays.announcing, delivered(relays, A, B)) == (up, arrivals)
