"""Clients send chains with propose_each(). The log must agree with each call's result, and keep the call's order."""

from datetime import UTC, datetime
from functools import partial

from redpaxos.decisions import MILLISECOND, since_epoch
from redpaxos.errors import IdUsedError, IdWaitingError, NotDoneError, OutcomeUnknownError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.values import Append
from tests.simulation.directed.running import FULL_NODES, DirectedSimulation, losing, quiet_plan

CHAINS = "chains"
PAST = datetime(2020, 1, 1, tzinfo=UTC)


def chains_beside_releases(seed):
    """A chain has another value for the id of a delayed proposal, and arrives around the time of its release."""
    return DirectedSimulation(quiet_plan(seed, FULL_NODES), _race_releases).run()


def chains_through_failovers(seed):
    """Two clients send the same rows in different pages, while messages are lost and leaders are cut off."""
    return DirectedSimulation(quiet_plan(seed, FULL_NODES, batch_bytes=100), _relay_twice).run()


def _race_releases(run, client):
    for number in range(12):
        rows = [{"id": f"{number}/{place}", "value": place} for place in range(4)]
        taken = run.rng.choice(rows[:-1])["id"]
        run.invariants.requests.note_command(LOG, Append(taken, (b"-1",), due=since_epoch(PAST) // MILLISECOND))
        client.propose(-1, id=taken, at=PAST)
        run.sleep(run.rng.uniform(0, 0.01))
        index = _propose(run, client, rows)
        run.sleep(0.1)
        if appended := [row["id"] for row in rows[index + 1 :] if row["id"] in run.log.revisions]:
            run.invariants.fail(CHAINS, f"a call has stopped at {taken}, but the log has {appended}")


def _relay_twice(run, client):
    rows = [{"id": f"row-{number}", "value": number, "stream": f"s{number % 3}"} for number in range(120)]
    cut_off = set()

    def relay(name):
        with run.connect(name) as own:
            start = 0
            while start < len(rows):
                start += _propose(run, own, rows[start : start + run.rng.randint(1, 20)])

    def is_lost(source, target, _kind):
        return not cut_off.isdisjoint((source, target)) or run.rng.random() < 0.03

    with losing(run.network, is_lost) as late:
        relays = [run.threads.start(partial(relay, name)) for name in "ab"]
        for _ in range(3):
            run.sleep(run.rng.uniform(0, 0.1))
            cut_off.add(run.log.entries[-1].ballot.node if run.log.entries else "n1")
            run.sleep(run.rng.uniform(0.2, 1.0))
            cut_off.clear()
            for deliver in run.rng.sample(late, len(late) // 2):
                deliver()
            late.clear()
    while not all(thread.dead for thread in relays):
        run.sleep(0.1)
    if (ids := [entry.id for entry in client.log()]) != [row["id"] for row in rows]:
        run.invariants.fail(CHAINS, f"the log has the rows {ids}")


def _propose(run, client, rows):
    """Make one call, and check the rows that it confirms. Return their number."""
    try:
        count = len(client.propose_each(rows))
    except (IdUsedError, IdWaitingError, NotDoneError, OutcomeUnknownError) as error:
        count = error.index
    revisions = [run.log.revisions.get(row["id"]) for row in rows[:count]]
    values = [revision and int(run.log.entries[revision - 1].value) for revision in revisions]
    if values != [row["value"] for row in rows[:count]] or revisions != sorted(revisions):
        run.invariants.fail(CHAINS, f"a call confirms {rows[:count]}, but the log has {values} at {revisions}")
    return count
