"""Flip a bit in a replica's set of erased revisions. The node must stop before it acts on that bit."""

from msgspec.structs import replace

from redpaxos.protocol.errors import DamagedStateError

_RESTART_SECONDS = 0.05


class BitFlips:
    """Injects the flips, and restarts each node that finds one. The other checkers notice if a node does not."""

    def __init__(self, cluster, nodes):
        self._world = cluster.world
        self._rng = cluster.world.stream("flips")
        self._nodes = nodes
        self._damaged = set()
        self._explains_other = cluster.is_explained_by_damage
        cluster.is_explained_by_damage = self._explains

    def flip(self, revision):
        """Flip the bit of this revision on a random node, if that node has erased anything."""
        node = self._rng.choice(list(self._nodes.values()))
        for replica in (each.loop.log_replica for each in node.runner.loops):
            if replica is not None and (chunks := replica.executor.erasures._chunks):  # noqa: SLF001
                bits = bytearray(chunks[0].bits)
                bits[revision // 8] ^= 1 << revision % 8
                chunks[0] = replace(chunks[0], bits=bytes(bits))
                self._damaged.add(node.name)
                self._world.note("nemesis", f"flips the bit of revision {revision} on {node.name}")

    def _explains(self, name, error):
        if not (name in self._damaged and isinstance(error, DamagedStateError) and "erased" in str(error)):
            return self._explains_other(name, error)
        self._damaged.remove(name)
        self._world.fired["flipped erasure found"] += 1
        self._world.after(_RESTART_SECONDS, self._nodes[name].start)
        return True
