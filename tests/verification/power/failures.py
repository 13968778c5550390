"""Run one cluster of real processes, and cut the power of all its nodes again and again.

Redis keeps running, because it stores nothing: what is in flight to a dead node is lost either way.
"""

import os
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import redis

from redpaxos.errors import RedpaxosError
from tests.helpers.cluster import ACTORS, MEMBERS, NODES, Cluster, eventually, roles_in
from tests.helpers.parts import Ended
from tests.helpers.servers import RedisServer
from tests.verification.power.disk import Disk, Operation, Survival
from tests.verification.power.load import RETENTION_ENTRIES, Load

LAYOUTS = {
    "full nodes": dict.fromkeys(MEMBERS, "acceptor,proposer,learner"),
    "separate roles": {"a1": "acceptor", "a2": "acceptor", "a3": "acceptor", "p1": "proposer", "l1": "learner"},
    ACTORS: roles_in(ACTORS, MEMBERS),
}
"""The roles of each node."""

_HERE = Path(__file__).resolve().parent
# Small limits, so that nodes save snapshots, truncate their logs and delete votes between any two failures.
_SETTINGS = {"retention_entries": RETENTION_ENTRIES, "snapshot_bytes": 20_000, "kept_log_bytes": 40_000}
# Moments that a random failure would rarely hit: an operation, a part of the file's name, and its highest count.
_AIMS = (
    (Operation.SYNC_BEGIN, "*", 60),
    (Operation.WRITE, "*", 200),
    (Operation.RENAME, "*", 4),
    (Operation.UNLINK, "*", 2),
    (Operation.WRITE, "-wal", 100),
    (Operation.SYNC_BEGIN, "-wal", 4),
    (Operation.SYNC_BEGIN, "-ids-", 2),
    (Operation.SYNC_BEGIN, "snapshot", 2),
)
_RECOVERY_AIM = (Operation.SYNC_BEGIN, "*", 8)
_SURVIVALS = ((Survival.NONE,), (Survival.PAGES,), tuple(Survival), tuple(Survival))


class Machines:
    """The nodes of a cluster, each with a disk whose changes are recorded."""

    def __init__(self, server: RedisServer, directory: Path, layout: str, storage: str, chance: Random) -> None:
        self._roles = LAYOUTS[layout]
        self._storage = storage
        self._chance = chance
        self._recorder = directory / "recorder.so"
        self._armed = directory / "armed"
        self._aims: dict[str, str] = {}
        members = [node for node, roles in self._roles.items() if "acceptor" in roles]
        self.replicas = [node for node, roles in self._roles.items() if roles != "acceptor"]
        self.cluster = Cluster(
            server, directory, members, inside=self._prefix, layout=ACTORS if layout == ACTORS else NODES
        )
        self.cluster.configure(**_SETTINGS)
        self.disks = {node: Disk(self.cluster.data_directory(node)) for node in self._roles}
        subprocess.run(["cc", "-O1", "-shared", "-fPIC", "-o", self._recorder, _HERE / "recorder.c"], check=True)

    def _prefix(self, node: str) -> Sequence[str]:
        variables = {
            "LD_PRELOAD": self._recorder,
            "POWER_DIRECTORY": self.disks[node].directory,
            "POWER_RECORD": self.disks[node].record,
            "POWER_AIM": self._aims.get(node, ""),
            "POWER_ARMED": self._armed,
            "PYTHONPATH": f"{_HERE / 'small_stores'}{os.pathsep}{_HERE.parents[2]}",
        }
        return ["env", *(f"{name}={value}" for name, value in variables.items())]

    def start(self, aim: tuple[Operation, str, int] | None = None) -> None:
        """Start all nodes. After arm(), one of them dies at the aim."""
        self._aims = {}
        if aim is not None:
            operation, part, most = aim
            self._aims[self._chance.choice(list(self._roles))] = f"{operation} {part} {self._chance.randint(1, most)}"
        for node, roles in self._roles.items():
            self.cluster.start(node, roles=roles, options=("--storage", self._storage))

    def arm(self) -> None:
        self._armed.touch()

    def is_cut(self) -> bool:
        """Return whether a node has died."""
        return not all(map(self.cluster.is_running, self._roles))

    def kill(self) -> None:
        """Kill all nodes. None may have stopped itself."""
        ended = self.cluster.ended()
        self.cluster.kill(*(node for node in self._roles if node not in ended))
        for node, last_line in ended.items():
            was_aim = self.cluster.exit_code(node) == -signal.SIGKILL and node in self._aims
            assert was_aim, f"{node} has stopped itself: {last_line}"
        self._armed.unlink(missing_ok=True)

    def lose_power(self, survivals: tuple[Survival, ...]) -> None:
        for disk in self.disks.values():
            disk.lose_power(self._chance, survivals)


@contextmanager
def _running(seed: int, layout: str, storage: str) -> Iterator[tuple[Machines, Load, Random]]:
    chance = Random(seed)
    with TemporaryDirectory() as directory, RedisServer() as server:
        machines = Machines(server, Path(directory).resolve(), layout, storage, chance)
        with (
            machines.cluster as cluster,
            redis.Redis.from_url(server.unix_url) as connection,
            closing(Load(cluster.client, connection, Random(chance.random()))) as load,
        ):
            try:
                yield machines, load, chance
            except (AssertionError, RedpaxosError) as error:
                for node, last_line in cluster.ended().items():
                    error.add_note(f"{node} has ended: {last_line}")
                raise


def _kill_under_load(machines: Machines, load: Load, aim: tuple[Operation, str, int] | None = None) -> bool:
    """Start the nodes, check what they have kept, and kill them under load. Return whether the aim was hit."""
    machines.start(aim)
    load.check(machines.replicas)
    load.put_key()
    machines.arm()
    load.run(machines.is_cut)
    was_hit = machines.is_cut()
    machines.kill()
    load.receive_late_answers()
    return was_hit


def _kill_during_recovery(machines: Machines) -> None:
    """Start the nodes, and kill them at one of their first syncs, or else as soon as all of them answer."""
    machines.arm()
    machines.start(_RECOVERY_AIM)
    with machines.cluster.client() as client:

        def are_all_up() -> bool:
            return {report["node"] for report in client.status(timeout=0.1)} == machines.disks.keys()

        eventually(lambda: machines.is_cut() or are_all_up(), 60)
    machines.kill()


def _check_at_last(machines: Machines, load: Load) -> None:
    machines.start()
    load.check(machines.replicas)
    machines.kill()


def survive_failures(seed: int, layout: str, storage: str, failure_count: int) -> Counter[str]:
    """Cut the power this often under load, and return what has happened. Raises AssertionError if anything is lost."""
    counts = Counter()
    with _running(seed, layout, storage) as (machines, load, chance):
        for _ in range(failure_count):
            counts["failures under load"] += 1
            counts["of them at a chosen disk operation"] += _kill_under_load(machines, load, chance.choice(_AIMS))
            draw = chance.random()
            if draw < 0.15:
                # Only the processes have crashed. They recover from unsynced data, and then the power fails.
                for disk in machines.disks.values():
                    disk.keep_power()
            else:
                machines.lose_power(chance.choice(_SURVIVALS))
            if draw < 0.3:
                counts["failures during recovery"] += 1
                _kill_during_recovery(machines)
                machines.lose_power(chance.choice(_SURVIVALS))
        _check_at_last(machines, load)
        counts["entries"] = len(load.entries)
    return counts


def fail_with_ignored_syncs(seed: int, layout: str, storage: str) -> None:
    """Cut the power of disks that ignore syncs. This is the negative control, so it must raise AssertionError."""
    with _running(seed, layout, storage) as (machines, load, _):
        # The first failure is an honest one. Empty disks would only bootstrap another cluster.
        for ignores_syncs in (False, True):
            _kill_under_load(machines, load)
            for disk in machines.disks.values():
                disk.ignores_syncs = ignores_syncs
            machines.lose_power((Survival.NONE,))
        _check_at_last(machines, load)


def part(seed: int, layout: str, storage: str, failure_count: int) -> Ended:
    try:
        counts = survive_failures(seed, layout, storage, failure_count)
    except (AssertionError, RedpaxosError) as error:
        return Ended("; ".join([repr(error), *getattr(error, "__notes__", ())]), is_wrong=True)
    return Ended(", ".join(f"{count} {what}" for what, count in counts.items()))


def control(seed: int, layout: str, storage: str) -> Ended:
    try:
        fail_with_ignored_syncs(seed, layout, storage)
    except (AssertionError, RedpaxosError) as error:
        return Ended(f"with ignored syncs: {error}", is_wrong="acknowledged entries are lost" not in str(error))
    return Ended("the disks ignored syncs, but no loss was detected", is_wrong=True)
