"""The network between hosts is slow, lossy, narrow, cut one way or both, for some or for all."""

from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random

from tests.helpers.cluster import NODES
from tests.verification.nemesis.arena import BACK_SECONDS, Arena, Round, victims_of
from tests.verification.nemesis.hosts import INBOUND, OUTBOUND

_BETWEEN = 10
# The unaffected hosts have this long for one more write while the fault lasts.
_MEANWHILE_SECONDS = 10.0


class NetworkFault:
    """A kind of fault: its possible victims, and whether the other hosts must continue meanwhile."""

    def __init__(self, begin: Callable[[Arena, Sequence[str], Random], None], *, all_continue: bool = False) -> None:
        self.begin = begin
        # Nobody is cut off, so there is progress whoever is hurt.
        self.all_continue = all_continue


def cut(*ways: str) -> Callable[[Arena, Sequence[str], Random], None]:
    """Drop all packets one way or both."""

    def begin(arena: Arena, victims: Sequence[str], chance: Random) -> None:
        for victim in victims:
            arena.hosts.cut(victim, *ways)

    return begin


def lose(arena: Arena, victims: Sequence[str], chance: Random) -> None:
    """Drop a share of a host's incoming and outgoing packets."""
    for victim in victims:
        arena.hosts.cut(victim, share=chance.uniform(0.01, 0.1))


def delay(arena: Arena, victims: Sequence[str], chance: Random) -> None:
    """Delay packets by random times, so that they are reordered, and duplicate some."""
    arena.hosts.weather(
        *victims, delay_seconds=chance.uniform(0.005, 0.03), jitter_seconds=0.01, loss=0.005, repetition=0.02
    )


def narrow(arena: Arena, victims: Sequence[str], chance: Random) -> None:
    """Throttle a host's outgoing bandwidth severely."""
    for victim in victims:
        arena.hosts.narrow(victim, chance.randint(200, 1000))


NETWORK_FAULTS: dict[str, NetworkFault] = {
    "cannot speak": NetworkFault(cut(OUTBOUND)),
    "cannot hear": NetworkFault(cut(INBOUND)),
    "cut off": NetworkFault(cut(INBOUND, OUTBOUND)),
    "loses packets": NetworkFault(lose, all_continue=True),
    "slow, in disorder": NetworkFault(delay, all_continue=True),
    "narrow": NetworkFault(narrow),
}


WHO = ("leader", "follower", "all", "minority")


def network_round(seed: int, count: int, directory: Path, node_count: int = 3, layout: str = NODES) -> Round:
    """Inject each fault `count` times in random order, at the leader, a follower or all hosts."""
    chance = Random(seed)
    kinds = [kind for kind in NETWORK_FAULTS for _ in range(count)]
    chance.shuffle(kinds)
    with Arena("network", seed, directory, node_count=node_count, layout=layout, apart=True) as arena:
        for number, kind in enumerate(kinds):
            arena.chronicle.await_more(_BETWEEN, BACK_SECONDS)
            who = WHO[number % len(WHO)]
            inject(arena, kind, who, victims_of(arena, who, chance), chance)
        return arena.judge()


def inject(arena: Arena, kind: str, who: str, victims: Sequence[str], chance: Random) -> None:
    """Apply a fault for a while. Require progress during it if a majority is spared, and soon after it."""
    fault = NETWORK_FAULTS[kind]
    fault.begin(arena, victims, chance)
    if fault.all_continue or arena.cluster.can_continue_without(victims):
        arena.recovered(f"{kind}: {who}, meanwhile", victims, _MEANWHILE_SECONDS)
    arena.pause(chance.uniform(0.2, 2.0))
    arena.hosts.heal(*victims)
    arena.hosts.calm()
    if fault.begin is narrow:
        for victim in victims:
            arena.hosts.widen(victim)
    arena.recovered(f"{kind}: {who}", victims, BACK_SECONDS)
