"""`python -m benchmarks failover`: removes the leader repeatedly under load, and measures the write downtime.

It uses real nodes with their own data directories, and client threads that each put in a closed loop. The gap of a
round is the longest time between two responses, from just before the leader is removed until well after the failover.
Every acknowledged write is read back at the end.
"""

import signal
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from statistics import median

from msgspec import Struct

from benchmarks.systems.processes import ProcessError
from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.transport.open import open_transport
from tests.helpers.cluster import MEMBERS, Cluster
from tests.helpers.servers import RedisServer

CLUSTER = "failover"
HOW = ("kill", "stop", "transfer")
_AFTER_SECONDS = 0.7
_DEADLINE_SECONDS = 20.0


class Plan(Struct, frozen=True):
    """The kind of failover, the number of rounds, and the number of outstanding writes."""

    how: str
    round_count: int
    outstanding: int = 16
    # The number of writes to complete before each round.
    steady_count: int = 200


class Load:
    """Threads that each write sequentially."""

    def __init__(self, url: str, thread_count: int) -> None:
        # The time of each response, and the number of each key's last acknowledged write.
        self.times: list[float] = []
        self.acknowledged: dict[str, int] = {}
        self._client = Client(open_transport(url), CLUSTER)
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(f"key-{number}",), daemon=True) for number in range(thread_count)
        ]

    def __enter__(self) -> Load:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()
        self._client.close()

    def _run(self, key: str) -> None:
        number = 0
        while not self._stop.is_set():
            number += 1
            try:
                self._client.kv.put(key, b"%d" % number, timeout=_DEADLINE_SECONDS)
            except NotDoneError, OutcomeUnknownError:
                continue
            self.times.append(time.monotonic())
            self.acknowledged[key] = number


@contextmanager
def running_cluster(directory: Path) -> Iterator[tuple[Cluster, Client]]:
    """Start a server and three nodes, and yield them with a client once they have chosen a value."""
    with (
        RedisServer() as server,
        Cluster(server, directory, name=CLUSTER, forks=False) as nodes,
        nodes.client() as client,
    ):
        nodes.start()
        nodes.settle(client)
        yield nodes, client


def measure_failover(plan: Plan) -> Iterator[str]:
    """Start a cluster, run the failovers, read all writes back, and yield the pauses."""
    with tempfile.TemporaryDirectory() as directory, running_cluster(Path(directory)) as (nodes, client):
        with Load(nodes.url, plan.outstanding) as load:
            gaps = [_round(plan, nodes, client, load) for _ in range(plan.round_count)]
        for key, number in load.acknowledged.items():
            found = client.kv.get(key)
            if found is None or int(found.value) < number:
                raise ProcessError(f"the acknowledged write {number} of {key} is lost")
    yield f"Writes pause for {median(gaps):.2f} s in the median, and {max(gaps):.2f} s at worst."


def _round(plan: Plan, nodes: Cluster, client: Client, load: Load) -> float:
    """Cause one failover, and return the longest gap between responses."""
    count = len(load.times)
    wait_until(
        lambda: len(load.times) > count + plan.steady_count and len(_reports(client)) == len(MEMBERS),
        "a steady load on all nodes",
    )
    leader = next(name for name, report in _reports(client).items() if report["leader"] == name)
    first = len(load.times)
    begun_at = time.monotonic()
    if plan.how == "transfer":
        client.transfer_lead(MEMBERS[(MEMBERS.index(leader) + 1) % len(MEMBERS)])
    else:
        nodes.signal(leader, signal.SIGKILL if plan.how == "kill" else signal.SIGTERM)
    wait_until(lambda: bool(load.times) and load.times[-1] > begun_at + _AFTER_SECONDS, "an answer")
    answers = [begun_at, *(answered for answered in load.times[first:] if answered > begun_at)]
    if plan.how != "transfer":
        nodes.exit_code(leader)
        nodes.start(leader)
    return max(later - earlier for earlier, later in pairwise(answers))


def _reports(client: Client) -> Mapping[str, Mapping[str, str]]:
    """Return the proposers' status reports if they agree on a leader, and otherwise none."""
    reports = {report["node"]: report for report in client.status(timeout=0.3) if report["kind"] == "proposer"}
    leaders = {report["leader"] for report in reports.values()}
    return reports if len(leaders) == 1 and "" not in leaders else {}


def wait_until(
    holds: Callable[[], bool], what: str, deadline_seconds: float = _DEADLINE_SECONDS, pause_seconds: float = 0.01
) -> None:
    """Poll until the condition holds. Raise ProcessError at the deadline."""
    deadline = time.monotonic() + deadline_seconds
    while not holds():
        if time.monotonic() > deadline:
            raise ProcessError(f"waited {deadline_seconds:.0f} s for {what}")
        time.sleep(pause_seconds)
