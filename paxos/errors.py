"""The exceptions of this package.

PaxosError
 +- InvariantViolation            a bug, or a store that lost data: the node must stop
 |   +- StaleStoreError              this node's log store is an old copy
 |   +- LogDiffersError           this node's log has other entries than the others'
 |   +- StateDiffersError         this node's replica differs from the others
 |   |   +- DamagedStateError     its state in memory does not match its own checksums
 |   |   +- NoMajorityDigestError replicas differ, and none of them is known to be right
 |   +- UnrepairableError         a row is damaged, and no other store has a copy
 |   +- ConflictingStoresError    members remember different stores of one of them
 +- MachineError                  a state machine raised what cannot be a command's result: the node must stop
 +- RestoreFailedError            a state machine differs from the snapshot that it was restored from
 +- ConfigurationError            the user's settings cannot work
 +- MalformedError                bytes that are no valid message
"""

OTHER_CLUSTER = "one of them has the directory of another cluster of this name, or of an earlier one"
NEW_CLUSTER_ADVICE = "if a majority of the members is lost, restore a backup into a new cluster (docs/backup.md)"
REPLACE_ADVICE = (
    f"start the node on an empty directory with --waits, and run redpaxos member replace NAME; {NEW_CLUSTER_ADVICE}"
)
"""What to do about a node whose store may have forgotten promises."""
RESET_ADVICE = "start that cluster's nodes, or to reset it, stop all nodes and then empty their data directories"
"""What to do about a node that has heard a cluster which is silent now, and so founds no other."""


class PaxosError(Exception):
    """Base of every error that this package raises."""


class InvariantViolation(PaxosError):
    """Something happened that the protocol rules out. The node must stop."""


class StaleStoreError(InvariantViolation):
    """The log store of this node does not remember what the node did. `found` says what gave that away."""

    def __init__(self, found: str) -> None:
        super().__init__(f"{found}: its log store is stale. Do not reuse it; {REPLACE_ADVICE}")


class LogDiffersError(InvariantViolation):
    """This node's log has other revisions, ids or values than that of most other replicas."""

    def __init__(self, slot: int) -> None:
        super().__init__(
            f"log differs: up to slot {slot}, this node has other revisions, ids or values than most replicas. "
            f"Check its disk, and do not reuse its directory; {REPLACE_ADVICE}"
        )


class StateDiffersError(InvariantViolation):
    """The state of this node's replica differs from that of most other replicas."""


class DamagedStateError(StateDiffersError):
    """The state in this node's memory has changed without a command. The saved snapshot does not have the damage."""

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
    """A state machine has no result for a command."""


class RestoreFailedError(PaxosError):
    """A restored state machine differs from the saved one.

    Either its `restore` lacks something, or another version saved the snapshot.
    """


class ConfigurationError(PaxosError):
    """Settings that cannot work, alone or together."""


class MalformedError(PaxosError):
    """Bytes that do not decode to a valid message. They are counted under `kind`."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind
