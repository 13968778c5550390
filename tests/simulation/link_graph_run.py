"""Run a cluster while some links are cut in one or both directions, and check that the log makes progress.

A node is *quorum-connected* if its links to and from a quorum of nodes, with itself, are intact. If there is such a
node, a leader must be elected and have values chosen within a few election timeouts. If there is none, only safety is
required. After a value was chosen, a client writes a key and others read it from each node. All responses are checked
as after every simulated run. The cases are from Ng, Haridi and Carbone, "Omni-Paxos" (2023), section 2.
"""

import math
from collections.abc import Callable, Iterable, Iterator
from itertools import permutations
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Get, Put, encode
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.clients.client import SimulatedClient
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.plan import ClientPlan, LinkPlan, NodePlan, Plan, Request
from redpaxos.simulation.world.node import admit
from redpaxos.simulation.world.servers import Outage

Pair = tuple[str, str]
Graph = frozenset[Pair]
"""The directed links that are cut."""

TIMEOUTS = 4
"""How many election timeouts, each with its whole jitter, a cluster may take."""

_SETTLED_SECONDS = 2.0
# How long a node may take to respond, or to find out that it cannot.
_STORE_SECONDS = 0.2
_KEY = "key"
_LINKS = LinkPlan(delay_seconds=0.001, spread_seconds=0.004)


class Verdict(Struct, frozen=True):
    """The result of a run under a graph."""

    # What went wrong; empty if nothing did.
    fault: str
    # The time from the cut until a value was chosen; negative if there was none in time.
    seconds: float


def names_of(size: int) -> tuple[str, ...]:
    """Return the names of the nodes."""
    return tuple(f"n{number + 1}" for number in range(size))


def all_graphs(size: int) -> Iterator[Graph]:
    """Yield every set of directed links that can be cut: 64 sets for three nodes."""
    links = list(permutations(names_of(size), 2))
    for number in range(2 ** len(links)):
        yield frozenset(link for place, link in enumerate(links) if number >> place & 1)


def some_graphs(size: int, count: int, seed: int) -> Iterator[Graph]:
    """Yield random graphs, in which few or many links are cut."""
    rng = Random(f"graphs {seed}")
    links = list(permutations(names_of(size), 2))
    for _ in range(count):
        share = rng.uniform(0.1, 0.9)
        yield frozenset(link for link in links if rng.random() < share)


def kept(size: int, *whole: Pair) -> Graph:
    """Return the graph in which only these links are intact, in both directions."""
    both = {*whole, *((b, a) for a, b in whole)}
    return frozenset(permutations(names_of(size), 2)) - both


def is_quorum_connected(graph: Graph, node: str, size: int) -> bool:
    """Return whether the node reaches a majority, itself included, and is reached by it."""
    whole = [other for other in names_of(size) if other != node and not {(node, other), (other, node)} & graph]
    return len(whole) + 1 > size // 2


def has_core(graph: Graph, size: int) -> bool:
    """Return whether any node is quorum-connected."""
    return any(is_quorum_connected(graph, node, size) for node in names_of(size))


class GraphRun:
    """Runs one cluster under one graph."""

    def __init__(self, size: int, seed: int, settings: Settings | None = None, server_count: int = 1) -> None:
        self.names = names_of(size)
        settings = settings or Settings()
        self.bound_seconds = TIMEOUTS * (settings.election_timeout_seconds + settings.election_jitter_seconds)
        nodes = tuple(NodePlan(name) for name in self.names)
        clients = [self._client(name) for name in ("before", "meanwhile", "under", "after")]
        clients += [_storing("writer", "call", encode(Put(_KEY, b"1")))]
        clients += [_storing(f"reader-{name}", "ask", encode(Get(_KEY)), name) for name in self.names]
        self._simulation = Simulation(
            Plan(seed, nodes, self.names, settings, replace(_LINKS, server_count=server_count), tuple(clients))
        )
        self._before, self._meanwhile, self._under, self._after, self._writer, *self._readers = self._simulation.clients
        admit(self._simulation.nodes.values(), self._simulation.cluster)
        for node in self._simulation.nodes.values():
            node.start()

    @staticmethod
    def _client(name: str) -> ClientPlan:
        """Return a client that repeats a proposal until it is done."""
        return ClientPlan(name, (Request(0.0, "propose", "", name, b'"%s"' % name.encode(), 1.0, until_done=True),))

    @property
    def leader(self) -> str:
        """Return the leader according to the latest heartbeats."""
        return self._simulation.nemesis.leader()

    @property
    def round(self) -> int:
        """Return the highest round that any node used. It grows with every campaign."""
        return max(node.stores["log"].round_used(LOG) for node in self._simulation.nodes.values())

    def settle(self) -> None:
        """Let a leader be elected while all links are intact."""
        self._before.start()
        self._until(self._simulation.world.now + _SETTLED_SECONDS, lambda: _is_done(self._before))

    def outdate(self, node: str) -> None:
        """Commit a value that this node does not learn."""
        alone = {pair for pair in permutations(self.names, 2) if node in pair}
        self._simulation.network.cuts.update(alone)
        self._meanwhile.start()
        self._until(self._simulation.world.now + self.bound_seconds, lambda: _is_done(self._meanwhile))
        self._simulation.network.cuts.clear()

    def judge_reach(self, unreached: dict[str, tuple[int, ...]]) -> Verdict:
        """Disconnect each node from some of the two servers, and check progress over the remaining links."""
        network = self._simulation.network
        network.outages += [
            Outage(server, (name,), network.world.now, math.inf) for name in self.names for server in unreached[name]
        ]
        return self.judge(
            frozenset((a, b) for a, b in permutations(self.names, 2) if {*unreached[a], *unreached[b]} == {0, 1})
        )

    def judge(self, graph: Graph) -> Verdict:
        """Cut the links and propose a value, then restore them and propose another one."""
        size = len(self.names)
        world, cuts = self._simulation.world, self._simulation.network.cuts
        cuts.clear()
        cuts.update(graph)
        cut_at = world.now
        self._under.start()
        self._until(cut_at + self.bound_seconds, lambda: _is_done(self._under))
        seconds = world.now - cut_at if _is_done(self._under) else -1.0
        if has_core(graph, size) and seconds < 0:
            return Verdict(
                f"nothing was chosen within {self.bound_seconds:.2f} s of {describe(graph)}{self._broken()}", seconds
            )
        if seconds >= 0:
            self._write_and_read()
        cuts.clear()
        self._simulation.network.outages.clear()
        self._after.start()
        self._until(world.now + self.bound_seconds, lambda: _is_done(self._after))
        if not _is_done(self._after):
            return Verdict(
                f"nothing was chosen within {self.bound_seconds:.2f} s after all links were restored: "
                f"{describe(graph)}{self._broken()}",
                seconds,
            )
        self._simulation.judge()
        return Verdict(self._broken(), seconds)

    def _write_and_read(self) -> None:
        """Write a key while the links are cut, then read it from each node. Nodes that answer must know the write."""
        world = self._simulation.world
        self._writer.start()
        self._until(world.now + _STORE_SECONDS, lambda: _is_done(self._writer))
        for reader in self._readers:
            reader.start()
        self._until(world.now + _STORE_SECONDS, lambda: all(reader.is_done for reader in self._readers))

    def _until(self, time: float, is_over: Callable[[], bool]) -> None:
        world = self._simulation.world
        while world.next_time() <= time and not is_over() and self._simulation.invariants.violation is None:
            world.step()

    def _broken(self) -> str:
        violation = self._simulation.invariants.violation
        return f"; {violation}" if violation is not None else ""

    def trace(self) -> list[str]:
        """Return the trace of the run, one line for each event."""
        return list(self._simulation.world.trace.lines())


def _storing(name: str, verb: str, value: bytes, node: str = "") -> ClientPlan:
    """Return a client with one request to the key-value store."""
    return ClientPlan(name, (Request(0.0, verb, KEY_VALUE, name, value, _STORE_SECONDS, node=node),))


def _is_done(client: SimulatedClient) -> bool:
    """Return whether the client's only request was done."""
    return bool(client.told) and client.told[-1].outcome is OutcomeKind.DONE


def describe(graph: Iterable[Pair]) -> str:
    """Return the cut links as text."""
    return "cut " + (", ".join(f"{source}->{target}" for source, target in sorted(graph)) or "nothing")
