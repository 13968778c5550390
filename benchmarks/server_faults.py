"""`python -m benchmarks servers`: breaks one of two Redis servers under load, and measures the longest stall.

Each round waits until the first server carries the load, breaks it, repairs it, and ends when it carries the load
again. Every process reaches that server through its own proxy. A Celery beat runs under `redpaxos lock run` throughout.
"""

import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from random import Random
from statistics import median

from msgspec import Struct

import redpaxos
from benchmarks.conditions import gather, load_average
from benchmarks.failover import CLUSTER, Load
from benchmarks.systems.processes import Child
from redpaxos.admin.report import read_reports
from redpaxos.cli.options import quieten_transport
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.proxy import Proxy
from tests.helpers.servers import RedisServer

# The move comes first, because a node with a long log takes long to restart.
FAULTS = ("moved", "killed", "restarted", "frozen", "cut-from-some", "cut-from-all", "slow")
# The fault durations, used in rotation. Only the last exceeds the timeout for connections to a silent server.
_SECONDS = (0.7, 0.7, 0.7, 2.0)
_CATCH_UP_SECONDS = 120.0
_BEAT = ("-m", "celery", "-b", "memory://", "beat", "-S", "redpaxos.celery:Scheduler")


class Pauses(Struct, frozen=True):
    """The longest stall in each round of one fault."""

    fault: str
    seconds: list[float]
    election_count: int
    has_beat_lasted: bool

    @property
    def line(self) -> str:
        """A one-line summary of the result."""
        pauses = f"median {median(self.seconds):.3f} s, longest {max(self.seconds):.3f} s"
        beat = "the same beat runs" if self.has_beat_lasted else "THE BEAT WAS STOPPED"
        return f"{self.fault:14} {len(self.seconds)} rounds: {pauses}, {self.election_count} elections, {beat}"


class Outcome(Struct, frozen=True):
    """The results of all faults, and the number of keys that lost an acknowledged write."""

    conditions: dict[str, str]
    faults: list[Pauses]
    lost_count: int


class _Stage:
    """Two servers, three nodes, a beat and the load."""

    def __init__(self, stack: ExitStack, directory: Path, outstanding: int) -> None:
        self._first, self._second = stack.enter_context(RedisServer()), stack.enter_context(RedisServer())
        self._proxies = {name: stack.enter_context(Proxy(self._first)) for name in (*MEMBERS, "load", "beat")}
        self._chance = Random(0)
        self._nodes = stack.enter_context(Cluster(self._second, directory, name=CLUSTER, forks=False))
        for name in MEMBERS:
            self._start(name, self._both(name))
        self.client = stack.enter_context(redpaxos.connect([self._second.url, self._first.url], cluster=CLUSTER))
        self.client.propose("first", timeout=60)
        command = [
            "-m",
            "redpaxos",
            "lock",
            "run",
            "beat",
            "--ttl",
            "3",
            "--cluster",
            CLUSTER,
            "--redis",
            self._both("beat"),
        ]
        self._beat = Child([sys.executable, *command, "--", sys.executable, *_BEAT], directory / "beat.log")
        stack.callback(self._beat.close)
        eventually(lambda: any(self.client.kv.items("beat/")))
        self.load = stack.enter_context(Load(self._both("load"), outstanding))

    def measure(self, fault: str, round_count: int) -> Pauses:
        """Inject one fault repeatedly."""
        eventually(self._is_first_carrying)
        first_round, pauses = self._round(), []
        for number in range(round_count):
            first = len(self.load.times) - 1
            if fault == "moved":
                self._move()
            else:
                self._break(fault, _SECONDS[number % len(_SECONDS)])
            eventually(self._is_first_carrying)
            pauses.append(
                max(
                    later - earlier for earlier, later in pairwise(sorted([*self.load.times[first:], time.monotonic()]))
                )
            )
        return Pauses(fault, pauses, self._round() - first_round, self._beat.process.poll() is None)

    def _break(self, fault: str, seconds: float) -> None:
        proxies = list(self._proxies.values())
        some = self._chance.sample(proxies[:-1], self._chance.randint(1, 3))
        match fault:
            case "killed":
                self._first.kill()
            case "restarted":
                self._first.restart()
            case "frozen":
                self._first.freeze()
            case "slow":
                delay = self._chance.choice((0.02, 0.1, 0.3, 0.6))
                delays = self._chance.choice(((delay, delay), (delay, 0.0), (0.0, delay)))
                for proxy in self._chance.choice((some, proxies)):
                    proxy.slow_down(*delays)
            case _:
                for proxy in some if fault == "cut-from-some" else proxies:
                    proxy.cut()
        time.sleep(seconds)
        if fault == "killed":
            self._first.start()
        self._first.thaw()
        for proxy in proxies:
            proxy.heal()

    def _move(self) -> None:
        """Do rolling restarts with only the first server, with both, with only the second, and with both again."""
        for places in ((0,), (0, 1), (1,), (0, 1)):
            for name in MEMBERS:
                self._nodes.terminate(name)
                self._start(name, " ".join(self._both(name).split()[place] for place in places))
                eventually(self._have_all_caught_up, _CATCH_UP_SECONDS)

    def _start(self, name: str, url: str) -> None:
        self._nodes.url = url
        self._nodes.start(name)

    def _both(self, name: str) -> str:
        return f"{self._proxies[name].url} {self._second.url}"

    def _have_all_caught_up(self) -> bool:
        slots = [report["slots"] for report in self.client.status(timeout=0.5) if report.get("leader")]
        return len(slots) == len(MEMBERS) and max(slots) - min(slots) < 20

    def _is_first_carrying(self) -> bool:
        time.sleep(0.1)  # Status reports use both servers, and would mask which one carries the load.
        states = [[server.state for server in report.servers] for report in read_reports(self.client.status())]
        return states == [["carries", "standby"]] * len(MEMBERS)

    def _round(self) -> int:
        return max(int(report.get("round", 0)) for report in self.client.status())


def run_server_faults(
    faults: Sequence[str], round_count: int, outstanding: int, report_progress: Callable[[str], None]
) -> Outcome:
    """Start the cluster, inject each fault, read the writes back, and shut down.

    The "moved" fault runs only a tenth of the rounds.
    """
    quieten_transport()
    with tempfile.TemporaryDirectory(prefix="redpaxos-servers-") as directory, ExitStack() as stack:
        conditions = gather(Path(directory))
        stage = _Stage(stack, Path(directory), outstanding)
        found = []
        for fault in faults:
            found.append(stage.measure(fault, -(-round_count // 10) if fault == "moved" else round_count))
            report_progress(found[-1].line)
        acknowledged = dict(stage.load.acknowledged)
        stored = {item.key: int(item.value) for item in stage.client.kv.items("key-")}
    lost_count = sum(stored.get(key, 0) < number for key, number in acknowledged.items())
    return Outcome(conditions | {"load average after": load_average()}, found, lost_count)
