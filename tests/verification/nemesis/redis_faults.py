"""Redis is killed, emptied, cut, frozen and hidden: no wrong answer, and progress soon after it recovers."""

from collections.abc import Callable
from pathlib import Path
from random import Random

from tests.helpers.cluster import NODES
from tests.verification.nemesis.arena import BACK_SECONDS, REDIS, Arena, Round
from tests.verification.nemesis.hosts import INBOUND, OUTBOUND

_BETWEEN = 10


def restart_empty(arena: Arena, chance: Random) -> None:
    """kill -9, a while without any server, and an empty one at the same place."""
    arena.server.kill()
    arena.pause(chance.uniform(0.0, 1.0))
    arena.server.start()


def flush(arena: Arena, chance: Random) -> None:
    """FLUSHALL."""
    arena.server.cli("FLUSHALL")


def cut_connections(arena: Arena, chance: Random) -> None:
    """Run CLIENT KILL on all subscribers, all publishers, or both."""
    first, *others = chance.choice((("pubsub",), ("normal",), ("normal", "pubsub")))
    arena.server.cut_connections("TYPE", first)
    for kind in others:  # Those who have lost one connection may have closed the other already.
        arena.server.cli("CLIENT", "KILL", "TYPE", kind)


def overflow(arena: Arena, chance: Random) -> None:
    """Every node is cut off as too slow."""
    arena.server.overflow(f"redpaxos:{{{arena.cluster.name}.0}}:everyone:from:flood")


def freeze(arena: Arena, chance: Random) -> None:
    """SIGSTOP for a while, with every connection open."""
    arena.server.freeze()
    arena.pause(chance.uniform(0.3, 2.5))
    arena.server.thaw()


def hide(arena: Arena, chance: Random) -> None:
    """Packets to it, from it, or both are dropped for a while, with every connection open."""
    arena.hosts.cut(REDIS, *chance.choice(((INBOUND,), (OUTBOUND,), (INBOUND, OUTBOUND))))
    arena.pause(chance.uniform(0.3, 2.5))
    arena.hosts.heal(REDIS)


FAULTS: dict[str, Callable[[Arena, Random], None]] = {
    "killed and restarted empty": restart_empty,
    "FLUSHALL": flush,
    "CLIENT KILL": cut_connections,
    "output buffers cut": overflow,
    "frozen": freeze,
    "black hole": hide,
}


def redis_round(seed: int, count: int, directory: Path, node_count: int = 3, layout: str = NODES) -> Round:
    """Inject each fault `count` times, in random order."""
    chance = Random(seed)
    kinds = [kind for kind in FAULTS for _ in range(count)]
    chance.shuffle(kinds)
    with Arena("redis", seed, directory, node_count=node_count, layout=layout, apart=True) as arena:
        for kind in kinds:
            arena.chronicle.await_more(_BETWEEN, BACK_SECONDS)
            FAULTS[kind](arena, chance)
            arena.recovered(kind, [REDIS], BACK_SECONDS)
        return arena.judge()
