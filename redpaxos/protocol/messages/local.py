"""Local messages: messages between the roles of one event loop, and from the event loop to its roles.

They are never sent over the network.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot, NodeName, Slot
from redpaxos.protocol.messages.log import Delay, Numbering, Selection
from redpaxos.protocol.messages.wire import Result, WireMessage
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import Action, Append, Command, Entry, LogCommand, Operations, Part, describe_revisions


class LocalMessage(Struct, frozen=True, gc=False):
    """The base of every local message."""


class Begin(LocalMessage, frozen=True):
    """The event loop notifies the roles, once, that they may start."""


HEARTBEAT = "heartbeat"
"""The name of the timer for a leader's heartbeats."""


class Expired(LocalMessage, frozen=True):
    """The event loop notifies the roles that the timer with this name has expired."""

    timer: str


class Chosen(LocalMessage, frozen=True):
    """The learner reports that this value is chosen. It does so once for every slot, in slot order."""

    slot: Slot
    ballot: Ballot
    value: bytes
    numbering: Numbering | None = None


class Trimmed(LocalMessage, frozen=True):
    """The replica reports how far the log is trimmed. For a replica without state, the learner also sends this."""

    horizon: Horizon


class Trimming(LocalMessage, frozen=True):
    """The leader reports that it has proposed to delete the `entries` or the `ids` below a revision."""

    what: str
    end_revision: int
    cause: str

    def __str__(self) -> str:
        return f"trims the {self.what} before revision {self.end_revision}, because {self.cause}"


class TrimHeldBack(LocalMessage, frozen=True):
    """The leader reports that too few nodes would delete what one of its settings deletes.

    `others` holds the value of that setting on each other node that can lead.
    """

    setting: str
    limit: float
    others: tuple[tuple[NodeName, float], ...]

    def __str__(self) -> str:
        others = ", ".join(f"{limit} on {node}" for node, limit in self.others)
        return (
            f"does not apply its {self.setting} of {self.limit}, because most of the running nodes that can lead must "
            f"agree, and the setting is {others}: give all nodes the same settings"
        )


class Forget(LocalMessage, frozen=True):
    """The event loop, or the role that finds out first, notifies a decree's roles that the decree is forgotten."""


class SlotsSkipped(LocalMessage, frozen=True):
    """The learner skips to this slot, because other nodes have truncated the slots before it.

    Any entries in the skipped slots are trimmed.
    """

    end_slot: Slot
    horizon: Horizon | None = None


class NeedsSnapshot(LocalMessage, frozen=True):
    """The replica needs another replica's state, because the other nodes have truncated the log below `end_slot`.

    The node then restarts its roles without state, and asks for a snapshot.
    """

    end_slot: Slot

    def __str__(self) -> str:
        return f"needs a snapshot: the other nodes have truncated the log below slot {self.end_slot}"


class Restored(LocalMessage, frozen=True):
    """The snapshot transfer notifies the event loop, once, that the state before this slot is on disk.

    The roles then restart with that state.
    """

    slot: Slot
    source: NodeName

    def __str__(self) -> str:
        return f"received the state before slot {self.slot} from {self.source}"


class MissingState(LocalMessage, frozen=True):
    """The snapshot transfer reports at startup that this replica has no state, and that it is requesting a snapshot."""

    end_slot: Slot
    problem: str

    def __str__(self) -> str:
        return (
            f"has no state: the log is truncated below slot {self.end_slot}, and {self.problem}; requesting a "
            "snapshot from the other nodes"
        )


class Proposed(LocalMessage, frozen=True):
    """The proposer reports that it asks the acceptors to vote for this value at its ballot."""

    slot: Slot
    ballot: Ballot
    value: bytes


class SlotsAwaited(LocalMessage, frozen=True):
    """Another node is waiting to execute every slot below this one, to serve its clients or to take over as leader."""

    end_slot: Slot


class KeepAlive(LocalMessage, frozen=True):
    """The operation handler asks the query handler to confirm to the client that its session is alive.

    These operations only keep the session alive. The client gets its reply once a quorum has confirmed the leader.
    """

    client: NodeName
    operations: Operations


class Executed(LocalMessage, frozen=True):
    """The replica reports that it executed the slot, with the entries that this produced.

    A command whose id is already in the log produces no entry.

    `results` holds the results of operations, each with its client. `clock` is the log's clock after the slot. `digest`
    is the digest of the replica's state after the slot if the batch had a digest request, and 0 otherwise.
    """

    slot: Slot
    ballot: Ballot
    # Those of a packed slot are decompressed when they are first read (slots/packed_entries.py).
    entries: Sequence[Entry]
    results: tuple[tuple[str, Result], ...] = ()
    digest: int = 0
    clock: int = 0
    # The slot's only command, if that is a conditional append without an id. Entries do not show conditions.
    single_append: Append | None = None
    # Whether a `Refused` for this slot follows.
    has_refusals: bool = False
    # The number of leading entries that belong to a batch whose first entry, which has its id, is already trimmed.
    tail_count: int = 0
    # The commands whose values a trim may have hidden from this report.
    trimmed_commands: tuple[LogCommand, ...] = ()


class RefusalCause(Enum):
    """Which condition of an append did not hold, or the state of the delayed value that has its id."""

    CONFLICT = auto()
    MISSING_PREDECESSOR = auto()
    EXPIRED_PREDECESSOR = auto()
    WAITING_ID = auto()
    CANCELLED_ID = auto()


class Refusal(Struct, frozen=True, gc=False):
    """A rejected append, and the revision of the log's last entry at that moment."""

    append: Append
    cause: RefusalCause
    last_revision: int
    # For a CONFLICT of `if_version`: the first part whose condition failed, and the last version of its stream.
    part: Part | None = None
    last_version: int = 0
    # The command that `append` stands for, if that is no Append. Only its id can be the cause.
    plain: Command | None = None

    @property
    def command(self) -> LogCommand:
        """The command as it was proposed."""
        return self.plain or self.append

    @property
    def is_final(self) -> bool:
        """Whether every retry will be rejected too, because its expected position is passed or its id stays in use."""
        if self.cause is RefusalCause.WAITING_ID:
            return True
        if self.part is not None:
            return (self.part.if_version or 0) < self.last_version
        expected = self.append.if_last_revision
        return self.cause is RefusalCause.CONFLICT and expected is not None and expected < self.last_revision


class Refused(LocalMessage, frozen=True):
    """The replica reports the rejected appends of the slot that it has just executed."""

    refusals: tuple[Refusal, ...]


class Upgraded(LocalMessage, frozen=True):
    """The replica reports that the log has finalized the upgrade to this release."""

    release: int
    slot: Slot

    def __str__(self) -> str:
        return f"the cluster version is 0.{self.release} from slot {self.slot} on"


class RestoreBegan(LocalMessage, frozen=True):
    """The replica reports that the restore of a backup has begun, so that the roles drop their pending requests."""


class ReplicaStarted(LocalMessage, frozen=True):
    """The replica reports at startup the slot from which it executes the log.

    Its snapshot holds the state before that slot. If it could not use the snapshot that it found, `problem` says why,
    and the slot is 0.
    """

    slot: Slot
    problem: str

    def __str__(self) -> str:
        return f"executes the log from slot {self.slot} on: {self.problem or 'its snapshot has the state before that'}"


class DamageFound(LocalMessage, frozen=True):
    """A read or the scrubber notifies the event loop that its store has a damaged copy of a chosen value."""

    damage: Damage

    def __str__(self) -> str:
        return f"{_row_name(self.damage)} is damaged"


class DamageRepaired(LocalMessage, frozen=True):
    """The repair notifies the event loop that a damaged row was replaced or deleted."""

    damage: Damage

    def __str__(self) -> str:
        return f"{_row_name(self.damage)} was damaged, and is repaired; check the disk"


class SnapshotDamaged(LocalMessage, frozen=True):
    """The scrubber notifies the event loop that the snapshot file is damaged, missing or unreadable."""

    def __str__(self) -> str:
        return "its snapshot is damaged, so it saves a new one from memory; check the disk"


def _row_name(damage: Damage) -> str:
    return f"the {'vote' if damage.kind == 'vote' else 'value'} in slot {damage.slot} of {damage.group!r}"


class Stopping(LocalMessage, frozen=True):
    """The event loop notifies the replica that it will execute nothing more before the node stops."""


class Propose(LocalMessage, frozen=True):
    """A request handler or the consistency check asks the proposer to propose these actions."""

    commands: tuple[Action, ...]


class Piggyback(LocalMessage, frozen=True):
    """The consistency check asks the proposer to add this action to the next batch, but not to start a batch."""

    action: Action


class SendAfterCheck(LocalMessage, frozen=True):
    """The operation handler asks the consistency check to send these results once other replicas agree."""

    results: tuple[tuple[str, Result], ...]


class JobDone(LocalMessage, frozen=True):
    """The event loop passes the results of a job from a class's runner to the class handler.

    `answers` holds the results of the reads, and `outcomes` those of the calls. Each may cover only a prefix of the
    job.
    """

    machine: NodeName
    answers: list[bytes]
    outcomes: list[bytes]
    # Why a job that should have converted an old state has no outcome.
    problem: str = ""


class RunJob(LocalMessage, frozen=True):
    """The class handler asks the event loop to call `work` on the thread of a class, and to pass on its result."""

    machine: NodeName
    work: Callable[[], JobDone]


class Withdraw(LocalMessage, frozen=True):
    """A request handler asks the proposer to drop these commands, unless it has already proposed them."""

    commands: tuple[LogCommand, ...]


class Withdrawn(LocalMessage, frozen=True):
    """The proposer reports that it never proposed these actions and never will."""

    commands: tuple[Action, ...]


class JsonRequest(LocalMessage, frozen=True):
    """The event loop passes on a request from the JSON channel `propose`, which every proposer receives.

    `command` is None if the request only asks for a decision. `eager` is true on the leader, which proposes a decree
    immediately. Other nodes do so only if the decree stays undecided. `answers` is true on the nodes that reply.
    Normally only the leader replies. While there is no leader, every node does.
    """

    command: Command | None
    eager: bool
    answers: bool = False
    # The name of the reply channel, and the id, which a query may have too. Each is empty if there is none.
    reply: str = ""
    id: str = ""


class JsonCommands(LocalMessage, frozen=True):
    """The event loop passes on the log proposals of one cycle, with their ids and JSON validated."""

    commands: tuple[LogCommand, ...]
    # The reply name of each command, which is empty if it has none.
    replies: tuple[str, ...]


class JsonRead(LocalMessage, frozen=True):
    """A published request for a page of the log. The page goes to the reply channel with the name `reply`."""

    selection: Selection
    reply: str
    id: str = ""
    # If this is set, the request is for the revision of this id instead of a page.
    lookup: str = ""
    with_erased: bool = False


class JsonDelay(LocalMessage, frozen=True):
    """A published request that delays a value, or cancels one."""

    delay: Delay
    reply: str


class DelaysExecuted(LocalMessage, frozen=True):
    """The replica reports the numbers of the steps that it has executed in a slot (machines/kv/delays.py)."""

    numbers: tuple[int, ...]


class DelayDropped(LocalMessage, frozen=True):
    """The leader reports a delayed value that cannot be appended."""

    id: str

    def __str__(self) -> str:
        return f"drops the delayed proposal {self.id!r}, because another entry has taken its id"


class Erased(LocalMessage, frozen=True):
    """The replica reports an erasure in the slot that it has just executed."""

    revisions: tuple[int, ...]
    ends_stream: bool = False

    def __str__(self) -> str:
        return f"erases {describe_revisions(self.revisions)}"


class Wipe(LocalMessage, frozen=True):
    """A client asks for the slots below `end_slot` to be truncated, and to lose their erased values."""

    number: int
    end_slot: int


class WatchesAffected(LocalMessage, frozen=True):
    """A change may affect a watch. This message wakes the idle roles, so that the query handler is flushed."""


class FindDecision(LocalMessage, frozen=True):
    """The decree handler asks the proposer to find out whether a value may have been chosen."""


class Undecided(LocalMessage, frozen=True):
    """The proposer of a decree reports that it found a quorum in which no acceptor has voted."""


class ConflictingVotes(LocalMessage, frozen=True):
    """The proposer reports that acceptors voted for two values at one ballot.

    The ballot's owner had forgotten that the ballot was already used.
    """

    ballot: Ballot

    def __str__(self) -> str:
        cause = f"node {self.ballot.node} was started with a stale log store"
        return f"votes for two values at {self.ballot.shown}: {cause}"


class StartCampaign(LocalMessage, frozen=True):
    """The candidate asks the proposer to campaign with a ballot above this one."""

    above: Ballot


class StepDown(LocalMessage, frozen=True):
    """The candidate or the leadership transfer asks the proposer to stop leading or campaigning."""


class Elected(LocalMessage, frozen=True):
    """The proposer reports that it leads: it has won phase 1, or needed none.

    Starting at `free_slot`, no slot has a value from an earlier ballot.
    """

    ballot: Ballot
    free_slot: Slot

    def __str__(self) -> str:
        return f"leads with ballot {self.ballot.shown}, and proposes new values from slot {self.free_slot}"


class Deposed(LocalMessage, frozen=True):
    """The proposer reports that it no longer leads or campaigns.

    `by` is the ballot that preempted the proposer, or the proposer's own ballot if it gave up.
    """

    by: Ballot

    def __str__(self) -> str:
        return f"steps down at ballot {self.by.shown}"


class Following(LocalMessage, frozen=True):
    """The candidate or follower reports which node leads. The name is empty if no leader is known."""

    leader: NodeName

    def __str__(self) -> str:
        return f"follows {self.leader or 'no leader'}"


class Admitted(LocalMessage, frozen=True):
    """The admission reports, once, that this store may promise and vote.

    The acceptors in `by` have recorded the store's id on their disks.
    """

    by: tuple[NodeName, ...]

    def __str__(self) -> str:
        return f"is admitted by {', '.join(self.by) or 'itself, the only member'}"


class StateTransferred(LocalMessage, frozen=True):
    """The state transfer reports, once, that it has the acceptor state of these members. The roles then restart."""

    by: tuple[NodeName, ...]

    def __str__(self) -> str:
        return f"received the acceptor state of {', '.join(self.by)}"


class Refreshed(LocalMessage, frozen=True):
    """After a member's removal, the refresh role reports once that it has copied the acceptor state of these members.

    The store may now vote on the next membership change.
    """

    by: tuple[NodeName, ...]

    def __str__(self) -> str:
        return f"has refreshed its votes with those of {', '.join(self.by)}"


class MembersDecided(LocalMessage, frozen=True):
    """The learner of a membership decree reports that it has learned the decision."""


class IdDrawn(LocalMessage, frozen=True):
    """The leader asks its event loop to propose this cluster id, unless one is already decided.

    The decision also sets the cluster version to this release.
    """

    cluster_id: str
    release: int


class BootstrapEnded(LocalMessage, frozen=True):
    """The first leader of a new cluster no longer waits for the cluster id, and so knows the cluster version."""


class PauseProposing(LocalMessage, frozen=True):
    """The leadership transfer asks the proposer to propose nothing until ResumeProposing.

    The proposer reports when nothing is in flight any more.
    """

    transferee: NodeName

    def __str__(self) -> str:
        return f"transfers the leadership to {self.transferee}"


class NothingInFlight(LocalMessage, frozen=True):
    """The paused proposer reports that everything it proposed is chosen."""


class ResumeProposing(LocalMessage, frozen=True):
    """The leadership transfer asks the proposer to continue, because no other node took over."""

    def __str__(self) -> str:
        return "remains the leader, since no other node took over"


class TakeLeadership(LocalMessage, frozen=True):
    """The transferee role asks the candidate role to campaign, because the leader at this ballot is handing over."""

    ballot: Ballot

    def __str__(self) -> str:
        return f"takes over from the leader at ballot {self.ballot.shown}, which asked for it"


class Suspected(LocalMessage, frozen=True):
    """The event loop instructs the roles to discard the replies of this member's acceptor, whose store may be stale.

    The roles then send their requests to that acceptor again.
    """

    member: NodeName


class HangChanged(LocalMessage, frozen=True):
    """The event loop notifies the roles that the application's code now blocks their Paxos messages, or no longer does.

    A hung proposer receives no promises or votes, and so should not lead.
    """

    is_hung: bool


class PrepareToStop(LocalMessage, frozen=True):
    """The event loop notifies the roles that this node is about to stop and should give up leadership."""


class ReadyToStop(LocalMessage, frozen=True):
    """The leadership transfer notifies the event loop that this node does not lead and may stop."""


Message = WireMessage | LocalMessage
