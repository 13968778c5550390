"""What operators do to volumes: they revert them to snapshots, clone them, empty them all, and move them.

A node with a stale store and a clone must stop and report why. No other node may stop, and no acknowledged write may be
lost.
"""

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

from redpaxos.admin.health import Health
from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.member_changes import REJOINS, WAITS, await_voters, listed, run
from tests.verification.nemesis.arena import Arena, Round, victims_of

_BETWEEN = 30
_BACK_SECONDS = 15.0
# A returning node starts, waits to rejoin, and reads the votes of the others.
_RETURN_SECONDS = 60.0
# Members record each other's write positions periodically, not at each write.
_RECORD_SECONDS = 2.0
# Longer than a client of the arena waits for a call.
_STRANGE_SECONDS = 5.0


class Volumes:
    """The faults. Each begins and ends with all members voting."""

    def __init__(self, arena: Arena, chance: Random) -> None:
        self._arena = arena
        self._cluster = arena.cluster
        self._chance = chance
        self._place_count = 0
        self._return_count = 0

    def revert(self, *, is_running: bool, files: str = "*") -> list[str]:
        """Set these files of a node back to a snapshot, which is taken while it runs or while it is stopped."""
        arena = self._arena
        (victim,) = self._draw_one()
        if is_running:
            snapshot = self._snapshot(victim)
        else:
            self._stop(victim)
            snapshot = self._copy(victim)
            arena.start(victim)
        self.await_recorded()
        # In a cluster of three, only the victim and one other node then have the latest writes, and that other one is
        # down.
        others = self._chance.sample([node for node in arena.members if node != victim], len(arena.members) - 1)
        lagging, knowing = others[: len(others) // 2], others[len(others) // 2 :]
        if is_needed := self._chance.random() < 0.5:
            arena.kill(*lagging)
            arena.chronicle.await_more(_BETWEEN, _BACK_SECONDS)
            arena.kill(*knowing)
        self._stop(victim)
        _put_back(snapshot, self._cluster.data_directory(victim), files)
        arena.start(*(lagging if is_needed else ()), victim)
        if is_needed or self._chance.random() < 0.5:
            _expect_end(self._cluster, victim, "is stale")
        else:
            self._cluster.kill(victim)
        if is_needed:
            arena.start(*knowing)
        self._bring_back(victim)
        return [victim]

    def clone(self, *, are_all: bool) -> list[str]:
        """Start copies of running nodes beside them."""
        originals = list(self._arena.members) if are_all else self._draw_one()
        snapshots = {node: self._snapshot(node) for node in originals}
        self._arena.pause(self._chance.choice((0.0, _RECORD_SECONDS)))
        self._expect_clones_to_stop(snapshots)
        return originals

    def move(self) -> list[str]:
        """Move directories to other paths and inodes, as to another disk.

        Then start what was left behind, by mistake.
        """
        moved = victims_of(self._arena, self._chance.choice(("leader", "follower", "all")), self._chance)
        self._stop(*moved)
        left = {node: self._cluster.data_directory(node) for node in moved}
        self._cluster.moved |= {node: self._copy(node) for node in moved}
        self._arena.start(*moved)
        self.await_voters()
        self._expect_clones_to_stop(left)
        return moved

    def empty_all(self) -> list[str]:
        """Run all nodes on empty disks for a while.

        They are another history, which may do nothing for the clients of this one.
        """
        arena = self._arena
        self._stop(*arena.members)
        with self._beside() as strangers, strangers.client() as newcomer:
            strangers.start()
            strangers.settle(newcomer)
            arena.pause(_STRANGE_SECONDS)
            assert not strangers.ended(), f"nodes on empty disks have stopped: {strangers.ended()}"
            done = [
                *(item.key for item in newcomer.kv.items(timeout=_BACK_SECONDS)),
                *(entry.value for entry in newcomer.log()),
            ]
            assert set(done) == {"settled"}, f"another history has executed what old clients asked for: {done[:5]}"
        arena.start(*arena.members)
        return list(arena.members)

    def empty_all_but_one(self) -> list[str]:
        """Run all nodes but one on empty disks for a while. They see that one, so they must not bootstrap."""
        arena = self._arena
        (survivor,) = self._draw_one()
        emptied = [node for node in arena.members if node != survivor]
        known = self._cluster_ids()
        self._stop(*emptied)
        with self._beside() as strangers:
            strangers.start(*emptied)
            arena.pause(_STRANGE_SECONDS)
            assert self._cluster_ids() == known, f"another history has begun beside {survivor}"
        arena.start(*emptied)
        return emptied

    def await_voters(self) -> None:
        """Wait until all members vote.

        The members have changed once for each stale store, so no healthy node was mistaken for one.
        """
        try:
            eventually(partial(await_voters, self._cluster, self._return_count), _RETURN_SECONDS)
        except AssertionError as error:
            raise AssertionError(
                f"after {self._return_count} returns, the members are {listed(self._cluster)}"
            ) from error

    def await_recorded(self) -> None:
        """Wait until all members have voted some more, and have had time to record that of each other."""
        self.await_voters()
        self._arena.chronicle.await_more(_BETWEEN, _BACK_SECONDS)
        self._arena.pause(_RECORD_SECONDS)

    def _bring_back(self, node: str) -> None:
        """Let a node with a stale store rejoin, by itself or on the operator's command."""
        options = self._chance.choice((REJOINS, WAITS))
        self._cluster.start(node, options=options)
        if options == WAITS:
            eventually(lambda: run(self._cluster, f"member replace {node}")[0] == 0, _RETURN_SECONDS)
        self._return_count += 1

    def _expect_clones_to_stop(self, directories: dict[str, Path]) -> None:
        with self._beside() as clones:
            clones.moved |= directories
            clones.start(*directories, options=self._chance.choice(((), REJOINS, WAITS)))
            for node in directories:
                _expect_end(clones, node, "on a copy of this directory")

    def _beside(self) -> Cluster:
        """Return a cluster of the same name and members, with processes and directories of its own."""
        return Cluster(self._arena.server, self._new_place(), self._arena.members, self._cluster.name)

    def _cluster_ids(self) -> set[str]:
        """Return the ids that a new client sees.

        It ignores the nodes of a second cluster, but those of the first name them.
        """
        with self._cluster.client() as newcomer:
            reports = list(newcomer.reports(timeout=_RECORD_SECONDS))
        return {
            one
            for report in reports
            for one in (report.get("cluster_id"), *report.get("other_clusters", {}).values())
            if one
        }

    def _draw_one(self) -> list[str]:
        return victims_of(self._arena, self._chance.choice(("leader", "follower")), self._chance)

    def _stop(self, *nodes: str) -> None:
        if self._chance.random() < 0.5:
            self._arena.kill(*nodes)
            return
        for node in nodes:
            assert self._cluster.terminate(node) == 0, f"{node} did not end well: {self._cluster.last_line(node)}"

    def _snapshot(self, node: str) -> Path:
        """Copy the directory of a running node as it is at one moment."""
        self._arena.freeze(node)
        snapshot = self._copy(node)
        self._arena.thaw(node)
        return snapshot

    def _copy(self, node: str) -> Path:
        return shutil.copytree(self._cluster.data_directory(node), self._new_place())

    def _new_place(self) -> Path:
        self._place_count += 1
        return self._cluster.directory / f"place-{self._place_count}"


FAULTS: dict[str, Callable[[Volumes], list[str]]] = {
    "reverted to a snapshot of the stopped node": partial(Volumes.revert, is_running=False),
    "reverted to a snapshot of the running node": partial(Volumes.revert, is_running=True),
    "the log store alone is reverted": partial(Volumes.revert, is_running=False, files="log.*"),
    "one is cloned": partial(Volumes.clone, are_all=False),
    "all are cloned": partial(Volumes.clone, are_all=True),
    "moved": Volumes.move,
    "all are emptied": Volumes.empty_all,
    "all but one are emptied": Volumes.empty_all_but_one,
}


def volumes_round(seed: int, count: int, directory: Path, node_count: int = 3) -> Round:
    """Inject each fault `count` times, in random order."""
    chance = Random(seed)
    with Arena("volumes", seed, directory, node_count=node_count) as arena:
        eventually(lambda: Health(arena.client.status()).release == RELEASE)
        volumes = Volumes(arena, chance)
        for kind in chance.sample([*FAULTS] * count, len(FAULTS) * count):
            volumes.await_recorded()
            try:
                arena.recovered(kind, FAULTS[kind](volumes), _BACK_SECONDS)
                volumes.await_voters()
            except AssertionError as error:
                raise AssertionError(f"{kind}: {error}") from error
        return arena.judge()


def _put_back(snapshot: Path, directory: Path, files: str) -> None:
    for path in list(directory.glob(files)):
        (shutil.rmtree if path.is_dir() else Path.unlink)(path)
    for path in snapshot.glob(files):
        path.rename(directory / path.name)


def _expect_end(cluster: Cluster, node: str, reason: str) -> None:
    """Require that the node stops, says why in one line, and erases no store."""
    eventually(lambda: _has_ended(cluster, node), _RETURN_SECONDS)
    code, last = cluster.exit_code(node), cluster.last_line(node)
    assert code == 1, f"{node} ended with {code}: {last}"
    assert reason in last, f"{node} gives another reason: {last}"
    assert "Traceback" not in cluster.log(node).read_text(), f"{node} crashed: {last}"
    assert any(cluster.data_directory(node).rglob("acceptor.sqlite3")), f"{node} has erased its store: {last}"


def _has_ended(cluster: Cluster, node: str) -> None:
    assert not cluster.is_running(node), f"{node} goes on with the copy in {cluster.data_directory(node)}"
