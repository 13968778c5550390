"""Check the invariant "entry times": no leader proposes a time far beyond what a majority's clocks have shown."""

from collections.abc import Iterator, Mapping
from statistics import median_low

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.wire import Accept
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.simulation.checkers.facts import Fail
from redpaxos.simulation.world.clocks import START_UNIX_MILLISECONDS
from redpaxos.simulation.world.node import SimulatedNode

ENTRY_TIMES = "entry times"
TOLERANCE_SECONDS = 1.01
"""The second by which a leader's clock may be wrong, and a margin for rounding."""


def proposed_times(envelope: Envelope) -> Iterator[tuple[Accept, int]]:
    """Yield each proposal whose batch has got a time from the sender, and that time."""
    for each in envelope.messages:
        if each.group == LOG and isinstance(each.message, Accept):
            batch = decode_batch(each.message.value)
            if batch.time and batch.ballot == each.message.ballot:
                yield each.message, batch.time


def check_entry_times(envelope: Envelope, nodes: Mapping[str, SimulatedNode], fail: Fail) -> None:
    """Check the times that a node proposes, against a bound that holds under every fault."""
    if not any(node.clock.highest_wall_offset_seconds for node in nodes.values()):
        return
    for accept, time in proposed_times(envelope):
        leader = nodes[envelope.source]
        clocks = [nodes[name].clock for name in leader.membership.members]
        shown_seconds = median_low(clock.highest_wall_offset_seconds + clock.counted_seconds for clock in clocks)
        ahead_seconds = (time - START_UNIX_MILLISECONDS) / 1000 - shown_seconds
        # A reading may be as old as the run, and the leader advances it at the speed of its own clock.
        if ahead_seconds > leader.clock.counted_seconds + TOLERANCE_SECONDS:
            fail(ENTRY_TIMES, f"{leader.name} proposes slot {accept.slot} {ahead_seconds:.1f} s ahead of the majority")
