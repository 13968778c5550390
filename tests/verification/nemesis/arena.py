"""The nemesis's test bed: a server, nodes and clients as processes, on separate hosts for network faults."""

import json
import signal
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from random import Random

from msgspec import Struct, field

from redpaxos.client import Client
from redpaxos.kv import Change
from redpaxos.simulation.linearizability.history import Operation
from tests.helpers.cluster import NODES, Cluster, eventually, roles_in
from tests.helpers.servers import RedisServer
from tests.verification.nemesis.company import PLAYER, Chronicle, Company
from tests.verification.nemesis.hosts import Hosts
from tests.verification.nemesis.judge import changes_since, complaints, end_of, gather, keep, require_healthy

REDIS = "redis"
BACK_SECONDS = 5.0
"""The time within which progress must resume after Redis or the network recovers."""
_START_SECONDS = 30.0


class Fault(Struct, frozen=True):
    """One injected fault, and the time until the first write that was sent after it completed."""

    kind: str
    target: str
    back_seconds: float


class Round(Struct):
    """The result of one run."""

    engine: str
    seed: int
    node_count: int
    faults: list[Fault] = field(default_factory=list)
    operation_count: int = 0
    acknowledged_count: int = 0
    unknown_count: int = 0
    seconds: float = 0.0
    # The entries that conditional, batched and ordered publishers have added, by the first word of their values.
    published_counts: dict[str, int] = field(default_factory=dict)
    # Of a soak: seconds since its start, and the resident megabytes of each node that was never killed.
    memory: list[tuple[float, list[float]]] = field(default_factory=list)
    # Of a soak: the rate of writes after it, divided by the rate before it.
    kept_rate: float | None = None

    @property
    def summary(self) -> str:
        """Return the round in one line."""
        slowest = max((fault.back_seconds for fault in self.faults), default=0.0)
        published = "".join(f", {count:,} {kind} entries" for kind, count in sorted(self.published_counts.items()))
        return (
            f"{self.seconds:.0f} s, {self.node_count} nodes, {len(self.faults)} faults, back within {slowest:.1f} s; "
            f"{self.operation_count:,} operations, {self.acknowledged_count:,} acknowledged writes read again"
            f"{published}"
        ) + ("" if self.kept_rate is None else f"; {self.kept_rate:.2f} times the first rate at the end")


class Arena:
    """A running cluster with clients. Use it in a `with` statement, inject faults, and call judge()."""

    def __init__(
        self,
        engine: str,
        seed: int,
        directory: Path,
        *,
        node_count: int = 3,
        layout: str = NODES,
        client_count: int = 2,
        apart: bool = False,
        client_module: str = PLAYER,
    ) -> None:
        self.members = tuple(f"n{number}" for number in range(1, node_count + 1))
        # The members, and any proposers and learners that run on their own.
        self.nodes = tuple(roles_in(layout, self.members))
        self.round = Round(engine, seed, len(self.nodes))
        self._layout = layout
        self.clients = tuple(f"c{number}" for number in range(1, client_count + 1))
        # Names are never reused.
        self._client_count = client_count
        # The prefix for a node's command at its next start.
        self.under: dict[str, tuple[str, ...]] = {}
        self._directory = directory
        self._apart = apart
        self._client_module = client_module
        # Earlier changes are not checked, because the store does not keep all changes of a long run.
        self.first_revision = 1
        # The changes from that revision on that were already read, for the same reason.
        self._changes: list[Change] = []
        self._parts = ExitStack()
        self._began = time.monotonic()

    def __enter__(self) -> Arena:
        with ExitStack() as parts:
            if self._apart:
                self.hosts = parts.enter_context(Hosts([REDIS, *self.nodes, *self.clients]))
                place = {"address": self.hosts.address(REDIS), "inside": self.hosts.inside(REDIS)}
                self.server = parts.enter_context(RedisServer("--protected-mode", "no", **place))  # type: ignore[arg-type]
            else:
                self.server = parts.enter_context(RedisServer())
            self.cluster = parts.enter_context(
                Cluster(
                    self.server, self._directory, self.members, url=self.url, inside=self._inside, layout=self._layout
                )
            )
            self.company = parts.enter_context(
                Company(self.cluster.name, self.cluster.replicas, self.round.seed, self._directory, self._client_module)
            )
            self.client: Client = parts.enter_context(self.cluster.client())
            self.cluster.start()
            for client in self.clients:
                self.company.join(client, self.url, self._inside(client))
            self.chronicle.await_more(10, _START_SECONDS)
            self._parts = parts.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        # A node that has stopped is the better explanation of any other failure.
        with self._parts:
            require_healthy(self.cluster)

    @property
    def url(self) -> str:
        """The server's URL for nodes and clients."""
        return self.server.url if self._apart else self.server.unix_url

    @property
    def chronicle(self) -> Chronicle:
        """The operations that the clients have reported."""
        return self.company.chronicle

    def leader(self) -> str:
        """The node that leads."""
        found: list[str] = []

        def find() -> None:
            found.append(
                next((report["node"] for report in self.client.reports() if report.get("phase") == "leading"), "")
            )
            assert found[-1], "nobody leads"

        eventually(find)
        return found[-1]

    def await_all(self) -> None:
        """Wait until every node responds. Only then can the cluster tolerate another fault."""

        def answer() -> None:
            assert {report["node"] for report in self.client.status(timeout=2.0)} == set(self.nodes)

        eventually(answer)

    def kill(self, *nodes: str) -> None:
        """kill -9."""
        require_healthy(self.cluster)
        self.cluster.kill(*nodes)

    def start(self, *nodes: str) -> None:
        """Start nodes that were killed."""
        self.cluster.start(*nodes)

    def replace_client(self) -> None:
        """Kill a client process, whose requests stay unknown forever, and start another."""
        first, *others = self.clients
        self._client_count += 1
        self.company.kill(first)
        self.clients = (*others, f"c{self._client_count}")
        self.company.join(self.clients[-1], self.url)

    def freeze(self, *nodes: str) -> None:
        """SIGSTOP."""
        for node in nodes:
            self.cluster.freeze(node)

    def thaw(self, *nodes: str) -> None:
        """SIGCONT."""
        for node in nodes:
            self.cluster.signal(node, signal.SIGCONT)

    def pause(self, seconds: float) -> None:
        """Let a fault last."""
        threading.Event().wait(seconds)

    def recovered(self, kind: str, targets: Sequence[str], within_seconds: float) -> None:
        """Require progress within this time, and record the fault and the recovery time."""
        took = self.chronicle.await_progress(time.monotonic_ns(), within_seconds)
        self.round.faults.append(Fault(kind, ",".join(targets), round(took, 3)))

    def read_changes(self) -> None:
        """Read the latest changes before the store compacts them. Long runs need this."""
        self._changes += changes_since(self.client, end_of(self._changes, self.first_revision))

    def judge(self, others: Iterable[Operation] = ()) -> Round:
        """After all faults, read everything back, and check it against the clients' histories and `others`."""
        history = [*self.company.finish(), *others]
        evidence = gather(self.cluster, self.client, history, self.first_revision, self._changes)
        found = complaints(evidence)
        self.round.operation_count = len(history)
        self.round.acknowledged_count = len(evidence.acknowledged)
        self.round.published_counts = evidence.published_counts
        self.round.unknown_count = sum(operation.outcome == "unknown" for operation in history)
        self.round.seconds = round(time.monotonic() - self._began, 1)
        if found:
            kept = keep(evidence, self._directory)
            raise AssertionError(
                f"seed {self.round.seed}: " + "; ".join(found[:20]) + f" (see {json.dumps([str(one) for one in kept])})"
            )
        return self.round

    def _inside(self, name: str) -> tuple[str, ...]:
        return (*(self.hosts.inside(name) if self._apart else ()), *self.under.get(name, ()))


def victims_of(arena: Arena, who: str, chance: Random) -> list[str]:
    """The nodes that are meant by `leader`, `follower`, `two`, `minority` or `all`."""
    match who:
        case "all":
            return list(arena.nodes)
        case "two":
            return chance.sample(arena.nodes, 2)
        case "minority":
            return chance.sample(arena.members, (len(arena.members) - 1) // 2)
        case "leader":
            return [arena.leader()]
        case _:
            leader = arena.leader()
            return [chance.choice([node for node in arena.nodes if node != leader])]
