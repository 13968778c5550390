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
 +- MissingMachineError           the cluster uses a state machine that this node lacks: its replica must stop
 +- RestoreFailedError            a state machine differs from the snapshot that it was restored from
 +- ConfigurationError            the user's settings cannot work
 +- MalformedError                bytes that are not a valid message
"""

from enum import StrEnum
from typing import Self

OTHER_CLUSTER = "one of them has the directory of another cluster of this name, or of an earlier one"
RESCUE_ADVICE = (
    "keep every directory, back up the survivors with redpaxos backup --rescue FILE, and only then restore a backup "
    "into a new cluster (docs/backup.md)"
)
"""The advice after the loss of a majority. The survivors have writes that no earlier backup has."""
NEW_CLUSTER_ADVICE = f"if a majority of the members is lost, {RESCUE_ADVICE}"
RESET_ADVICE = "start that cluster's nodes, or to reset it, stop all nodes and then empty their data directories"
"""The advice for a node that has seen a cluster which is now silent, and therefore will not bootstrap another."""


class Remedy(StrEnum):
    """A kind of remedy for an error. Its value is the advice for a node."""

    # For a node whose store may have lost promises.
    REPLACE = (
        f"start the node on an empty directory with --waits, and run redpaxos member replace NAME; {NEW_CLUSTER_ADVICE}"
    )
    REJOIN = f"Start the node with --rejoins, which sets the store aside, or {REPLACE}"
    FIND_STORE = (
        "check its --data-dir, and that no other cluster has this name. "
        f"If its disk is gone, it may have forgotten promises: then {REPLACE}"
    )
    # For a proposer or learner that is not a member.
    FIND_LOG = (
        "check its --data-dir, and that no other cluster has this name. If its disk is gone, a copy of the log may be "
        "lost: check `redpaxos status`, and give the node a new name. If its files never last, pass --ephemeral"
    )
    BECOME_MEMBER = "to bootstrap a cluster, correct its name or --members; to join a cluster, add --waits"
    MATCH_CLUSTER = "give each node its own directory"


class Option(StrEnum):
    """An option that an error refers to. Its value is the flag of the command line."""

    CLUSTER_ID = "--cluster-id"
    DATA_DIR = "--data-dir"
    EPHEMERAL = "--ephemeral"
    HTTP = "--http"
    JOINS = "--joins"
    MEMBERS = "--members"
    REPLACES = "--replaces"


class Diagnosis(str):
    """An error's message, joined from plain text, remedies and options.

    It keeps these parts, so that an interface other than the command line can give the advice in its own terms.
    """

    parts: tuple[str, ...]

    def __new__(cls, *parts: str) -> Self:
        message = super().__new__(cls, "".join(parts))
        message.parts = parts
        return message


class PaxosError(Exception):
    """Base of every error that this package raises."""


class InvariantViolation(PaxosError):
    """A protocol invariant was violated. The node must stop."""


class StaleStoreError(InvariantViolation):
    """This node's log store is missing writes that the node made. `found` describes the evidence."""

    def __init__(self, found: str) -> None:
        super().__init__(Diagnosis(f"{found}: its log store is stale. Do not reuse it; ", Remedy.REPLACE))


class LogDiffersError(InvariantViolation):
    """This node's log differs from that of most other replicas in its revisions, ids or values."""

    def __init__(self, slot: int) -> None:
        super().__init__(
            Diagnosis(
                f"log differs: up to slot {slot}, this node has other revisions, ids or values than most replicas. "
                "Check its disk, and do not reuse its directory; ",
                Remedy.REPLACE,
            )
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


class MissingMachineError(PaxosError):
    """The log or the snapshot uses state machines that this node was not given. `names` lists them.

    If the cluster may have abandoned them, `abandoned_end` is the slot after their last known call. Otherwise it is 0.
    """

    def __init__(self, names: tuple[str, ...], abandoned_end: int = 0) -> None:
        super().__init__(names)
        self.names = names
        self.abandoned_end = abandoned_end

    def __str__(self) -> str:
        return f"it {describe_missing(self.names)}"


def describe_missing(machines: tuple[str, ...]) -> str:
    """Name the state machines that a node lacks, and the remedy. The caller supplies the sentence's subject."""
    noun = "state machine" if len(machines) == 1 else "state machines"
    return (
        f"lacks the {noun} {', '.join(map(repr, machines))}, which the cluster uses: "
        "restart it with all of the cluster's machines (--machines, or machines= in Python)"
    )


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
