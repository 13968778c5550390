"""The engines of the long proof: what each is called, how it is run, and how much of it is asked for.

Each is a command of its own, which says how far it is and what it finds, and ends with 0 if that is nothing. Each keeps in a file what it
has done, and goes on from there; what can be divided is done on all cores. What went wrong is done again by the same command.
"""

import sys
from collections.abc import Callable
from pathlib import Path

from msgspec import Struct

from redpaxos.simulation.runs.campaign import Campaign
from tests.planted.catalogue.all import MISTAKES
from tests.planted.ledger import LEAST_FOUND, read
from tests.spec.__main__ import CASES

Command = list[str]


class Engine(Struct, frozen=True):
    """One engine."""

    name: str
    # What is counted.
    unit: str
    count: int
    # The command for a count, for a directory to keep its state in, and for a seed where anything is drawn.
    command: Callable[[int, Path, int], Command]
    # How far it is, by that directory; empty where it says so itself.
    standing: Callable[[Path], str] = lambda directory: ""


def _module(name: str, *arguments: object) -> Command:
    # Unbuffered, so that what it says can be read while it runs.
    return [sys.executable, "-u", "-m", name, *map(str, arguments)]


def _simulation(scheduler: str, unit: str, count: int) -> Engine:
    """`redpaxos sim run`, which speaks at its end only, and keeps how far it is."""

    def command(count: int, directory: Path, seed: int) -> Command:
        drawn = ("--scheduler", scheduler, "--seed", seed, "--runs", count)
        return _module("redpaxos", "sim", "run", *drawn, "--resume", kept(directory))

    def standing(directory: Path) -> str:
        if not kept(directory).exists():
            return ""
        campaign = Campaign.load(kept(directory))
        return f"{campaign.summary.run_count:,} of {campaign.run_count:,} clusters, {len(campaign.summary.violations)} violations"

    def kept(directory: Path) -> Path:
        return directory / f"simulation-{scheduler}.json"

    return Engine(scheduler, unit, count, command, standing)


def _nemesis(engine: str) -> Callable[[int, Path, int], Command]:
    def command(count: int, directory: Path, seed: int) -> Command:
        return _module("tests.nemesis", engine, "--count", count, "--seed", seed, "--report", directory / f"nemesis-{engine}.json")

    return command


ENGINES = (
    Engine(
        "long-tests",
        "tests at the most, of those that `make test` leaves out",
        1_000,
        lambda count, directory, seed: _module("tests.prove.long_tests", count, directory / "long-tests.txt", seed),
    ),
    Engine(
        "planted",
        "planted mistakes that the general engines once found, each found by them again",
        max(LEAST_FOUND, sum(map(read().is_found, MISTAKES))),
        lambda count, directory, seed: _module("tests.prove.planted", count, directory / "planted.json"),
    ),
    Engine(
        "search",
        "states each of a decree and of a log of two slots, searched with the real roles",
        1_000_000,
        lambda count, directory, seed: _module("tests.prove.search", count, directory / "search.json"),
    ),
    Engine(
        "graphs",
        "link graphs of five nodes",
        2_000,
        lambda count, directory, seed: _module("tests.simulation.link_graphs", count, directory / "graphs.json", seed),
    ),
    Engine(
        "crashes",
        "crash points of the stores, and damage to every byte of small ones",
        20_000,
        lambda count, directory, seed: _module(
            "tests.storage.crashes",
            "--count",
            count,
            "--seed",
            seed,
            "--stride",
            max(1, 20_000 // count),
            "--json",
            directory / "crashes.json",
        ),
    ),
    Engine(
        "each-position",
        "system calls of a node's life, in their order: each fails with EIO and with ENOSPC, on either store",
        600,
        _nemesis("each-position"),
    ),
    Engine("positions", "system calls, drawn, at which a disk fails or the process is killed", 310, _nemesis("positions")),
    Engine("disks", "nodes whose disk failed", 20, _nemesis("disks")),
    Engine("full-disks", "nodes whose disk filled up", 20, _nemesis("full-disks")),
    Engine("redis", "times each trouble of the server", 100, _nemesis("redis")),
    Engine("network", "times each trouble of a host", 20, _nemesis("network")),
    Engine("kills", "nodes killed with kill -9", 2_000, _nemesis("kills")),
    Engine("crowd", "operations in linearizable histories, while nodes are killed", 10_000_000, _nemesis("crowd")),
    Engine("soak", "minutes of five nodes under everything", 120, _nemesis("soak")),
    Engine(
        "frames",
        "spoiled frames",
        10_000_000,
        lambda count, directory, seed: _module("tests.fuzz", "--count", count, "--seed", seed, "--json", directory / "frames.json"),
    ),
    Engine(
        "members",
        "seeds of clusters whose members change",
        20_000,
        lambda count, directory, seed: _module("tests.simulation.changing_members", count, directory / "members.json", seed),
    ),
    Engine(
        "truncation",
        "clusters that truncate their logs",
        20_000,
        lambda count, directory, seed: _module("tests.simulation.truncated_logs", count, directory / "truncation.json", seed),
    ),
    Engine(
        "library",
        "clusters with real clients",
        20_000,
        lambda count, directory, seed: _module("tests.simulation.library", count, directory / "library.json", seed),
    ),
    Engine(
        "recipes",
        "clusters in which real clients use a recipe",
        20_000,
        lambda count, directory, seed: _module("tests.recipes.simulation", count, directory / "recipes.json", seed),
    ),
    Engine(
        "late-writes",
        "times each that a process which holds every recipe is stopped, killed and cut off",
        200,
        lambda count, directory, seed: _module("tests.recipes.processes", count, directory / "late-writes.json"),
    ),
    _simulation("rounds", "clusters in lossy rounds", 100_000),
    Engine(
        "model",
        "cases of the model, searched whole by TLC",
        len(CASES),
        lambda count, directory, seed: _module("tests.spec", "--kept", directory / "model.json", *CASES[:count]),
    ),
    _simulation("walk", "clusters on a random walk", 1_000_000),
)
"""The quick ones first, so that what is easily found is found early."""
