"""Retry published proposals in the recovery phase, and require that each one with an id gets a final answer."""

from collections.abc import Callable

from redpaxos.protocol.published.channels import PROPOSE
from redpaxos.simulation.checkers.invariants import Invariants
from redpaxos.simulation.scenarios.plan import CHANNELS
from redpaxos.simulation.world.network import Network

# This many retries fit even a small queue.
_RETRY_COUNT = 3
_PAUSE_SECONDS = 0.03


def retry_patiently(network: Network, invariants: Invariants, seconds: float, run_to: Callable[[float], None]) -> None:
    """Publish the unsettled proposals in turn for at most this long. `run_to` runs the events up to a time."""
    world = network.world
    endpoint = network.endpoint("patient")
    deadline = world.now + seconds
    while payloads := invariants.proposals.unsettled():
        if invariants.violation is not None:
            return
        if world.now > deadline:
            invariants.fail("progress", f"a patient retry gets no final answer: {payloads[0].decode()}")
            return
        for first in range(0, len(payloads), _RETRY_COUNT):
            for payload in payloads[first : first + _RETRY_COUNT]:
                invariants.proposals.note_copy(payload)
                endpoint.publish(CHANNELS.json_channel(PROPOSE), payload)
            # Time advances only from one event to the next.
            world.after(_PAUSE_SECONDS, lambda: None)
            run_to(world.now + _PAUSE_SECONDS)
