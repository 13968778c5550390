"""Check that all replicas of the log have the same state: the invariants "one state" and "ephemeral"."""

from redpaxos.machines.class_port import OLD_STATE_ADVICE
from redpaxos.paxos.machines.port import Machine
from redpaxos.protocol.messages.keys import (
    KEY_VALUE,
    Found,
    Range,
    decode_result,
    encode,
)
from redpaxos.replica.execution.replica import Replica
from redpaxos.simulation.checkers.facts import Fail
from redpaxos.simulation.checkers.reference_replica import (
    ReferenceReplica,
    checksum_of,
)
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import PREFIX

# The query for all keys that may be ephemeral.
_EPHEMERAL = encode(Range(PREFIX))


class ReplicaChecker:
    """Compare each node's replica with the reference replica, and with the replicas of the other nodes."""

    def __init__(self, reference: ReferenceReplica, fail: Fail) -> None:
        self._reference = reference
        self._fail = fail
        # The nodes that run a different version of a class. That version may fail to restore the class's old state.
        self.changed_nodes: set[str] = set()
        # The first digest of all results before each slot, and the node that had it.
        self._result_digests: dict[int, tuple[int, str]] = {}
        # The same for the digest of the whole state, which exists only for slots with a digest request.
        self._state_digests: dict[int, tuple[int, str]] = {}

    def executed(self, node: str, replica: Replica) -> None:
        """Compare the log's replica on a node with the reference replica and with other nodes."""
        # Such a replica waits for another node's snapshot, and has nothing to compare.
        if replica.is_without_state:
            return None
        slot = replica.next_slot
        executor = replica.executor
        has_outgrown_old_state = node in self.changed_nodes and OLD_STATE_ADVICE in replica.restore_error
        if replica.restore_error and not has_outgrown_old_state:
            return self._fail("one state", f"{node}: {replica.restore_error}")
        expected = self._reference.checksum_before(slot)
        if expected is None:
            return self._fail("agreement", f"{node} executed slot {slot - 1}, which is not chosen")
        digest, first = self._result_digests.setdefault(slot, (executor.digest, node))
        if digest != executor.digest:
            return self._fail(
                "one state", f"before slot {slot} {node} has the digest {executor.digest}, {first} had {digest}"
            )
        # A replica has a digest of its whole state only after a slot that asked for one.
        digest_after = executor.digest_after(slot - 1)
        if digest_after and not self._has_own_old_state(node, replica):
            digest, first = self._state_digests.setdefault(slot, (digest_after, node))
            if digest != digest_after:
                return self._fail(
                    "one state", f"before slot {slot} {node} has the state digest {digest_after}, {first} had {digest}"
                )
        if checksum_of(executor.sessions) != expected:
            return self._fail("one state", f"before slot {slot} {node} has other sessions than follow from the log")
        return self._check_ephemeral(node, slot, executor.machines.get(KEY_VALUE))

    def _has_own_old_state(self, node: str, replica: Replica) -> bool:
        """Return whether this node built its state by replaying old calls with a different version of the class.

        Such a state can differ from the other replicas' until the class is converted from replaying calls to storing
        their changes. The conversion replaces that state.
        """
        return node in self.changed_nodes and any(stored.has_old_state for stored in replica.executor.classes.values())

    def _check_ephemeral(self, node: str, slot: int, store: Machine | None) -> None:
        """Check that the replica has exactly the ephemeral keys of open sessions."""
        if store is not None:
            found = decode_result(store.query(_EPHEMERAL))
            names = tuple(item.key for item in found.items) if isinstance(found, Found) else None
            expected = self._reference.ephemeral_before(slot)
            if names != expected:
                self._fail(
                    "ephemeral", f"before slot {slot} {node} has the ephemeral keys {names}, expected {expected}"
                )
