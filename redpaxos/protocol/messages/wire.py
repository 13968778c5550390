"""The messages that nodes and clients send each other: a closed union with one struct for each message.

Their names and numbers (1a, 1b, 2a, 2b) follow Lamport, "Paxos Made Simple"; tests/diagrams.md shows them in use.
Messages between the roles of one event loop are in protocol/messages/local.py.

`gc=False` is safe here and on every other frozen struct that holds only plain values: these never form reference
cycles.

A client's request names the node's incarnation, so that a restarted node does not execute the request again.
"""

from enum import IntEnum
from typing import Annotated, Literal

from msgspec import Meta, Struct

from redpaxos.protocol.ballot import Ballot, Digest, NodeName, Priority, Revision, Slot
from redpaxos.protocol.messages.backups import BackupMessage, ExecuteVotes, LoadLog, ReadBackup, ReadDecrees, ReadVotes
from redpaxos.protocol.messages.decrees import DecreesMessage, ForgetDecrees, ListDecrees
from redpaxos.protocol.messages.leadership import LeadershipMessage
from redpaxos.protocol.messages.log import (
    CheckDelays,
    Delay,
    DelayMany,
    DelaysChecked,
    DelayStatus,
    EntriesErased,
    EraseEntries,
    IdPosition,
    ListStreams,
    LogStart,
    LookUpId,
    Numbering,
    PollsRenewed,
    ReadSelection,
    ReadSlots,
    RenewPolls,
    SelectedPage,
    SlotsPage,
    StreamsPage,
    TrimLog,
    WaitingId,
)
from redpaxos.protocol.messages.membership import StoreMessage
from redpaxos.protocol.messages.reads import Answer, ConfirmLeader, LeaderConfirmed, Read, ReadIndex, ReadIndexReply
from redpaxos.protocol.messages.repair import RepairMessage
from redpaxos.protocol.messages.replicas import CheckMessage, SnapshotMessage
from redpaxos.protocol.messages.rollback_detection import RollbackMessage
from redpaxos.protocol.messages.wipes import WipeProgress, WipeStores
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import (
    MAX_VALUE_COUNT,
    Append,
    CloseSession,
    Command,
    LogCommand,
    OpenSession,
    Operations,
    VisibleEntry,
)

# ---- phase 1 and phase 2 ---------------------------------------------------------------------------------------------


class Prepare(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """1a: The proposer asks the acceptors to promise this ballot for every slot.

    The proposer also asks for their votes, starting at `first_slot`.
    """

    ballot: Ballot
    first_slot: Slot


class Vote(Struct, frozen=True, array_like=True, gc=False):
    """A value that an acceptor voted for in a slot, and the ballot of that vote."""

    slot: Slot
    ballot: Ballot
    value: bytes


class Promise(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """1b: The acceptor promises to reject lower ballots, and sends its votes.

    The votes are those from `first_slot` up to, not including, `end_slot`.
    """

    ballot: Ballot
    first_slot: Slot
    end_slot: Slot
    votes: tuple[Vote, ...]


class Accept(Struct, frozen=True, array_like=True, tag=3, gc=False):
    """2a: The proposer asks the acceptors to vote for this value. Every slot below `chosen_through` is chosen."""

    ballot: Ballot
    slot: Slot
    value: bytes
    chosen_through: Slot


class Accepted(Struct, frozen=True, array_like=True, tag=4, gc=False):
    """2b: The acceptor reports that it voted at this ballot in every slot of the range, both ends included.

    For a decree, `value_digest` identifies the value, because a proposer with a stale store may use a first ballot for
    two values.
    """

    ballot: Ballot
    first_slot: Slot
    last_slot: Slot
    value_digest: Digest = 0


class Decided(Struct, frozen=True, array_like=True, tag=46, gc=False):
    """The owner of this ballot notifies the learners that a quorum voted for this value at that ballot."""

    ballot: Ballot
    slot: Slot
    value: bytes


class Nack(Struct, frozen=True, array_like=True, tag=5, gc=False):
    """The acceptor rejects `ballot` and names the ballot that it has promised."""

    ballot: Ballot
    promised: Ballot


# ---- election --------------------------------------------------------------------------------------------------------


class Heartbeat(Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The leader announces its ballot and priority to every node. Every slot below `chosen_through` is chosen.

    If `wants_echo` is set, acceptors respond with an Echo that returns `bit` (paxos/election/echo_requests.py).
    """

    ballot: Ballot
    chosen_through: Slot
    priority: Priority = 1
    wants_echo: bool = True
    bit: bool = False
    # The slot after the last erasure that the leader knows of, or 0. It may lack later ones while it is recovering the
    # slots of earlier leaders (replica/execution/erasure_barrier.py).
    erased_end: Slot = 0
    is_recovering: bool = False
    # The leader's setting of this name (replica/requests/size_limit.py).
    value_bytes: Slot = 0
    # Whether the leader has the disk space for new entries, and a quorum that has (protocol/room.py). None before 0.16.
    has_room: bool | None = None
    # The leader has trimmed the entries below this revision.
    first_revision: Slot = 0


class Echo(Struct, frozen=True, array_like=True, tag=7, gc=False):
    """A heartbeat response: the acceptor receives heartbeats for this ballot, and for no higher one."""

    ballot: Ballot
    bit: bool = False
    # Whether the acceptor is short of disk space (protocol/room.py). It then responds to every heartbeat.
    is_short: bool = False


class Probe(Struct, frozen=True, array_like=True, tag=8, gc=False):
    """A pre-vote: a node asks the acceptors whether they see a live leader.

    A learner without a leader also sends a Probe, to find out which slots are chosen. A proposer also sends one to
    read the acceptors' clocks (paxos/consensus/majority_clock.py).
    """

    number: Slot
    # The sender's monotonic time in milliseconds.
    probed_at: Slot = 0


class ProbeReply(Struct, frozen=True, array_like=True, tag=9, gc=False):
    """The acceptor's reply to a pre-vote: whether it sees a leader, and the highest ballot that it knows.

    `priority` is the priority of the proposer on the acceptor's node, or 0 if there is none.
    """

    number: Slot
    hears_leader: bool
    highest: Ballot
    chosen_through: Slot
    priority: Priority = 0
    # The probe's `probed_at`, and the acceptor's wall clock.
    probed_at: Slot = 0
    unix_milliseconds: Slot = 0
    # The lowest `value_bytes` of the last leaders that the acceptor has heard, or 0 (replica/requests/size_limit.py).
    value_bytes: Slot = 0


# ---- catch-up --------------------------------------------------------------------------------------------------------


class AskChosen(Struct, frozen=True, array_like=True, tag=10, gc=False):
    """A learner asks another learner for the chosen values, starting at this slot."""

    first_slot: Slot
    wants_numberings: bool = False


class ChosenPage(Struct, frozen=True, array_like=True, tag=11, gc=False):
    """The learner sends the chosen values starting at `first_slot`, each with its ballot.

    `end` is the first slot that the sender has not learned.

    `truncated_slots` lists the gaps in the page, each as the first missing slot and the next slot that is present.
    """

    first_slot: Slot
    values: tuple[tuple[Ballot, bytes], ...]
    end: Slot
    truncated_slots: tuple[tuple[Slot, Slot], ...] = ()
    # One numbering per value, and how far the log is trimmed. Sent on request, or if the log is trimmed.
    numberings: tuple[Numbering, ...] = ()
    horizon: Horizon | None = None


class AskVotes(Struct, frozen=True, array_like=True, tag=12, gc=False):
    """A learner asks the acceptors for their votes in this range, both ends included.

    The learner does that when no other learner has the values.
    """

    first_slot: Slot
    last_slot: Slot


class VotesPage(Struct, frozen=True, array_like=True, tag=13, gc=False):
    """The acceptor sends its votes.

    A learner counts them as it counts Accepted messages: for each ballot separately.
    """

    votes: tuple[Vote, ...]


# ---- clients ---------------------------------------------------------------------------------------------------------


class OutcomeKind(IntEnum):
    """The outcome of a request. Only UNKNOWN leaves open whether the command is in the log, or will be."""

    DONE = 0
    REJECTED = 1
    NOT_DONE = 2
    UNKNOWN = 3
    REDIRECT = 4
    UNDECIDED = 5
    CONFLICT = 6


OVERLOADED = "overloaded, try later"
"""The reason in an outcome that is NOT_DONE because a queue is full."""
NO_QUORUM = "no quorum of acceptors answered; redpaxos status shows which are missing, and why"
"""The reason in an outcome when the node timed out waiting for a quorum."""
NO_LOG = "no proposer can lead yet, because this one lacks old entries; redpaxos status shows which nodes have them"
"""The reason instead of NO_QUORUM if there is no leader, and the acceptors have deleted votes that the node needs."""
DISK_FULL = "the nodes' disks have no room for new entries; redpaxos status shows how to make room"
"""The reason in an outcome that is NOT_DONE because of the disk reserve."""
NO_PREDECESSOR = "the id that it must follow is not in the log"
"""The reason in an outcome that is NOT_DONE because of an append's `after`."""


class FindLeader(Struct, frozen=True, array_like=True, tag=14, gc=False):
    """The client asks the proposers which node leads.

    `needed_release` is the cluster version that the client is waiting for, if any.
    """

    needed_release: Slot = 1


class LeaderInfo(Struct, frozen=True, array_like=True, tag=15, gc=False):
    """The proposer reports the leader, which may be itself, and its own incarnation.

    `leader` is empty if it is unknown. `members` are the nodes whose acceptors vote.
    """

    leader: NodeName
    incarnation: Slot
    members: tuple[NodeName, ...] = ()


class Submit(Struct, frozen=True, array_like=True, tag=16, gc=False):
    """The client asks one incarnation of a proposer to propose these commands. Each command gets an Outcome.

    The client uses every `attempt` number once. Another incarnation ignores the message, since it does not know what
    became of the attempt.
    """

    commands: tuple[Command, ...]
    attempt: Slot
    incarnation: Slot


class SubmitAppend(Struct, frozen=True, array_like=True, tag=107, gc=False):
    """Like Submit, but for one append to the log.

    If the append is DONE, its Outcome has all entries that belong to its id.

    It may carry a *chain*: the append and its `successors`, each with the previous id in `after`. Only the client can
    tell whether an id that is in use has the right entries. So after the first append that the leader does not propose
    as given, it only reports repeats. Every other append after that is not done.
    """

    append: Append
    attempt: Slot
    incarnation: Slot
    successors: tuple[Append, ...] = ()

    @property
    def commands(self) -> tuple[Append, ...]:
        """Return all appends, like `Submit.commands`."""
        return (self.append, *self.successors)


class SubmitMerged(Struct, frozen=True, array_like=True, tag=200, gc=False):
    """Like Submit, but for the log commands of independent calls (redpaxos/rpc/merging.py). Since release 16.

    The commands that become new entries are answered together by Appended. Each other command gets an Outcome.
    """

    commands: Annotated[tuple[LogCommand, ...], Meta(min_length=1, max_length=MAX_VALUE_COUNT)]
    attempt: Slot
    incarnation: Slot


Submission = Submit | SubmitAppend | SubmitMerged
"""A client's request to propose commands."""


class Appended(Struct, frozen=True, array_like=True, tag=201, gc=False):
    """The leader reports new entries of a merged request. They lack their values, which the client has."""

    attempt: Slot
    entries: tuple[VisibleEntry, ...]


class Query(Struct, frozen=True, array_like=True, tag=17, gc=False):
    """The client asks one incarnation of a proposer for the value of a decree.

    The response is an Outcome with this id.
    """

    id: str
    attempt: Slot
    incarnation: Slot


class Outcome(Struct, frozen=True, array_like=True, tag=18, gc=False):
    """The proposer reports the outcome of the command with this id. For DONE, `entries` has the chosen entry.

    `leader` is the node to try next after REDIRECT, and a hint otherwise. `attempts` lists the attempts that this
    outcome applies to. After NOT_DONE or REDIRECT those attempts can no longer take effect.
    """

    id: str
    kind: OutcomeKind
    entries: tuple[VisibleEntry, ...]
    reason: str
    leader: NodeName
    attempts: tuple[Slot, ...]
    # For a CONFLICT, the revision of the log's last entry when the append was executed.
    last_revision: Revision = 0
    # For a CONFLICT of `if_version`, the first stream whose condition failed, and its last version.
    stream: str = ""
    last_version: Slot = 0
    # For DONE, whether an earlier request has appended the entries.
    is_repeat: bool = False
    headers: tuple[bytes, ...] = ()  # Always empty. It keeps the layout of the message.
    # For REJECTED, the state of the delayed value that has the id, if that is the cause.
    id_status: Literal["", "waiting", "cancelled"] = ""


class ReadLog(Struct, frozen=True, array_like=True, tag=19, gc=False):
    """The client asks one learner for the entries starting at this revision.

    With `waits`, the learner replies once there is such an entry. The response has the same `number`.
    """

    number: Slot
    first_revision: Revision
    waits: bool = False


class LogPage(Struct, frozen=True, array_like=True, tag=20, gc=False):
    """The learner sends a page of consecutive entries.

    `end_revision` is the first revision that the learner's node has not executed.
    """

    number: Slot
    entries: tuple[VisibleEntry, ...]
    end_revision: Revision
    # The slot after the last erasure that the node has executed, or 0.
    erased_end: Slot = 0
    headers: tuple[bytes, ...] = ()  # Always empty. It keeps the layout of the message.


class Call(Struct, frozen=True, array_like=True, tag=24, gc=False):
    """The client asks one incarnation of the leader to execute these actions, each once.

    The response is Results or CallDeclined.

    CloseSession gets no response: if it is lost, the session expires.
    """

    actions: tuple[OpenSession | Operations | CloseSession, ...]
    attempt: Slot
    incarnation: Slot


TOO_MANY_KEPT_RESULTS = b"there are too many results that were not settled, of its session or of others"


class ResultKind(IntEnum):
    """The outcome of operations."""

    DONE = 0
    OPENED = 1
    # The session has ended, so they were not executed now. An earlier attempt may have been executed.
    EXPIRED = 2
    # They can never be executed; the bodies have the reason.
    REJECTED = 3
    # They were not executed, and never will be under these numbers; the bodies have the reason.
    REFUSED = 4
    # They kept the session alive, without a write.
    # It expires no sooner than its full expiry time after they were first sent.
    ALIVE = 5


class Result(Struct, frozen=True, array_like=True, gc=False):
    """The result of consecutive operations.

    `number` is the number of the first operation, or the request's nonce for an OPENED session.
    """

    session: Slot
    number: Slot
    kind: ResultKind
    bodies: tuple[bytes, ...]


class Results(Struct, frozen=True, array_like=True, tag=25, gc=False):
    """The leader sends the results of operations to the client.

    The operations were executed in slots below `end_slot`.
    """

    results: tuple[Result, ...]
    end_slot: Slot = 0


class CallDeclined(Struct, frozen=True, array_like=True, tag=26, gc=False):
    """The node declines this attempt, which has no effect. `leader` is the node to ask instead, if it is known."""

    attempt: Slot
    reason: str
    leader: NodeName


class TransferLeadership(Struct, frozen=True, array_like=True, tag=44, gc=False):
    """The client asks one incarnation of the leader to transfer leadership. The reply is LeadershipTransferred."""

    transferee: NodeName
    attempt: Slot
    incarnation: Slot


class LeadershipTransferred(Struct, frozen=True, array_like=True, tag=45, gc=False):
    """The node reports the outcome of the transfer: DONE if the requested node leads.

    `leader` is the node that leads, if it is known.
    """

    attempt: Slot
    kind: OutcomeKind
    reason: str
    leader: NodeName


class AskReport(Struct, frozen=True, array_like=True, tag=21, gc=False):
    """A node or client asks the event loops for their state."""


class Report(Struct, frozen=True, array_like=True, tag=22, gc=False):
    """The event loop sends its state as a JSON object."""

    json: bytes


_Phases = Prepare | Promise | Accept | Accepted | Decided | Nack
_Election = Heartbeat | Echo | Probe | ProbeReply
_CatchUp = AskChosen | ChosenPage | AskVotes | VotesPage
_Proposals = FindLeader | LeaderInfo | Submission | Query | Outcome | Appended
_Delays = Delay | DelayMany | DelayStatus | CheckDelays | DelaysChecked
_Log = ReadLog | LogPage | ReadSlots | SlotsPage | ReadSelection | SelectedPage | TrimLog | LogStart
_Erasing = EraseEntries | EntriesErased | WipeStores | WipeProgress
_Polls = RenewPolls | PollsRenewed
_Lookups = LookUpId | IdPosition | WaitingId | ListStreams | StreamsPage
_Sessions = Call | Results | CallDeclined
_Reads = Read | Answer | ConfirmLeader | LeaderConfirmed | ReadIndex | ReadIndexReply
_Requests = _Proposals | _Delays | _Log | _Polls | _Lookups | DecreesMessage | BackupMessage | _Sessions | _Reads
_Transfers = TransferLeadership | LeadershipTransferred | LeadershipMessage
_Stores = StoreMessage | RollbackMessage | RepairMessage

WireMessage = (
    _Phases
    | _Election
    | _CatchUp
    | _Requests
    | _Transfers
    | _Erasing
    | SnapshotMessage
    | CheckMessage
    | AskReport
    | Report
    | _Stores
)

CLIENT_MESSAGES = frozenset(
    (
        FindLeader,
        Submit,
        SubmitAppend,
        SubmitMerged,
        Query,
        ReadLog,
        ReadSlots,
        ReadSelection,
        RenewPolls,
        Call,
        Read,
        TransferLeadership,
        AskReport,
        LookUpId,
        ListStreams,
        Delay,
        DelayMany,
        CheckDelays,
        EraseEntries,
        WipeStores,
        TrimLog,
        ListDecrees,
        ForgetDecrees,
    )
) | {ReadBackup, ReadDecrees, ReadVotes, ExecuteVotes, LoadLog}
"""The messages that clients may send. Nodes accept all others only from senders that own a store."""
