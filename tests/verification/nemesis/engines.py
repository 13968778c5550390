"""The engines of the nemesis. Each plays rounds of one kind of fault."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from time import monotonic
from typing import NamedTuple

import click

from redpaxos.simulation.runs.campaign import core_count
from tests.helpers.cluster import ACTORS
from tests.verification.nemesis.arena import Fault, Round
from tests.verification.nemesis.disk_faults import (
    FAILURES,
    Position,
    calls_of_life,
    choose,
    positions,
    strike_in_new_directory,
)
from tests.verification.nemesis.duplicate_nodes import duplicate_nodes_round
from tests.verification.nemesis.kills import crowd_round, kill_round
from tests.verification.nemesis.network_faults import network_round
from tests.verification.nemesis.node_disks import failing_disk_round, full_disk_round
from tests.verification.nemesis.redis_faults import redis_round
from tests.verification.nemesis.soak import check_memory, soak_round
from tests.verification.nemesis.volumes import volumes_round

STORAGES = ("journal", "sqlite")
_POSITIONS_A_ROUND = 20
_CALLS_A_ROUND = 5

Play = Callable[[int, int, Path, int], Round]
"""Play the round with this number and seed in this directory, up to this count.

Raise AssertionError if something is wrong.
"""


class Engine(NamedTuple):
    """How a round is played, the most that one round does, and what is counted."""

    play: Play
    round_size: int
    unit: str
    # Plays a round on actor processes, if the engine supports them.
    play_on_actors: Play | None = None


def positions_round(number: int, seed: int, directory: Path, count: int) -> Round:
    """Inject faults at positions that earlier rounds have not covered, on one kind of store and fresh disks."""
    began = monotonic()
    storage = STORAGES[number % len(STORAGES)]
    every = positions(storage, directory / "counted")
    first = number // len(STORAGES) * _POSITIONS_A_ROUND
    chosen = choose(every, len(every), seed - number)[first : first + count]
    with ThreadPoolExecutor(core_count()) as pool:
        faults = list(pool.map(partial(_strike_one, directory, storage), chosen))
    return Round("positions", seed, 1, faults, seconds=round(monotonic() - began, 1))


def each_position_round(number: int, seed: int, directory: Path, count: int) -> Round:
    """Fail the next calls of a node's run, once with each error and on each kind of store.

    After the last call, a round has no faults.
    """
    began = monotonic()
    places = slice(number * _CALLS_A_ROUND, number * _CALLS_A_ROUND + count)
    faults: list[Fault] = []
    with ThreadPoolExecutor(core_count()) as pool:
        for storage in STORAGES:
            calls = calls_of_life(storage, directory / "counted" / storage)[places]
            chosen = [Position(*call, error) for call in calls for error in FAILURES]
            faults += pool.map(partial(_strike_one, directory, storage), chosen)
    return Round("each-position", seed, 1, faults, seconds=round(monotonic() - began, 1))


def _strike_one(directory: Path, storage: str, position: Position) -> Fault:
    started = monotonic()
    strike_in_new_directory(position, storage, directory)
    return Fault(f"{position.error} at {position.call} {position.number}", storage, round(monotonic() - started, 3))


def _on_cluster(play: Callable[[int, int, Path, int], Round]) -> Play:
    """Give a round three nodes, and every other time five."""
    return lambda number, seed, directory, count: play(seed, count, directory, 5 if number % 2 else 3)


def _on_both_layouts(play: Callable[..., Round], round_size: int, unit: str) -> Engine:
    return Engine(_on_cluster(play), round_size, unit, _on_cluster(partial(play, layout=ACTORS)))


def _soak(number: int, seed: int, directory: Path, minutes: int) -> Round:
    done = soak_round(seed, minutes, directory, report=click.echo)
    check_memory(done)
    return done


ENGINES = {
    "kills": _on_both_layouts(kill_round, 40, "nodes killed with kill -9"),
    "crowd": _on_both_layouts(crowd_round, 60_000, "writes, hundreds at a time, while nodes are killed"),
    "redis": _on_both_layouts(redis_round, 5, "times each fault of the server"),
    "network": _on_both_layouts(network_round, 5, "times each fault of a host's network"),
    "positions": Engine(
        positions_round, _POSITIONS_A_ROUND, "system calls, drawn, at which a disk fails or the node is killed"
    ),
    "each-position": Engine(
        each_position_round, _CALLS_A_ROUND, "system calls, in their order, that fail with EIO and with ENOSPC"
    ),
    "disks": _on_both_layouts(failing_disk_round, 6, "nodes whose disk fails"),
    "full-disks": _on_both_layouts(
        lambda seed, _, *place, **options: full_disk_round(seed, *place, **options), 1, "nodes whose disk fills up"
    ),
    "volumes": Engine(_on_cluster(volumes_round), 1, "times each that volumes are reverted, cloned, moved and emptied"),
    "namesakes": Engine(_on_cluster(duplicate_nodes_round), 1, "times each that other nodes have the members' names"),
    "soak": Engine(_soak, 120, "minutes of five nodes under all faults but those of disks"),
}
