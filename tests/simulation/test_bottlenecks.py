"""Bottlenecks queue messages, their checker enforces a budget, and the cluster stays within that budget."""

import math

import msgspec
import pytest
from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import Simulation, run
from redpaxos.simulation.scenarios.plan import BottleneckPlan, Fault, LinkPlan, Plan
from redpaxos.simulation.scenarios.targeted import bottlenecks
from redpaxos.simulation.scenarios.targeted.bottlenecks import KINDS, SLOW, draw_bottleneck
from redpaxos.simulation.world.bottlenecks import Bottleneck
from redpaxos.simulation.world.network import Network
from redpaxos.simulation.world.world import World

LINK = BottleneckPlan(SLOW, bytes_per_second=100, delay_seconds=0.5)


def arrivals(bottleneck, subscriptions, messages):
    """Publish each (sender, channel, size) at time 0, and return when the deliveries arrive."""
    world = World(1)
    network = Network(world, LinkPlan(delay_seconds=0.0))
    network.bottlenecks[SLOW] = Bottleneck(bottleneck)
    endpoints = {name: network.endpoint(name) for name in ("a", "b", SLOW)}
    times = []
    for name, channel in subscriptions:
        endpoints[name].subscribe(channel, lambda *_: times.append(world.now))
    for name, channel, size in messages:
        endpoints[name].publish(channel, bytes(size))
    while world.next_time() < math.inf:
        world.step()
    return times


def first_plan(kind):
    return draw_bottleneck(KINDS.index(kind))


def test_a_small_message_waits_behind_the_large_one_of_another_sender():
    assert arrivals(LINK, [(SLOW, "in")], [("a", "in", 200), ("b", "in", 25)]) == [2.5, 2.75]


def test_a_slow_subscriber_does_not_delay_another():
    assert arrivals(LINK, [(SLOW, "in"), ("b", "in")], [("a", "in", 200)]) == [0.0, 2.5]


def test_a_broadcast_crosses_the_link_of_its_sender_once():
    assert arrivals(LINK, [("a", "out"), ("b", "out")], [(SLOW, "out", 100)] * 2) == [1.5, 1.5, 2.5, 2.5]


def test_the_actors_of_a_process_share_one_copy():
    assert arrivals(LINK, [(SLOW, "in")] * 2, [("a", "in", 100)]) == [1.5, 1.5]


def test_each_direction_has_the_whole_bandwidth():
    assert arrivals(LINK, [(SLOW, "in"), ("a", "out")], [("a", "in", 100), (SLOW, "out", 100)]) == [1.5, 1.5]


@pytest.mark.parametrize(("slow_kinds", "expected"), [((), [2.0, 4.0]), (("Accept",), [0.0, 0.0])])
def test_a_slow_receiver_handles_its_slow_messages_one_at_a_time(slow_kinds, expected):
    receiver = BottleneckPlan(SLOW, message_seconds=2.0, slow_kinds=slow_kinds)
    assert arrivals(receiver, [(SLOW, "in")], [("a", "in", 1), ("b", "in", 900)]) == expected


def test_a_copy_takes_no_time_only_while_another_waits_in_the_inbox():
    receiver = Bottleneck(BottleneckPlan(SLOW, message_seconds=2.0))
    assert [receiver.download(at, "a", b"same", 4) for at in (0.0, 0.5, 1.0)] == [2.0, 4.0, 4.0]


def test_a_saved_plan_keeps_its_bottlenecks_and_its_budget():
    plan = first_plan(bottlenecks.slow_leader)
    assert msgspec.json.decode(msgspec.json.encode(plan), type=Plan) == plan


@pytest.mark.parametrize(
    ("limits", "invariant", "text"),
    [
        ({"limit_bytes": 2_000_000}, "traffic", "over 2,000,000 bytes have entered the link of slow"),
        ({"limit_seconds": 1.5}, "progress", "slow is at request 2 after 1.5 s"),
    ],
)
def test_a_run_over_its_budget_fails_and_names_the_messages(limits, invariant, text):
    plan = first_plan(bottlenecks.reading_client)
    violation = run(plan=replace(plan, budget=replace(plan.budget, **limits))).violation
    assert violation.invariant == invariant
    assert text in violation.text
    assert "2 LogPage in" in violation.text


@pytest.mark.slow
def test_a_copy_that_pauses_for_too_long_fails():
    plan = first_plan(bottlenecks.dead_source)
    outage = Fault(plan.budget.at + 0.5, "server down", seconds=60.0)
    assert "slow has learned nothing for" in run(plan=replace(plan, faults=(*plan.faults, outage))).report()


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_the_work_is_done_within_its_budget(kind):
    simulation = Simulation(first_plan(kind))
    result = simulation.run()
    assert result.violation is None, result.report()
    assert simulation.budget_checker.is_done


@pytest.mark.slow
def test_values_that_delay_heartbeats_beyond_the_election_timeout_do_not_stop_the_cluster():
    plan = first_plan(bottlenecks.distant_acceptors)
    # Each of the 12 values takes a second, and is sent twice.
    links = tuple(replace(link, bytes_per_second=500_000) for link in plan.bottlenecks)
    budget = replace(plan.budget, ideal_seconds=12.0, limit_seconds=36.0, limit_bytes=3 * plan.budget.ideal_bytes)
    simulation = Simulation(replace(plan, bottlenecks=links, budget=budget, chaos_seconds=40.0))
    assert simulation.run().violation is None
    assert simulation.budget_checker.is_done


@pytest.mark.slow
@pytest.mark.parametrize("seed", [27030048, 27010014, 27010084])
def test_a_large_value_that_closely_follows_an_election_starts_no_flood_of_copies(seed):
    assert KINDS[seed % len(KINDS)] is bottlenecks.distant_acceptors
    plan = draw_bottleneck(seed)
    result = run(plan=replace(plan, budget=replace(plan.budget, limit_bytes=plan.budget.ideal_bytes * 3 // 2)))
    assert result.violation is None, result.report()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [140553806, 140554576])
def test_puts_that_wait_behind_copies_of_earlier_ones_are_not_sent_again(seed):
    assert KINDS[seed % len(KINDS)] is bottlenecks.putting_client
    result = run(plan=draw_bottleneck(seed))
    assert result.violation is None, result.report()


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0.25, 0.5, 0.75])
def test_acceptors_that_take_a_multiple_of_the_timeout_get_no_flood_of_copies(seconds):
    plan = first_plan(bottlenecks.slow_acceptors)
    slow = tuple(replace(acceptor, message_seconds=seconds) for acceptor in plan.bottlenecks)
    result = run(plan=replace(plan, bottlenecks=slow))
    assert result.violation is None, result.report()


@pytest.mark.prove
def test_the_ideal_bytes_are_those_of_a_run_without_a_bottleneck():
    for plan in map(first_plan, KINDS):
        simulation = Simulation(replace(plan, bottlenecks=()))
        assert simulation.run().violation is None
        assert simulation.budget_checker.byte_count == pytest.approx(plan.budget.ideal_bytes, rel=0.1), plan.seed
