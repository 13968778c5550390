"""A role's local messages are handled before the role group accepts the next message."""

import pytest

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.consensus.catch_up import CatchingUpLearner
from redpaxos.paxos.consensus.decision_broadcaster import DecisionBroadcaster
from redpaxos.paxos.consensus.decree_proposer import DecreeProposer
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.consensus.majority_clock import MajorityClock
from redpaxos.paxos.consensus.thrifty_quorum import ThriftyQuorum
from redpaxos.paxos.election.candidate import Candidate
from redpaxos.paxos.election.leader_timeout import Follower
from redpaxos.paxos.election.leadership_transfer import LeadershipTransfer
from redpaxos.paxos.election.responder import ElectionResponder
from redpaxos.paxos.election.transferee import Transferee
from redpaxos.paxos.membership.state_transfer import StateSource
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.effects import NOTHING, Effects, sending_local
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.hooks import Flushing, Observing, Working
from redpaxos.protocol.messages.local import Begin, Deposed, FindDecision, Following, Message, Undecided
from redpaxos.protocol.published.announcements import JsonAnnouncer
from redpaxos.protocol.store.records import RoundUsed
from redpaxos.replica.assembly import assemble_acceptor, assemble_learner, assemble_proposer
from redpaxos.replica.execution.compaction import Compaction
from redpaxos.replica.execution.completeness import Completeness
from redpaxos.replica.execution.consistency_check import ConsistencyCheck
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.execution.purge import Purge
from redpaxos.replica.execution.reclaiming import Reclaiming
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshot_transfer import SnapshotSource
from redpaxos.replica.execution.state_check import StateCheck
from redpaxos.replica.execution.truncation import Truncation
from redpaxos.replica.execution.upgrade import ClusterUpgrade
from redpaxos.replica.requests.backups import BackupHandler, DecreeSource, VoteSource
from redpaxos.replica.requests.commands import CommandHandler
from redpaxos.replica.requests.decrees import DecreeHandler, DecreeLister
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
from redpaxos.replica.requests.watches import WatchTrigger
from redpaxos.replica.scrub.chosen_mark import ChosenMark
from redpaxos.replica.scrub.damaged_leader import DamagedLeader
from redpaxos.replica.scrub.snapshot_check import SnapshotCheck
from tests.helpers.node_context import FIRST, context, empty_store

DECREE = decree_group("colour")


class RecordingRole(Flushing):
    """Records the messages that it handles, and returns the given effects."""

    handles: tuple[type, ...] = (Begin, FindDecision, Undecided, Deposed)

    def __init__(self, answers: dict[type, Effects], flushed: Effects = NOTHING) -> None:
        self.handled: list[tuple[str, Message]] = []
        self._answers = answers
        self._flushed = flushed

    def handle(self, source: str, message: Message) -> Effects:
        self.handled.append((source, message))
        return self._answers.get(type(message), NOTHING)

    def flush(self) -> Effects:
        return self._flushed


def test_local_messages_reach_all_roles_that_handle_them_in_order() -> None:
    first = RecordingRole(
        {Begin: sending_local(FindDecision(), Following("x")), FindDecision: sending_local(Undecided())}
    )
    second = RecordingRole({Begin: sending_local(Deposed(FIRST))})
    effects = RoleGroup("n1", [first, second]).handle("n9", Begin())
    handled = [("n9", Begin()), ("n1", FindDecision()), ("n1", Deposed(FIRST)), ("n1", Undecided())]
    assert first.handled == second.handled == handled
    assert effects.send_local == (FindDecision(), Following("x"), Deposed(FIRST), Undecided())


def test_local_messages_of_a_flush_are_handled_as_well() -> None:
    kept = [Effects(persist=(RoundUsed(LOG, number),)) for number in (1, 2)]
    first = RecordingRole({Undecided: kept[1]}, flushed=sending_local(FindDecision()))
    second = RecordingRole({FindDecision: kept[0] + sending_local(Undecided())})
    effects = RoleGroup("n1", [first, second]).flush()
    assert first.handled == second.handled == [("n1", FindDecision()), ("n1", Undecided())]
    assert effects == Effects(persist=(RoundUsed(LOG, 1), RoundUsed(LOG, 2)), send_local=(FindDecision(), Undecided()))


def test_a_role_is_found_by_its_class() -> None:
    worker = WorkingRole()
    assert RoleGroup("n1", [RecordingRole({}), worker]).role(WorkingRole) is worker


def test_a_message_that_no_role_handles_has_no_effect() -> None:
    role_group = RoleGroup("n1", [RecordingRole({})])
    assert role_group.handle("n9", Following("x")) == NOTHING
    assert role_group.handle("n9", Following("x")) == NOTHING


def test_a_flush_returns_what_every_role_held_back() -> None:
    roles = [RecordingRole({}, Effects(persist=(RoundUsed(LOG, number),))) for number in (1, 2)]
    assert RoleGroup("n1", roles).flush() == Effects(persist=(RoundUsed(LOG, 1), RoundUsed(LOG, 2)))


def test_local_messages_of_a_flush_are_handled_before_the_next_role_is_flushed() -> None:
    first, last = RecordingRole({}, sending_local(FindDecision())), RecordingRole({})
    last.flush = lambda: Effects(persist=tuple(RoundUsed(LOG, 1) for _ in last.handled))  # type: ignore[method-assign]
    assert RoleGroup("n1", [first, last]).flush() == sending_local(FindDecision()) + Effects(
        persist=(RoundUsed(LOG, 1),)
    )


class WorkingRole(RecordingRole, Working):
    """Returns these effects from work(), one after the other."""

    def __init__(self, *parts: Effects) -> None:
        super().__init__({})
        self._parts = list(parts)

    def work(self) -> Effects:
        return self._parts.pop(0) if self._parts else NOTHING


def test_work_is_done_in_parts_and_its_local_messages_are_handled() -> None:
    worker, other = (
        WorkingRole(sending_local(FindDecision()), sending_local(Undecided())),
        RecordingRole({FindDecision: Effects(persist=(RoundUsed(LOG, 1),))}),
    )
    role_group = RoleGroup("n1", [worker, other])
    assert role_group.work() == sending_local(FindDecision()) + Effects(persist=(RoundUsed(LOG, 1),))
    assert other.handled == [("n1", FindDecision())]
    assert role_group.work() == sending_local(Undecided())
    assert role_group.work() == NOTHING


def kinds(role_group: RoleGroup) -> list[type]:
    """Return the types of the roles."""
    return [type(role) for role in role_group.roles]


def test_only_the_log_has_roles_for_elections() -> None:
    learning = [CatchingUpLearner, Replica, LogPageHandler]
    assert kinds(assemble_acceptor(context(), LOG, empty_store())) == [
        Acceptor,
        ElectionResponder,
        StateSource,
        DecreeLister,
        DecreeSource,
        VoteSource,
        ChosenMark,
    ]
    assert kinds(assemble_acceptor(context(), DECREE, empty_store())) == [Acceptor]
    assert kinds(assemble_learner(context(), LOG, empty_store())) == [
        *learning,
        ErasureBarrier,
        Reclaiming,
        Follower,
        RestoreGate,
        WatchTrigger,
        QueryHandler,
        Demand,
        IdLookupHandler,
        StreamLister,
        SnapshotSource,
        StateCheck,
        SnapshotCheck,
        Truncation,
        Completeness,
        ClusterUpgrade,
        Purge,
        BackupHandler,
        DecreeSource,
        ConsistencyCheck,
    ]
    assert kinds(assemble_learner(context(), DECREE, empty_store())) == learning
    leading = [
        ErasureBarrier,
        Reclaiming,
        OperationHandler,
        DecisionBroadcaster,
        LogProposer,
        ThriftyQuorum,
        MajorityClock,
        Candidate,
        JsonAnnouncer,
        CommandHandler,
        DelayHandler,
        RestoreGate,
        WatchTrigger,
        QueryHandler,
        Demand,
        IdLookupHandler,
        StreamLister,
        SnapshotSource,
        StateCheck,
        SnapshotCheck,
        Truncation,
        Completeness,
        ClusterUpgrade,
        Purge,
        BackupHandler,
        DecreeSource,
        Retention,
        KeyExpiry,
        Compaction,
        JsonReadHandler,
        EraseHandler,
        Transferee,
        LeadershipTransfer,
        DamagedLeader,
        ConsistencyCheck,
    ]
    assert kinds(assemble_proposer(context(), LOG, empty_store())) == [*learning, *leading]
    assert kinds(assemble_proposer(context(), DECREE, empty_store())) == [
        *learning,
        DecisionBroadcaster,
        DecreeProposer,
        JsonAnnouncer,
        DecreeHandler,
    ]


def test_a_group_without_a_worker_has_no_work() -> None:
    assert RoleGroup("n1", []).work() == NOTHING


@pytest.mark.parametrize("assemble", [assemble_acceptor, assemble_learner, assemble_proposer])
@pytest.mark.parametrize("group", [LOG, DECREE])
def test_every_role_with_a_hook_inherits_from_the_class_of_that_hook(assemble, group) -> None:
    for role in assemble(context(), group, empty_store()).roles:
        for name, kind in (("flush", Flushing), ("work", Working), ("observes", Observing)):
            assert hasattr(role, name) == isinstance(role, kind), (role, name)
