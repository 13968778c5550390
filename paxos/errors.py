"""The exceptions of this package.

PaxosError
 +- InvariantViolation            a bug, or a store that lost data: the node must stop
 |   +- StaleStoreError           this node's log store is stale
 |   +- LogDiffersError           this node's log differs from the other nodes' logs
 |   +- StateDiffersError         this node's replica differs from the others
 |   |   +- DamagedStateError     its state in memory does not match its own checksums
 |   |   +- NoMajorityDigestError replicas differ, and none of them is known to be right
 |   +- UnrepairableError         a row is damaged, and no other store has a copy
 |   +- ConflictingStoresError    members remember different stores of the same member
 +- MachineError                  a state machine raised an error that cannot be a result: the node must stop
 +- RestoreFailedError            a state machine differs from the snapshot that it was restored from
 +- ConfigurationError            the user's settings cannot work
 +- MalformedError                bytes that are not a valid message
"""

OTHER_CLUSTER = "one of them has the directory of another cluster of this name, or of an earlier one"
RESCUE_ADVICE = (
    "keep every directory, back up the survivors with redpaxos backup FILE, and only then restore a backup into a new "
    "cluster (docs/backup.md)"
)
"""The advice after the loss of a majority. The survivors have writes that no earlier backup has."""
NEW_CLUSTER_ADVICE = f"if a majority of the members is lost, {RESCUE_ADVICE}"
REPLACE_ADVICE = (
    f"start the node on an empty directory with --waits, and run redpaxos member replace NAME; {NEW_CLUSTER_ADVICE}"
)
"""The advice for a node whose store may have lost promises."""
RESET_ADVICE = "start that cluster's nodes, or to reset it, stop all nodes and then empty their data directories"
"""The advice for a node that has seen a cluster which is now silent, and therefore will not bootstrap another."""


class PaxosError(Exception):
    """Base of every error that this package raises."""


class InvariantViolation(PaxosError):
    """A protocol invariant was violated. The node must stop."""


class StaleStoreError(InvariantViolation):
    """This node's log store is missing writes that the node made. `found` describes the evidence."""

    def __init__(self, found: str) -> None:
        super().__init__(f"{found}: its log store is stale. Do not reuse it; {REPLACE_ADVICE}")


class LogDiffersError(InvariantViolation):
    """This node's log differs from that of most other replicas in its revisions, ids or values."""

    def __init__(self, slot: int) -> None:
        super().__init__(
            f"log differs: up to slot {slot}, this node has other revisions, ids or values than most replicas. "
            f"Check its disk, and do not reuse its directory; {REPLACE_ADVICE}"
        )


class StateDiffersError(InvariantViolation):
    """The state of this node's replica differs from that of most other replicas."""


class DamagedStateError(StateDiffersError):
    """The state in this node's memory has changed without a command. The saved snapshot is not affected."""

    def __init__(self, found: str) -> None:
        super().__init__(
            f"state is damaged in memory: {found}. A restart rebuilds it from disk; "
            "if this happens again, test the host's memory"
        )


class NoMajorityDigestError(StateDiffersError):
    """The states of the replicas differ, and no digest has a majority."""


class UnrepairableError(InvariantViolation):
    """A row of this node is damaged, and no other store has an intact copy."""


class ConflictingStoresError(InvariantViolation):
    """Members remember different stores of one member, so a new member cannot know which one is right."""


class MachineError(PaxosError):
    """A state machine failed to produce a result for a command."""


class RestoreFailedError(PaxosError):
    """A restored state machine differs from the saved one.

    Either its `restore` is incomplete, or another version saved the snapshot.
    """


class ConfigurationError(PaxosError):
    """Settings that cannot work, alone or together."""


class MalformedError(PaxosError):
    """Bytes that do not decode to a valid message. They are counted under `kind`."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind
