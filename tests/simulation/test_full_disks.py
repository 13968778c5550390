"""Disks run short and recover at random moments, among all other faults. No invariant breaks, and progress returns."""

from random import Random

import pytest

from redpaxos.event_loop.cycles.cycle import EventLoop
from redpaxos.protocol.room import RESERVE_BYTES
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.swarm import draw
from redpaxos.simulation.scenarios.targeted.forgetting import forgetting

PERIOD_SECONDS = 0.7
FREE_SHARES = (2, 2, 2, 0.7, 0.2, 0.2)


def run_with_changing_disks(seed, monkeypatch):
    """Return the result, and the states in which the event loops have been."""
    plan = draw(seed)
    can_forget = not plan.budget and all(client.name != "brief" for client in plan.clients)
    simulation = Simulation(forgetting(plan, Random(seed)) if seed % 2 and can_forget else plan)
    states = set()

    def measure(loop):
        context = loop._wiring.context  # noqa: SLF001
        now = simulation.world.now
        share = Random(f"{seed} {context.node} {now // PERIOD_SECONDS}").choice(FREE_SHARES)
        has_recovered = now >= simulation.plan.chaos_seconds
        context.room.note_disk(10 * RESERVE_BYTES, int(RESERVE_BYTES * (2 if has_recovered else share)))
        states.update(context.room.report())

    monkeypatch.setattr(EventLoop, "_measure_disk", measure)
    return simulation.run(), states


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", range(0, 40, 10))
def test_no_invariant_breaks_while_disks_fill_and_empty(first_seed, monkeypatch):
    runs = [run_with_changing_disks(seed, monkeypatch) for seed in range(first_seed, first_seed + 10)]
    assert [result.report() for result, _ in runs if result.violation] == []
    assert set().union(*(states for _, states in runs)) == {"is_short", "is_exhausted", "refuses_entries"}
