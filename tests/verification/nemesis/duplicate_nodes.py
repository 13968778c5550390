"""Other nodes run under the members' names: spares, a second environment, a forgotten clone, a pod's successor.

None of them may bootstrap a cluster after seeing this one, replace a member that it has seen running, or stop a member.
A node whose disk is really lost has to return.
"""

import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random

from redpaxos.admin.health import Health
from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.member_changes import REJOINS, WAITS, await_voters, listed, run
from tests.verification.nemesis.arena import Arena, Round, victims_of

_BACK_SECONDS = 15.0
_RETURN_SECONDS = 60.0
# Longer than a node's previous process may respond, and than a node needs to bootstrap or join a cluster.
_HARM_SECONDS = 6.0


class DuplicateNodes:
    """The faults. Each begins and ends with all members voting."""

    def __init__(self, arena: Arena, chance: Random) -> None:
        self._arena = arena
        self._cluster = arena.cluster
        self._chance = chance
        self._place_count = 0
        self._return_count = 0

    def outage_beside_spares(self) -> list[str]:
        """Stop all members while spares have their names, and restart the spares."""
        arena = self._arena
        options = self._chance.choice(((), WAITS, REJOINS))
        with self._beside() as spares:
            self._start_waiting(spares, arena.members, options)
            arena.kill(*arena.members)
            if options:
                spares.close()
            spares.start(options=options)
            for node in arena.members:
                eventually(lambda node=node: "will not bootstrap another" in spares.log(node).read_text())
            arena.pause(_HARM_SECONDS)
            with spares.client() as newcomer:
                assert not any(report.admitted for report in Health(newcomer.status()).reports), "spares vote"
            arena.start(*arena.members)
            self.await_voters()
        return list(arena.members)

    def restart_beside_duplicate(self) -> list[str]:
        """Keep a member down for a while, although a node with --rejoins has seen it run. That may restart too."""
        (victim,) = self._draw_one()
        with self._beside() as second:
            self._start_waiting(second, [victim], REJOINS)
            eventually(lambda: "another node waits under its name" in run(self._cluster, "member list")[1])
            self._arena.pause(_HARM_SECONDS)
            self._arena.kill(victim)
            if self._chance.random() < 0.5:
                second.kill(victim)
                second.start(victim, options=REJOINS)
            self._start_after_a_while(victim)
        return [victim]

    def restart_beside_clone(self) -> list[str]:
        """Keep a member down for a while, and start a clone with --rejoins that has once met it."""
        (victim,) = self._draw_one()
        with self._beside() as forgotten:
            self._arena.freeze(victim)
            shutil.copytree(self._cluster.data_directory(victim), forgotten.data_directory(victim))
            self._arena.thaw(victim)
            self.await_voters()
            forgotten.start(victim, options=REJOINS)
            assert forgotten.exit_code(victim) == 1
            self._arena.kill(victim)
            forgotten.start(victim, options=REJOINS)
            self._start_after_a_while(victim)
        return [victim]

    def return_beside_younger_cluster(self) -> list[str]:
        """Let nodes that never saw this cluster bootstrap another during an outage, and then start the members."""
        arena = self._arena
        # A client trusts the first cluster that answers it, so one that is still starting would use the younger one.
        eventually(lambda: arena.chronicle.served_clients() >= set(arena.clients))
        arena.kill(*arena.members)
        with self._beside() as younger, younger.client() as newcomer:
            younger.start()
            younger.settle(newcomer)
            arena.start(*arena.members)
            eventually(lambda: "two clusters have this name" in Health(arena.client.status()).line)
            arena.pause(_HARM_SECONDS)
            assert not self._cluster.ended(), f"members have stopped: {self._cluster.ended()}"
        return list(arena.members)

    def lose_volume(self, *, is_asked: bool) -> list[str]:
        """Start a member's successor on an empty disk while the member still runs.

        After a short overlap the successor returns by itself, and after a long one on the operator's command.
        """
        (victim,) = self._draw_one()
        with self._beside() as successor:
            self._start_waiting(successor, [victim], REJOINS)
            self._arena.pause(_HARM_SECONDS if is_asked else 0.0)
            self._arena.kill(victim)
            if is_asked:
                eventually(lambda: run(self._cluster, f"member replace {victim}")[0] == 0, _RETURN_SECONDS)
            self._return_count += 1
            self.await_voters()
        self._cluster.moved[victim] = successor.data_directory(victim)
        self._cluster.start(victim, options=REJOINS)
        return [victim]

    def await_voters(self) -> None:
        """Wait until all members vote, and require that the members have changed only for lost disks."""
        eventually(lambda: listed(self._cluster)["number"] == self._return_count, _RETURN_SECONDS)
        eventually(partial(await_voters, self._cluster, self._return_count), _RETURN_SECONDS)

    def _start_after_a_while(self, member: str) -> None:
        self._arena.pause(_HARM_SECONDS)
        assert listed(self._cluster)["number"] == self._return_count, f"another node has taken the seat of {member}"
        self._arena.start(member)
        self.await_voters()

    def _start_waiting(self, others: Cluster, nodes: Sequence[str], options: Sequence[str]) -> None:
        """Start nodes on empty disks, and wait until they have seen the cluster. Without an option they stop then."""
        others.start(*nodes, options=options)
        for node in nodes:
            if options:
                eventually(lambda node=node: f"node {node} waits" in others.log(node).read_text())
            else:
                assert others.exit_code(node) == 1

    def _beside(self) -> Cluster:
        """Return a cluster of the same name and members, with processes and directories of its own."""
        self._place_count += 1
        place = self._cluster.directory / f"place-{self._place_count}"
        return Cluster(self._arena.server, place, self._arena.members, self._cluster.name)

    def _draw_one(self) -> list[str]:
        return victims_of(self._arena, self._chance.choice(("leader", "follower")), self._chance)


FAULTS: dict[str, Callable[[DuplicateNodes], list[str]]] = {
    "an outage beside spares": DuplicateNodes.outage_beside_spares,
    "a restart beside a namesake": DuplicateNodes.restart_beside_duplicate,
    "a restart beside a forgotten clone": DuplicateNodes.restart_beside_clone,
    "a return beside a younger cluster": DuplicateNodes.return_beside_younger_cluster,
    "a successor that overlaps for a moment": partial(DuplicateNodes.lose_volume, is_asked=False),
    "a successor that is asked": partial(DuplicateNodes.lose_volume, is_asked=True),
}


def duplicate_nodes_round(seed: int, count: int, directory: Path, node_count: int = 3) -> Round:
    """Inject each fault `count` times, in random order."""
    chance = Random(seed)
    with Arena("namesakes", seed, directory, node_count=node_count) as arena:
        eventually(lambda: Health(arena.client.status()).release == RELEASE)
        duplicates = DuplicateNodes(arena, chance)
        for kind in chance.sample([*FAULTS] * count, len(FAULTS) * count):
            try:
                arena.recovered(kind, FAULTS[kind](duplicates), _BACK_SECONDS)
                duplicates.await_voters()
            except AssertionError as error:
                raise AssertionError(f"{kind}: {error}") from error
        return arena.judge()
