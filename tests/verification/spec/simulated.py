"""Traces of simulated runs: everything that the nodes published, in order."""

from msgspec.structs import replace

from redpaxos.channels.names import Channels
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.messages.codec import FLAGS, SHORT_FLAGS, Envelope
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.limits import overridden
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.scenarios.swarm import draw_general
from redpaxos.simulation.world.cluster import PRODUCTION, Actors
from redpaxos.simulation.world.network import Endpoint
from tests.verification.spec.validation import Shape


def plan_of(seed: int, *, event_bound: float = 1.5) -> Plan | None:
    """Return this seed's plan if the model covers it: the nodes keep their disks, and the run is short."""
    plan = draw_general(seed)
    if any(fault.kind in ("wipe", "wrong disk") for fault in plan.faults):
        return None
    # The votes of an old log would be missing from the trace.
    return replace(plan, chaos_seconds=min(plan.chaos_seconds, event_bound), old_log=None)


def shape_of(plan: Plan) -> Shape:
    """Return the voting members and all nodes of a plan."""
    return Shape(tuple(sorted(plan.members)), tuple(sorted(node.name for node in plan.nodes)))


def said(plan: Plan, actors: Actors = PRODUCTION) -> list[Envelope]:
    """Return every envelope that a node of the run published."""
    envelopes: list[Envelope] = []
    with overridden(plan.limits):
        simulation = Simulation(plan, actors)
        inspect = simulation.network.inspect

        def listen(endpoint: Endpoint, channel: str, payload: bytes) -> object:
            is_whole = payload[FLAGS] not in SHORT_FLAGS  # Only heartbeats and the like are repeated.
            if is_whole and endpoint.name in simulation.nodes and Channels.sender(channel) == endpoint.name:
                try:
                    envelopes.append(simulation.cluster.codec.decode(payload, channel))
                except MalformedError:
                    raise AssertionError(f"a node published what does not decode: {payload!r}") from None
            return inspect(endpoint, channel, payload)

        simulation.network.inspect = listen
        simulation.run()
    return envelopes
