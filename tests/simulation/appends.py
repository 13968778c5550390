"""Run clusters with conditional, batched and ordered appends: `python -m tests.simulation.appends 2000 [FILE [SEED]]`.

Most clusters also trim their logs and let ids expire. Some truncate them, so that replicas lose their state, and some
are upgraded during the run.
"""

import sys
from collections import Counter
from random import Random

from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import Result, run
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.appends import appending
from redpaxos.simulation.scenarios.targeted.disks import with_real_stores
from redpaxos.simulation.scenarios.targeted.forgetting import forgetting, truncating
from redpaxos.simulation.scenarios.targeted.networks import with_several_servers
from redpaxos.simulation.scenarios.targeted.sequential import with_general_paths
from redpaxos.simulation.scenarios.targeted.upgrades import upgrading
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds
from tests.simulation.truncated_logs import without_short_horizon

_DAY_SECONDS = 24 * 60 * 60


def plan_with_appends(seed: int) -> Plan:
    """Return the plan of a seed."""
    rng = Random(f"only appends {seed}")
    plan = draw_any(rng, seed)
    # The run is long enough for an election, an upgrade and several trims.
    plan = replace(plan, chaos_seconds=plan.chaos_seconds + 1.5, limits=without_short_horizon(plan), is_admitted=True)
    # Most runs have room for several lists, and links on which requests are answered before they time out.
    if rng.random() < 0.8:
        plan = replace(plan, settings=replace(plan.settings, waiting_bytes=100_000))
    if rng.random() < 0.7:
        links = replace(plan.links, loss=min(plan.links.loss, 0.1), spread_seconds=min(plan.links.spread_seconds, 0.05))
        plan = replace(plan, links=links)
    if rng.random() < 0.3:
        plan = truncating(plan, rng)
    if rng.random() < 0.6:
        plan = _expiring_ids(forgetting(plan, rng), rng)
    if rng.random() < 0.2:
        plan = upgrading(plan, rng)
    return with_general_paths(with_several_servers(with_real_stores(appending(plan, rng))))


def _expiring_ids(plan: Plan, rng: Random) -> Plan:
    """Return the plan with ids that expire well within the run."""
    return replace(plan, settings=replace(plan.settings, duplicate_window_days=rng.choice((0.01, 0.3)) / _DAY_SECONDS))


def coverage(result: Result) -> Counter[str]:
    """Count the outcomes of appends in a run's log, and the situations in which they occurred."""
    log = result.log
    counts = Counter(refusal.cause for refusals in log.refusals.values() for refusal in refusals)
    for append in log.appended.values():
        counts["values"] += append.is_batch
        counts["if_last_revision"] += append.if_last_revision is not None
        counts["after"] += bool(append.after)
        counts["all three"] += append.is_batch and append.if_last_revision is not None and bool(append.after)
        counts["conditional without id"] += append.is_conditional and not append.id
    if counts["values"]:
        counts["runs with expired ids"] += log.first_id_revision > 1
        counts["runs with a stateless replica"] += result.fired["state lacked"] > 0
        counts["runs with an upgrade"] += any(node.upgraded_at is not None for node in result.plan.nodes)
    return counts


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    counts: Counter[str] = Counter()
    found = []
    for seed in range(first, end):
        result = run(plan=plan_with_appends(seed))
        counts += coverage(result)
        if result.violation is not None:
            found.append(result.report())
    summary = f"{counts['values']} lists appended, {counts['conflict']} conflicts, {len(found)} violations"
    return Ended("\n".join([summary, *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
