"""Kill, freeze and restart leaders, followers, pairs of nodes or all nodes, and occasionally kill a client."""

from pathlib import Path
from random import Random

from tests.helpers.cluster import NODES
from tests.verification.nemesis.arena import Arena, Round, victims_of
from tests.verification.nemesis.crowd import Crowds

BACK_AFTER_KILL_SECONDS = 15.0
"""A killed node is a process that has to start again, on a machine that may be busy."""
_FAIL_OVER_SECONDS = 5.0
_BETWEEN = 30

WHO = ("leader", "follower", "two", "leader", "all")


def kill_round(seed: int, kill_count: int, directory: Path, node_count: int = 3, layout: str = NODES) -> Round:
    """Kill at least `kill_count` nodes with SIGKILL, freeze some in between, and finally kill all."""
    chance = Random(seed)
    with Arena(
        "kills",
        seed,
        directory,
        node_count=node_count,
        layout=layout,
        client_module="tests.verification.nemesis.publishers",
    ) as arena:
        killed, turn = len(arena.nodes), 0
        while killed < kill_count:
            arena.chronicle.await_more(_BETWEEN, BACK_AFTER_KILL_SECONDS)
            killed += len(_kill(arena, WHO[turn % len(WHO)], chance))
            if turn % 2:
                arena.chronicle.await_more(_BETWEEN, BACK_AFTER_KILL_SECONDS)
                freeze(arena, WHO[(turn // 2) % len(WHO)], chance)
            if turn % 3 == 1:
                arena.replace_client()
            turn += 1
        arena.chronicle.await_more(_BETWEEN, BACK_AFTER_KILL_SECONDS)
        arena.kill(*arena.nodes)
        arena.start(*arena.nodes)
        arena.recovered("kill -9 of all at the end", arena.nodes, BACK_AFTER_KILL_SECONDS)
        return arena.judge()


def crowd_round(seed: int, write_count: int, directory: Path, node_count: int = 3, layout: str = NODES) -> Round:
    """Nodes are killed and frozen while two crowds write and read; at last everybody is killed."""
    chance = Random(seed)
    with (
        Arena("crowd", seed, directory, node_count=node_count, layout=layout, client_count=1) as arena,
        Crowds(arena.url, arena.cluster.name, directory) as crowds,
    ):
        for name in ("crowd-1", "crowd-2"):
            crowds.start(name, seed, write_count // 2)
        turn = 0
        while crowds.are_busy:
            arena.pause(chance.uniform(0.5, 3.0))
            hurt = freeze if turn % 2 else _kill
            hurt(arena, WHO[turn // 2 % len(WHO)], chance)
            turn += 1
        results = crowds.finish()
        arena.kill(*arena.nodes)
        arena.start(*arena.nodes)
        arena.recovered("kill -9 of all at the end", arena.nodes, BACK_AFTER_KILL_SECONDS)
        return arena.judge(results)


def kill_count_of(rounds: list[Round]) -> int:
    """How many processes of nodes were killed."""
    return sum(fault.target.count(",") + 1 for one in rounds for fault in one.faults if fault.kind.startswith("kill"))


def _kill(arena: Arena, who: str, chance: Random) -> list[str]:
    """Kill some nodes. The rest must continue if they can, before the others restart."""
    victims = victims_of(arena, who, chance)
    arena.kill(*victims)
    if arena.cluster.can_continue_without(victims) and chance.random() < 0.5:
        arena.recovered(f"kill -9 of {who}, which stays away", victims, _FAIL_OVER_SECONDS)
        arena.start(*victims)
    else:
        arena.start(*victims)
        arena.recovered(f"kill -9 of {who}", victims, BACK_AFTER_KILL_SECONDS)
    return victims


def freeze(arena: Arena, who: str, chance: Random) -> None:
    """Freeze nodes with SIGSTOP for a while. The rest must continue meanwhile, if they can."""
    victims = victims_of(arena, who, chance)
    arena.freeze(*victims)
    if arena.cluster.can_continue_without(victims):
        arena.recovered(f"SIGSTOP of {who}", victims, _FAIL_OVER_SECONDS)
    arena.pause(chance.uniform(0.2, 2.0))
    arena.thaw(*victims)
    arena.recovered(f"SIGCONT of {who}", victims, _FAIL_OVER_SECONDS)
