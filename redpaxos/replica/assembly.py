"""Build the role groups of an acceptor, a learner and a proposer."""

from collections.abc import Mapping

from msgspec.structs import replace

from redpaxos.machines.class_port import ClassMachine
from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.consensus.catch_up import CatchingUpLearner
from redpaxos.paxos.consensus.decision_broadcaster import DecisionBroadcaster
from redpaxos.paxos.consensus.decree_proposer import DecreeProposer
from redpaxos.paxos.consensus.first_ballots import FirstBallots
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.consensus.standalone_acceptor import StandaloneAcceptor
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.election.candidate import Candidate
from redpaxos.paxos.election.leader_timeout import Follower
from redpaxos.paxos.election.leadership_transfer import LeadershipTransfer
from redpaxos.paxos.election.responder import ElectionResponder
from redpaxos.paxos.election.transferee import Transferee
from redpaxos.paxos.machines.port import Machine, checked
from redpaxos.paxos.membership.changes import BootstrapWatch, DecisionWatch
from redpaxos.paxos.membership.gate import GuardedRoleGroup, VotingGate
from redpaxos.paxos.membership.state_transfer import StateSource, StateTransfer
from redpaxos.paxos.role_group import Role, RoleGroup
from redpaxos.protocol.errors import ConfigurationError, MissingMachineError, PaxosError, RestoreFailedError
from redpaxos.protocol.groups import FOUNDING, decides_members, is_decree
from redpaxos.protocol.published.announcements import JsonAnnouncer
from redpaxos.protocol.store.damage import DamagedValueError
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.replica.execution.compaction import Compaction
from redpaxos.replica.execution.completeness import Completeness
from redpaxos.replica.execution.consistency_check import ConsistencyCheck
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.execution.purge import Purge
from redpaxos.replica.execution.reclaiming import Reclaiming
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshot_transfer import LeaderSnapshotTransfer, SnapshotSource, SnapshotTransfer
from redpaxos.replica.execution.state_check import StateCheck
from redpaxos.replica.execution.truncation import Truncation
from redpaxos.replica.execution.upgrade import ClusterUpgrade
from redpaxos.replica.requests.backups import BackupHandler, DecreeSource, VoteSource
from redpaxos.replica.requests.classes import ClassHandler
from redpaxos.replica.requests.commands import CommandHandler
from redpaxos.replica.requests.decree_fast_path import DecreeFastPath
from redpaxos.replica.requests.decrees import DecreeBudget, DecreeHandler, DecreeLister
from redpaxos.replica.requests.delays import DelayHandler
from redpaxos.replica.requests.erasing import EraseHandler
from redpaxos.replica.requests.id_lookups import IdLookupHandler
from redpaxos.replica.requests.json_reads import JsonReadHandler
from redpaxos.replica.requests.key_expiry import KeyExpiry
from redpaxos.replica.requests.log_pages import LogPageHandler
from redpaxos.replica.requests.operations import OperationHandler
from redpaxos.replica.requests.queries import Demand, QueryHandler
from redpaxos.replica.requests.restore_gate import RestoreGate
from redpaxos.replica.requests.retention import Retention
from redpaxos.replica.requests.stream_listing import StreamLister
from redpaxos.replica.scrub.chosen_mark import ChosenMark
from redpaxos.replica.scrub.damaged_leader import DamagedLeader
from redpaxos.replica.scrub.damaged_replay import DamagedReplay
from redpaxos.replica.scrub.snapshot_check import SnapshotCheck

# The roles that may drop a message when they read a damaged row (role_group.py). Each reads the store before it
# promises or proposes anything for that message.
_READERS = (
    Acceptor,
    StateSource,
    StateTransfer,
    CatchingUpLearner,
    LogPageHandler,
    IdLookupHandler,
    StreamLister,
    JsonReadHandler,
    BackupHandler,
    DecreeSource,
    VoteSource,
    DecreeLister,
    DecreeHandler,
    DelayHandler,
    Retention,
    Purge,
)


def assemble_acceptor(
    context: NodeContext,
    group: str,
    store_reader: StoreReader,
    admission: VotingGate | None = None,
    *,
    has_replica: bool = True,
) -> RoleGroup:
    """Return an acceptor's roles. If `admission` is given, they send nothing until the store is admitted."""
    disk = None if context.is_in_memory else context.disk
    acceptor = Acceptor(group, store_reader, context.node, disk=disk, room=None if is_decree(group) else context.room)
    roles: list[Role] = [acceptor]
    if not is_decree(group):
        roles += [
            ElectionResponder(context, acceptor),
            StateSource(context, store_reader),
            DecreeLister(context, store_reader),
            DecreeSource(context, store_reader),
            VoteSource(context, store_reader),
            ChosenMark(context, acceptor.votes.chosen_through),
        ]
        if not has_replica:
            roles.append(StandaloneAcceptor(context, acceptor))
    if admission is None:
        return RoleGroup(context.node, roles, _READERS)
    # All groups share the store, so only the log's role group handles the messages of its admission and refresh.
    if not is_decree(group):
        roles.append(admission)
        if admission.refresh is not None:
            roles.append(admission.refresh)
    return GuardedRoleGroup(context.node, group, tuple(roles), admission, _READERS)


def assemble_learner(
    context: NodeContext, group: str, store_reader: StoreReader, *, former: Replica | None = None
) -> RoleGroup:
    """Return a learner, its replica, and the roles that serve the replica's state.

    `former` is the log's replica of this node's previous incarnation. It is reused if the store still matches it.
    """
    learning, replica, barrier = _learner_roles(context, group, store_reader, former)
    if is_decree(group):
        return RoleGroup(context.node, learning, _READERS)
    classes = ClassHandler(context, replica.executor)
    return RoleGroup(
        context.node,
        [
            *learning,
            Follower(context),
            *_state_roles(context, store_reader, replica, barrier, classes),
            *_if_needed(classes),
            ConsistencyCheck(context, replica),
        ],
        _READERS,
    )


def assemble_proposer(
    context: NodeContext,
    group: str,
    store_reader: StoreReader,
    first_ballots: FirstBallots | None = None,
    budget: DecreeBudget | None = None,
    *,
    former: Replica | None = None,
) -> RoleGroup:
    """Return a proposer, its learner and replica, and the request handlers. See assemble_learner() for `former`.

    `first_ballots` and `budget` (the bytes left for requests) apply only to decrees, and are shared by all of them.
    """
    if is_decree(group):
        return _assemble_decree_proposer(
            context,
            group,
            store_reader,
            first_ballots or FirstBallots(context),
            budget or DecreeBudget(context.settings),
        )
    learning, replica, barrier = _learner_roles(context, group, store_reader, former)
    # The restored replica may have executed an upgrade, which the proposer has to know.
    context.releases.executed = replica.executor.release
    if replica.is_without_state:
        # A leader has to know the sessions, and a node with priority 0 never leads.
        context = replace(context, priority=0)
    proposer = LogProposer(group, context, store_reader, replica.executor.sessions.clock)
    barrier.values_in_flight = proposer.values_in_flight
    proposer.lost_proposals.voters = next(role for role in learning if isinstance(role, CatchingUpLearner)).voters
    broadcaster = DecisionBroadcaster(group, context)
    election = Candidate(context, replica.next_slot, barrier.complete)
    command_handler = CommandHandler(
        group, context, store_reader, replica.appender, barrier, is_without_state=replica.is_without_state
    )
    classes = ClassHandler(context, replica.executor, may_transfer=len(context.quorum.members) > 1)
    operation_handler = OperationHandler(context, proposer, replica.executor, classes.queues)
    serving = _state_roles(context, store_reader, replica, barrier, classes, proposer=proposer)
    # A node without state gets no transferee role. At priority 0 that role would report to the leader that this node
    # never leads, which is true only until the state arrives.
    has_missed = command_handler.anonymous.bookmarks.has_missed
    transferees = [] if replica.is_without_state else [Transferee(context, replica.next_slot, classes, has_missed)]
    delays = [] if replica.is_without_state else [DelayHandler(context, replica, proposer, command_handler)]
    others: list[Role] = [
        *transferees,
        LeadershipTransfer(context, proposer, command_handler.anonymous, classes),
        DamagedLeader(context, store_reader),
        ConsistencyCheck(context, replica),
    ]
    # After each batch of messages, the roles' flush() methods run in this order. The operation handler gives work to
    # the proposer, and the query handler reads what the proposer has proposed. The delay handler's step for an erasure
    # has to precede that erasure.
    return RoleGroup(
        context.node,
        [
            *learning,
            operation_handler,
            *_if_needed(classes),
            broadcaster,
            proposer,
            proposer.thrifty_quorum,
            proposer.majority_clock,
            election,
            JsonAnnouncer(group, barrier.visible),
            command_handler,
            *delays,
            *serving,
            *others,
        ],
        _READERS,
    )


def _assemble_decree_proposer(
    context: NodeContext, group: str, store_reader: StoreReader, first_ballots: FirstBallots, budget: DecreeBudget
) -> RoleGroup:
    """Return the fast path if the decree is new and this node may use its first ballot. Otherwise return all roles.

    The fast path is a single object that replaces the roles while the decree is uncontended.
    """

    def make_all(*, replays_first_ballot: bool) -> RoleGroup:
        """Return all roles of the decree. The fast path calls this when it gets a message that it cannot handle."""
        learning, _, barrier = _learner_roles(context, group, store_reader)
        proposer = DecreeProposer(group, context, store_reader, first_ballots=first_ballots)
        if replays_first_ballot:
            # The fast path replays its messages to these roles, so the proposer uses the first ballot again, regardless
            # of the stored round.
            proposer.round_used = 0
        contending: list[Role] = [
            DecisionBroadcaster(group, context),
            proposer,
            # The decision of the cluster's id is not announced on the JSON channel.
            *([] if group == FOUNDING else [JsonAnnouncer(group, barrier.visible)]),
            DecreeHandler(group, context, store_reader, budget),
        ]
        return RoleGroup(context.node, [*learning, *contending], _READERS)

    ballot = first_ballots.of(group)
    # A decree on the membership or the cluster id needs a role that watches for its decision (_learner_roles).
    if ballot is None or decides_members(group) or _is_begun(group, store_reader):
        return make_all(replays_first_ballot=False)
    return DecreeFastPath(group, context, ballot, budget, make_all)


def _is_begun(decree: str, store_reader: StoreReader) -> bool:
    """Return whether this node has used a ballot for the decree, or has learned its value."""
    return store_reader.round_used(decree) > 0 or store_reader.learned_end(decree)[0] > 0


def _if_needed(classes: ClassHandler) -> list[Role]:
    """Return the class handler if the node has a replicated class.

    Otherwise the handler is omitted, because every event loop iteration would flush it needlessly.
    """
    return [classes] if classes.queues else []


def _state_roles(
    context: NodeContext,
    store_reader: StoreReader,
    replica: Replica,
    barrier: ErasureBarrier,
    classes: ClassHandler,
    *,
    proposer: LogProposer | None = None,
) -> list[Role]:
    """Return the roles that serve the replica's state.

    A replica without state only fetches a snapshot, tracks what it lacks, and drops trimmed values. `proposer` is None
    on a node that only learns. Such a node never leads, so it neither trims the log nor expires keys.
    """
    gate = RestoreGate(context, store_reader, replica)
    if replica.is_without_state:
        make_transfer = LeaderSnapshotTransfer if context.abandoned_end else SnapshotTransfer
        transfer = make_transfer(context, store_reader, replica)
        return [gate, transfer, transfer.link, Completeness(store_reader), Purge(context, store_reader, replica)]
    query_handler = QueryHandler(context, replica.executor, replica.next_slot, proposer, classes.queues)
    leading: list[Role] = []
    if proposer:
        leading = [
            Retention(context, store_reader, replica, proposer),
            KeyExpiry(replica.executor, proposer),
            Compaction(replica.executor, context.time),
            JsonReadHandler(context, store_reader, barrier, replica),
            EraseHandler(context, replica),
        ]
    return [
        gate,
        query_handler.watch_trigger,
        query_handler,
        Demand(context),
        IdLookupHandler(store_reader, replica.executor.key_value, replica),
        StreamLister(store_reader, context.settings.page_bytes),
        SnapshotSource(store_reader, replica, context.time),
        StateCheck(context, replica),
        SnapshotCheck(store_reader, replica),
        Truncation(context, store_reader, replica),
        Completeness(store_reader),
        ClusterUpgrade(context, lambda: replica.next_slot, store_reader),
        Purge(context, store_reader, replica),
        BackupHandler(context, store_reader, replica, proposer, barrier),
        DecreeSource(context, store_reader),
        *leading,
    ]


def _learner_roles(
    context: NodeContext, group: str, store_reader: StoreReader, former: Replica | None = None
) -> tuple[list[Role], Replica, ErasureBarrier]:
    """Return the roles that learn and execute a group's chosen values, the group's replica, and its barrier.

    The replica `former` is reused if it matches the store.
    """
    roles: list[Role] = []
    if context.missing_machines and not is_decree(group):
        replica = _replica_without_state(context, group, store_reader, MissingMachineError(context.missing_machines))
    elif former is not None and former.resume_with(store_reader):
        replica = former
    else:
        try:
            replica = restored_replica(context, group, store_reader)
        except DamagedValueError as error:
            # The log cannot be replayed, so the replica has no state until the row is repaired or a snapshot arrives.
            replica = _replica_without_state(context, group, store_reader, error)
            roles.append(DamagedReplay(error.damage))
    barrier = ErasureBarrier(replica, context.time)
    roles += [
        CatchingUpLearner(group, context, store_reader, skips_truncated=replica.is_without_state),
        replica,
        LogPageHandler(group, store_reader, context.settings, barrier),
    ]
    # A decree cannot be erased, so its barrier gets no messages and stays open.
    if not is_decree(group):
        roles += [barrier, Reclaiming(context, replica)]
    # These roles act on the decision: the node adopts the cluster id, or restarts with the new members.
    if group == FOUNDING:
        roles.append(BootstrapWatch(context))
    elif decides_members(group):
        roles.append(DecisionWatch())
    return roles, replica, barrier


def _replica_without_state(context: NodeContext, group: str, store_reader: StoreReader, cause: Exception) -> Replica:
    """Return a replica that stores the chosen values, but does not execute them."""
    replica = Replica(group, store_reader, settings=context.settings)
    replica.is_without_state = True
    replica.problem = str(cause)
    return replica


def restored_replica(context: NodeContext, group: str, store_reader: StoreReader) -> Replica:
    """Return a replica restored from the store. Raises ConfigurationError if a required class cannot be loaded."""
    try:
        return _replica(context, group, store_reader)
    except RestoreFailedError as error:
        # The snapshot could not be loaded, so the second replica executes the whole log instead.
        return _replica(context, group, store_reader, restore_error=str(error))


def _replica(context: NodeContext, group: str, store_reader: StoreReader, restore_error: str = "") -> Replica:
    machines = {} if is_decree(group) else {name: checked(name, make()) for name, make in context.machines}
    try:
        replica = Replica(group, store_reader, machines, context.settings, restore_error)
    except PaxosError:
        # A missing machine makes the snapshot fail or the replay differ, and is then the cause to report.
        _require_needed_code(machines)
        raise
    # A replica without state has no machines. It is checked when the node restarts with another replica's snapshot.
    _require_needed_code(replica.executor.machines)
    return replica


def _require_needed_code(machines: Mapping[str, Machine]) -> None:
    """Raise ConfigurationError if this node lacks the code of a machine.

    A replicated class whose state is stored needs no code.
    """
    for machine in machines.values():
        if isinstance(machine, ClassMachine) and machine.why_missing and machine.needs_code:
            raise ConfigurationError(machine.why_missing)
