"""Run clusters with wrong wall clocks: `python -m tests.simulation.wrong_clocks 1000 [FILE [SEED]]`.

Every simulation checks a wide upper bound of the entries' times (checkers/entry_times.py). Here links are reliable and
all clocks run at the same speed, so the bounds are narrow:

- No time is over a second ahead of the majority's recent clocks.
- Unless a clock was set recently, no time is over a second behind, and a correct leader uses exactly its own clock.
"""

import sys
from random import Random
from statistics import median_low

from msgspec.structs import replace

from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.checkers.entry_times import ENTRY_TIMES, TOLERANCE_SECONDS, proposed_times
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.fault_kinds import WALL_CLOCK_SET
from redpaxos.simulation.scenarios.plan import LEADER, ClientPlan, Fault, LinkPlan, NodePlan, Plan, Request
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds

_SETTINGS = Settings(heartbeat_seconds=0.2, election_timeout_seconds=0.6, election_jitter_seconds=0.1)
_ERRORS_SECONDS = (-365 * 86_400, -60, -3, 3, 60, 365 * 86_400)
_RECENT_SECONDS = 1.5


def _draw_cluster(rng, seed, member_count):
    """Draw a cluster with full nodes, separate roles or both."""
    members = tuple(f"n{number}" for number in range(1, member_count + 1))
    full_count = rng.choice((0, member_count // 2, member_count, member_count))
    nodes = [*map(NodePlan, members[:full_count]), *(NodePlan(name, ("acceptor",)) for name in members[full_count:])]
    if full_count < member_count:
        nodes += [NodePlan(name, ("proposer", "learner")) for name in ("p1", "p2")]
    core = tuple(node.name for node in nodes)
    plan = Plan(seed, tuple(nodes), members, _SETTINGS, core=core, is_admitted=True, is_founded=True)
    return replace(plan, chaos_seconds=7.0, offers_frames=rng.random() < 0.7)


def _draw_minority(rng, plan):
    """Draw the largest minority of the members, and any of the other nodes."""
    others = [name for name in plan.core if name not in plan.members and rng.random() < 0.5]
    return (*rng.sample(plan.members, (len(plan.members) - 1) // 2), *others)


def _set(at, names, seconds):
    return Fault(at, WALL_CLOCK_SET, tuple(names), amount=seconds)


def failover(rng, plan):
    """A minority is wrong from the start, and the leader fails."""
    wrong = _set(0.0, _draw_minority(rng, plan), rng.choice(_ERRORS_SECONDS))
    # A node that starts under a leader may see no election, and then gets its readings only by polling.
    restarts = [Fault(1.0 + index, "stop", (name,)) for index, name in enumerate(plan.core)]
    at = restarts[-1].at + 12.0
    settings = replace(plan.settings, election_jitter_seconds=0.6)
    faults = (wrong, *restarts, Fault(at, "crash", (LEADER,), seconds=4.0))
    return replace(plan, settings=settings, faults=faults, chaos_seconds=at + 5.0)


def repair(rng, plan):
    """A member that is ahead is corrected and taken down. Then another member's clock jumps ahead."""
    plan = _draw_cluster(rng, plan.seed, 3)
    error = abs(rng.choice(_ERRORS_SECONDS))
    first = (rng.choice(plan.members),)
    repaired = (_set(0.0, first, error), _set(1.5, first, -error), Fault(1.5, "crash", first, seconds=5.0))
    return replace(plan, faults=(*repaired, _set(4.0, _draw_minority(rng, plan), error)))


def taking_turns(rng, plan):
    """One minority after another has the same wrong time."""
    error = rng.choice(_ERRORS_SECONDS)
    faults = []
    for at in (0.0, 2.5, 5.0, 7.5):
        names = _draw_minority(rng, plan)
        faults += [_set(at, names, error), _set(at + 2.4, names, -error)]
    return replace(plan, faults=tuple(faults), chaos_seconds=10.0)


def correction(rng, plan):
    """All clocks are set, together or one after another."""
    error = rng.choice(_ERRORS_SECONDS)
    if rng.random() < 0.4:
        leader_first = (_set(3.0, (LEADER,), error), _set(3.5, plan.core, error), _set(3.5, (LEADER,), -error))
        return replace(plan, faults=leader_first)
    spread_seconds = rng.choice((0.0, 1.0))
    faults = [_set(3.0 + rng.random() * spread_seconds, (name,), error) for name in plan.core]
    return replace(plan, faults=tuple(sorted(faults, key=lambda fault: fault.at)))


def missed_correction(rng, plan):
    """All clocks but the leader's are set, which only a regular poll can show."""
    error = rng.choice(_ERRORS_SECONDS)
    limits = (("redpaxos.paxos.consensus.majority_clock", "_POLL_MILLISECONDS", 1000),)
    return replace(plan, faults=(_set(3.0, plan.core, error), _set(3.0, (LEADER,), -error)), limits=limits)


def slow_network(rng, plan):
    """All clocks are correct, and each reading is seconds old when it arrives."""
    settings = replace(plan.settings, heartbeat_seconds=2.0, election_timeout_seconds=8.0, retry_seconds=5.0)
    return replace(plan, settings=settings, links=LinkPlan(delay_seconds=rng.uniform(1.2, 2.0)), chaos_seconds=50.0)


def few_members(rng, plan):
    """One clock is wrong in a cluster of one or two members."""
    plan = _draw_cluster(rng, plan.seed, rng.choice((1, 1, 2)))
    return replace(plan, faults=(_set(0.0, (rng.choice(plan.members),), rng.choice(_ERRORS_SECONDS)),))


KINDS = (failover, repair, taking_turns, correction, missed_correction, slow_network, few_members)


def plan_with_wrong_clocks(seed):
    """Return the plan of a seed. The seeds take turns among the kinds."""
    rng = Random(f"wrong clocks {seed}")
    plan = KINDS[seed % len(KINDS)](rng, _draw_cluster(rng, seed, rng.choice((3, 3, 4, 5))))
    times = [rng.uniform(0.0, plan.chaos_seconds - 1.0) for _ in range(30)]
    # These appends come before and during the poll that follows a step.
    times += [fault.at + delay for fault in plan.faults for delay in (0.0, rng.uniform(0.0, 0.2))]
    requests = [
        Request(at, "propose", id=f"c{number}", value=b"%d" % number, timeout=60.0, until_done=True)
        for number, at in enumerate(sorted(times))
    ]
    return replace(plan, clients=(ClientPlan("writer", tuple(requests), lane_count=16),))


class ClockSimulation(Simulation):
    """A simulated run that compares each proposed time with the clocks at that moment."""

    def __init__(self, plan):
        super().__init__(plan)
        self.checked = set()
        # When each combination of the nodes' offsets was last seen, and that combination, oldest first.
        self._history = []
        self._inspect_before = self.network.inspect
        self.network.inspect = self._inspect_times

    def _inspect_times(self, endpoint, channel, payload):
        offsets = {name: node.clock.wall_offset_seconds for name, node in self.nodes.items()}
        if self._history and self._history[-1][1] == offsets:
            self._history.pop()
        self._history.append((self.world.now, offsets))
        seen = self._inspect_before(endpoint, channel, payload)
        for accept, time in proposed_times(seen) if isinstance(seen, Envelope) else ():
            if (accept.ballot, accept.slot) not in self.checked:
                self.checked.add((accept.ballot, accept.slot))
                if problem := self._why_wrong(seen.source, time):
                    self.invariants.fail(ENTRY_TIMES, f"the time of slot {accept.slot} from {seen.source} {problem}")
        return seen

    def _why_wrong(self, leader, time):
        clock = self.nodes[leader].clock
        own = clock.wall_offset_seconds
        used = own + (time - clock.unix_milliseconds()) / 1000
        voters = self.plan.members if len(self.plan.members) > 1 else (*self.plan.members, leader)
        recent = [offsets for at, offsets in self._history if at >= self.world.now - _RECENT_SECONDS]
        # What the majority showed before the leader's clock was set back is no excuse.
        majority = max(median_low(offsets[name] for name in voters) for offsets in recent if offsets[leader] <= own)
        if used > majority + TOLERANCE_SECONDS:
            return f"is {used - majority:.3f} s ahead"
        if len(recent) > 1:
            return ""
        if used < majority - TOLERANCE_SECONDS:
            return f"is {majority - used:.3f} s behind"
        return f"is {used - own:.3f} s from its correct clock" if own == majority != used else ""

    def judge(self):
        """Also require that appends were available."""
        super().judge()
        if sum(one.outcome is OutcomeKind.DONE for one in self.clients[0].told) < 15:
            self.invariants.fail("progress", "most appends have not succeeded")


def try_some(first, end):
    """Run the seeds from `first` up to `end`."""
    time_count = 0
    found = []
    for seed in range(first, end):
        simulation = ClockSimulation(plan_with_wrong_clocks(seed))
        result = simulation.run()
        time_count += len(simulation.checked)
        if result.violation is not None:
            found.append(result.report())
    return Ended("\n".join([f"{time_count} times, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
