"""Lead replicas to miss an erasure or a trim, and leave copies of a value where a wipe could overlook them."""

import io
from contextlib import suppress
from functools import partial, wraps
from itertools import count
from unittest.mock import patch

from msgspec.structs import replace

from redpaxos.admin.backup.file import BackupFile, EntryRecord
from redpaxos.admin.backup.source import take_backup
from redpaxos.errors import ConflictError, NotDoneError, TrimmedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.values import ERASED
from redpaxos.replica.scrub.repair import is_damaged
from redpaxos.rpc.log_reader import LoggedCommand
from redpaxos.simulation.checkers.pages import PAGES
from redpaxos.simulation.scenarios.plan import CLUSTER
from tests.helpers.backup_checker import at_stage
from tests.helpers.retention import truncate
from tests.simulation.directed.running import (
    FULL_NODES,
    ONE_NODE,
    SEPARATE_ROLES,
    DirectedSimulation,
    cut_off,
    losing,
    poll,
    quiet_plan,
)
from tests.simulation.erasures.hiding import ACTORS, HIDING, HidingChecker
from tests.simulation.erasures.plans import SHORT_WAITS
from tests.simulation.erasures.wiping import RowChecker, WipeChecker
from tests.simulation.library import USER

_REPLICAS = ("p1", "p2", "l1")
_STREAM = "a"
# A node that gets none of these messages neither catches up nor truncates.
_PROGRESS_KINDS = ("Heartbeat", "Accept", "Decided", "ChosenPage", "VotesPage", "SnapshotSaved")


class _ErasingSimulation(DirectedSimulation):
    """A directed run with the checkers of tests/simulation/erasures."""

    def __init__(self, plan, script):
        super().__init__(replace(plan, limits=(*plan.limits, *SHORT_WAITS)), script)
        self.cluster.actors = ACTORS
        self.cluster.lists_non_members = True
        self.cluster.disk_observer = RowChecker(self.invariants, self.world.fired)
        self._hiding = HidingChecker(self.invariants, self.nodes, self.world.fired)
        self._numbers = count()

    def _inspect(self, endpoint, channel, payload):
        seen = super()._inspect(endpoint, channel, payload)
        self._hiding.inspect(endpoint.name, channel, payload, seen)
        return seen

    def secrets(self, value_count):
        return [f"secret-{next(self._numbers)}-0" for _ in range(value_count)]

    def append(self, client, slot_count):
        for value in self.secrets(slot_count):
            client.stream(_STREAM).append(value)

    def append_with_refused_copy(self, client):
        """Fill a slot with three entries and a refused append of their values. Return the last entry."""
        values = self.secrets(3)

        def compete():
            with suppress(ConflictError):
                client.stream("contested").append(*values, if_version=0)

        self.append(client, 1)
        # The first append fills the window, so that the others share the next slot.
        for thread in [self.threads.start(act) for act in (partial(self.append, client, 1), compete, compete)]:
            thread.join()
        self.sleep(0.3)
        return self.log.streams["contested"][-1]

    def erase(self, client, *revisions):
        self._hiding.requested.update(revisions)
        client.erase(revisions)
        self._hiding.acknowledge(revisions)

    def wipe(self, client):
        checker = WipeChecker(self.invariants, self.log.chosen_through, self.log.first_revision)
        running = [node for node in self.nodes.values() if node.is_up]
        client.wipe(skip_absent=len(running) < len(self.nodes), timeout=30)
        assert checker.check(running), "no value was searched for"

    def flip_row(self, node, slot, store_name=None):
        stores = self.nodes[node].stores
        (store,) = [stores[store_name]] if store_name else stores.values()
        rows = [row for row in store.intact_rows() if (row.group, row.slot) == (LOG, slot)]
        with patch.object(store, "intact_rows", lambda: rows):
            assert store.flip_any_row(self.rng), "no row was flipped"

    def check_confirmed(self, read):
        """Check a read of all entries that needs a quorum. It may fail, but must not be stale."""
        revisions = []
        with suppress(NotDoneError):
            for entry in read:
                revisions.append(entry.revision)
                if entry.revision in self.log.erased and entry.json not in (ERASED, ERASED.decode()):
                    self.invariants.fail(HIDING, f"a confirmed read has revision {entry.revision}")
            if revisions != [entry.revision for entry in self.log.entries]:
                self.invariants.fail(PAGES, f"a confirmed read has only the revisions {revisions}")


def _seeded(nodes=SEPARATE_ROLES, *, has_real_stores=False, **settings):
    """Turn a script into a function that runs a seed."""

    def decorate(script):
        @wraps(script)
        def run(seed):
            plan = replace(quiet_plan(seed, nodes, **settings), has_real_stores=has_real_stores)
            return _ErasingSimulation(plan, script).run()

        return run

    return decorate


# ---- replicas that lag -----------------------------------------------------------------------------------------------


@_seeded(page_bytes=64)
def poll_behind_an_erasure(run, client):
    """A poll waits on a learner that hears of an erasure before it gets the erased entry."""
    run.append(client, 1)
    run.sleep(0.3)
    poll(client, "l1", 2)
    with cut_off(run.network, "l1", except_for=("Heartbeat",)):
        run.append(client, 6)
        run.erase(client, 2)
        run.sleep(0.3)
    # One page of votes would bring the entry together with its erasure.
    with losing(run.network, lambda source, target, kind: kind == "VotesPage"):
        run.sleep(1.0)


def _trim_past_the_learner(run, client):
    """Drop slots that the learner lacks, and wait until it gives up its state."""
    with cut_off(run.network, "l1"):
        run.append(client, 1)
        client.trim(client.propose("later").revision + 1)
        truncate(client)
        run.sleep(1.0)
    run.sleep(8.0)


@_seeded(snapshot_bytes=1, kept_log_bytes=1)
def poll_behind_a_trim(run, client):
    """A stream is followed on a learner that misses its next entry, which is then trimmed."""

    def follow():
        with suppress(TrimmedError):
            next(client.stream(_STREAM).read(run.log.last_version(_STREAM) + 1, follow=True, node="l1"))

    run.append(client, 1)
    # The learner gives up its state in the first round, and gets no snapshot that would end its polls in the second.
    with losing(run.network, lambda source, target, kind: kind == "SnapshotPage"):
        for _ in range(2):
            follower = run.threads.start(follow)
            run.sleep(0.3)
            _trim_past_the_learner(run, client)
            if not follower.dead:
                run.invariants.fail("progress", "a reader gets neither the next entry nor an error")


@_seeded(snapshot_bytes=1, kept_log_bytes=1)
def outdated_heartbeat(run, client):
    """A learner without state stores an erasure and restarts. Its first heartbeats are from before that erasure."""
    learner = run.nodes["l1"]
    without_heartbeats = partial(losing, run.network, lambda source, *rest: rest == ("l1", "Heartbeat"))
    run.append(client, 1)
    with losing(run.network, lambda source, target, kind: kind == "SnapshotPage"):
        _trim_past_the_learner(run, client)
        run.append(client, 1)
        revision = run.log.entries[-1].revision
        with without_heartbeats() as delayed:
            run.sleep(0.2)
        run.erase(client, revision)
        run.sleep(1.0)
        learner.disk("log").sync()
        learner.crash()
        with without_heartbeats():
            learner.start()
            run.sleep(0.6)
            for deliver in delayed:
                deliver()
            run.sleep(0.1)
            poll(client, "l1", revision)
            run.sleep(0.5)


@_seeded(window_slots=1)
def recovered_erasure(run, client):
    """A new leader has only heard of an erasure, and recovers the erased entry from the votes."""
    _erase_and_crash(run, client, ("Decided", "ChosenPage", "VotesPage"))


@_seeded(window_slots=1)
def unannounced_erasure(run, client):
    """A new leader has missed even the heartbeats, so only its phase 1 finds the erasure."""
    _erase_and_crash(run, client, ("Decided", "ChosenPage", "VotesPage", "Heartbeat"))


def _erase_and_crash(run, client, lost_kinds):
    run.append(client, 1)
    leader = run.nodes[run.nemesis.leader()]
    with losing(run.network, lambda source, target, kind: kind in lost_kinds):
        run.append(client, 1)
        run.erase(client, 2)
        run.sleep(0.3)
        leader.crash()
        run.sleep(3.0)
    leader.start()


@_seeded(page_bytes=64)
def stale_reads(run, client):
    """Reads with a quorum begin or continue on a follower that has missed an erasure."""
    (follower,) = {"p1", "p2"} - {run.nemesis.leader()}

    def continued_on_follower(entries):
        yield next(entries)
        with losing(run.network, lambda source, target, kind: target.startswith(USER) and source != follower):
            yield from entries

    def read_slots(**options):
        actions = (action for slot in client.slots(**options) for action in slot.actions)
        return (action for action in actions if isinstance(action, LoggedCommand) and action.revision)

    run.append(client, 6)
    run.sleep(0.3)
    with cut_off(run.network, follower):
        run.erase(client, 6)
        for read in (client.log, client.stream(_STREAM).read, read_slots):
            run.check_confirmed(continued_on_follower(read(timeout=3)))
            run.check_confirmed(read(needs_quorum=True, node=follower, timeout=1))


@_seeded(page_bytes=64)
def erasure_lost_during_a_backup(run, client):
    """During a backup, the replicas lose power and perhaps their unsynced erasure, and cannot catch up."""

    def cut_power():
        run.network.cuts.update((source, target) for source in run.nodes for target in _REPLICAS)
        for name in _REPLICAS:
            run.nodes[name].crash()
            run.nodes[name].start()
        run.world.after(4.0, run.network.cuts.clear)

    def saved_entries():
        progress = at_stage("saving log entries", cut_power)
        take_backup(client, CLUSTER, file := io.BytesIO(), progress=progress)
        yield from BackupFile(file).records(EntryRecord)

    run.append(client, 6)
    run.sleep(0.3)
    for name in _REPLICAS:
        run.nodes[name].disk("log").sync()
    run.erase(client, 6)
    run.check_confirmed(saved_entries())


# ---- wipes -----------------------------------------------------------------------------------------------------------


@_seeded()
def undeleted_votes(run, client):
    """For some seconds of a wipe, an acceptor does not hear that it may delete its votes."""
    run.append(client, 3)
    run.erase(client, 2)
    run.network.cuts.update((name, "a1") for name in run.nodes)
    run.world.after(5.0, run.network.cuts.clear)
    run.wipe(client)


@_seeded()
def returning_learner(run, client):
    """A learner that a wipe has just forgotten returns briefly, and keeps its rows."""
    learner = run.nodes["l1"]

    def come_back(line):
        if line.startswith("removing"):
            learner.start()
            client.end_revision(node="l1", needs_quorum=True)
            learner.stop()

    run.append(client, 3)
    run.erase(client, 2)
    run.sleep(0.3)
    learner.stop()
    checker = WipeChecker(run.invariants, run.log.chosen_through, run.log.first_revision)
    with suppress(NotDoneError):
        client.wipe(forget=["l1"], progress=come_back, timeout=30)
        checker.check(list(run.nodes.values()))
    learner.start()
    run.wipe(client)


# With a second proposer, the wipe would cause a failover, which turns the votes into new entries.
@_seeded(tuple(node for node in SEPARATE_ROLES if node.name != "p2"), batch_bytes=1, quorum_first=False)
def votes_beyond_the_log(run, client):
    """One acceptor has voted for copies of a value in many slots, which the restarted leader does not find."""
    (value,) = run.secrets(1)
    client.propose(value)
    leader = run.nodes[run.nemesis.leader()]
    with losing(run.network, lambda source, target, kind: target not in (leader.name, "a3")):
        for _ in range(30):
            run.publish(value)
        run.sleep(0.1)
        leader.crash()
    with cut_off(run.network, "a3"):
        leader.start()
        run.sleep(2.0)
        run.erase(client, 1)
    run.wipe(client)


@_seeded(window_slots=1, scrub_seconds=1.0, quorum_first=False)
def repairs_between_wipes(run, client):
    """A learner and an acceptor miss a wipe. Then a damaged row is repaired from a copy of the other form."""
    entry = run.append_with_refused_copy(client)
    run.erase(client, entry.revision)
    victim, absent, source = (("p1", "l1", "l1"), ("l1", "l1", "p1"), ("a3", "a3", "p1"))[run.plan.seed % 3]
    run.nodes[absent].stop()
    run.wipe(client)
    with (
        losing(run.network, lambda sender, target, kind: target == absent and kind in _PROGRESS_KINDS),
        losing(run.network, lambda sender, target, kind: kind == "LearnedCopy" and sender != source),
    ):
        run.nodes[absent].start()
        run.sleep(0.5)
        run.flip_row(victim, entry.slot)
        run.sleep(3.0)
    run.wipe(client)


@_seeded(window_slots=1)
def partly_trimmed_slot(run, client):
    """A trim ends inside a slot with a refused append, before or after a wipe has reduced that slot."""
    entry = run.append_with_refused_copy(client)
    run.erase(client, 1)
    for step in run.rng.sample((partial(run.wipe, client), partial(client.trim, entry.revision)), 2):
        step()
        run.sleep(1.0)


@_seeded(ONE_NODE, has_real_stores=True)
def free_pages(run, client):
    """The erased values fill several pages of the databases."""
    entries = client.stream(_STREAM).append(*run.secrets(900))
    # A stopping node moves its journals to its databases.
    run.nodes["n1"].stop()
    run.nodes["n1"].start()
    run.erase(client, *(entry.revision for entry in entries))
    run.wipe(client)


# ---- repairs that need the help of other roles -----------------------------------------------------------------------


@_seeded(scrub_seconds=1.0, quorum_first=False)
def row_of_the_only_learner(run, client):
    """Only the leader has learned a slot, and its row is damaged. One of the two voters is down, or damaged too."""
    run.append(client, 1)
    run.sleep(0.3)
    leader = run.nemesis.leader()
    informed = (leader, "a1", "a2")
    kinds = ("Accept", "Accepted", "Decided", "ChosenPage", "VotesPage")
    with losing(run.network, lambda source, target, kind: target not in informed and kind in kinds):
        run.append(client, 1)
        slot = run.log.entries[-1].slot
        # The voters must hear that the slot is chosen, or a damaged vote stops its node.
        run.sleep(0.2)
        run.flip_row(leader, slot)
        if run.plan.seed % 2:
            run.nodes["a2"].stop()
        else:
            run.flip_row("a2", slot)
        run.sleep(0.05)
    _await_repair(run, leader, "log", slot)
    if not run.nodes["a2"].is_up:
        run.nodes["a2"].start()


@_seeded(FULL_NODES, scrub_seconds=1.0, quorum_first=False)
def damage_after_an_interrupted_wipe(run, client):
    """A wipe truncates every log but one. The cluster is idle when a vote or a row of that node is damaged."""
    run.append(client, 3)
    entry = run.log.entries[0]
    # The node's own row cannot repair the vote once its value is purged.
    client.trim(3)
    run.sleep(1.0)
    victim = min(set(run.nodes) - {run.nemesis.leader()})
    with losing(run.network, lambda source, target, kind: target == victim and source.startswith(USER)):
        client.wipe(skip_absent=True, timeout=30)
    run.sleep(5.0)
    store_name = ("acceptor", "log")[run.plan.seed % 2]
    run.flip_row(victim, entry.slot, store_name)
    _await_repair(run, victim, store_name, entry.slot)


def _await_repair(run, node, store_name, slot):
    """Require that the damaged row is repaired or deleted while no client writes."""
    run.sleep(15.0)
    row = Damage("learned" if store_name == "log" else "vote", LOG, slot)
    if is_damaged(row, run.nodes[node].stores[store_name]):
        run.invariants.fail("progress", f"{node} still has the damaged row {row}")
