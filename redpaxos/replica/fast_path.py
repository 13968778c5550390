"""The leader's fast path, for one operation or command while nothing else is in flight.

It proposes the operation, counts its votes and passes it to the replica, bypassing the role group. The roles are
unaware of that proposal in the meantime. Before they receive any message, leave() hands them the proposal and its
votes, and they continue as if they had handled it themselves. So the fast path never has to deal with retries, possibly
stale acceptors, reads or elections.

A slot that is chosen on the fast path leaves the roles in the state that they would have reached themselves.
tests/verification/properties/test_fast_path.py checks this.

Roles that only observe the log receive the last slot later. Until then, `RoleGroup.missed` keeps it (role_group.py).
"""

from redpaxos.paxos.consensus.catch_up import CatchingUpLearner
from redpaxos.paxos.consensus.decision_broadcaster import DecisionBroadcaster
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.consensus.thrifty_quorum import ThriftyQuorum
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.effects import Effects, Send
from redpaxos.protocol.messages.local import Chosen, Executed, JsonCommands, Message
from redpaxos.protocol.messages.wire import Accept, Accepted, Call, ResultKind, Results, Submission
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import SLOW_VALUE_BYTES
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.commands import CommandHandler
from redpaxos.replica.requests.operations import OperationHandler
from redpaxos.replica.requests.restore_gate import RestoreGate
from redpaxos.replica.requests.watches import WatchTrigger

Request = Call | Submission | JsonCommands
"""The requests that the fast path may propose."""


class LeaderFastPath:
    """The fast path for the log's role group. The event loop uses it only between cycles."""

    def __init__(self, context: NodeContext, roles: RoleGroup) -> None:
        self._node = context.node
        self._quorum = context.quorum
        self._time = context.time
        self._releases = context.releases
        self._cluster_id = context.cluster_id
        self._roles = roles
        self._operations = roles.role(OperationHandler)
        self._commands = roles.role(CommandHandler)
        self._restore_gate = roles.role(RestoreGate)
        # A replica without state has no watches.
        self._watchers = next((role.watchers for role in roles.roles if isinstance(role, WatchTrigger)), None)
        self._proposer = roles.role(LogProposer)
        self._thrifty_quorum = roles.role(ThriftyQuorum)
        self._learner = roles.role(CatchingUpLearner)
        self._replica = roles.role(Replica)
        self._broadcaster = roles.role(DecisionBroadcaster)
        # The last call that the fast path accepted. This field and the next two start with placeholders.
        self._call: Request = Call((), 0, 0)
        # The proposal of that call.
        self._accept = Accept(ZERO, 0, b"", 0)
        # The last slot that the fast path has chosen.
        self._chosen = Chosen(0, ZERO, b"")
        # The vote that this proposal is waiting for; None once the slot is chosen or handed to the roles.
        self._awaited: Accepted | None = None
        # The members that have cast this vote, in order.
        self._voters: list[str] = []
        # The last vote of each member that the roles have not seen. Any vote shows the candidate that it still leads.
        self._unseen_votes: dict[str, Accepted] = {}

    def fits(self, source: str, message: Message) -> bool:
        """Return whether the fast path can handle this message: a simple call, a vote for it, or a late vote.

        A simple call is one new operation of an open session, or one new command.
        """
        if type(message) is Accepted:
            if source not in self._quorum.members:
                return False
            if message == self._awaited:
                return True
            # A late vote is one at the fast path's ballot for a slot that is learned already.
            return message.ballot == self._accept.ballot and message.last_slot < self._learner.next_slot
        # The fast path has only one proposal in flight.
        if not isinstance(message, Request) or self._awaited is not None:
            return False
        if self._restore_gate.is_active:
            return False
        if self._cluster_id.is_awaited or self._releases.executed < self._releases.cluster:
            # The proposer holds a batch back for the cluster's id, or adds an `Upgrade` to it.
            return False
        if not (self._proposer.would_propose_alone() and self._learner.is_up_to_date()):
            return False
        if isinstance(message, Call):
            fits_fast_path = self._operations.fits_fast_path(source, message)
        elif self._proposer.majority_clock.awaits_readings():
            return False
        else:
            # A cycle would also expire the sessions whose leases have run out.
            has_lease_work = self._operations.leases.has_work(self._time.milliseconds)
            fits_fast_path = not has_lease_work and self._commands.fits_fast_path(message) and self._is_quick(message)
        # The last condition has a side effect: it lets the observing roles skip slots from now on, if all of them can.
        return fits_fast_path and self._roles.begin_steady_state()

    def _is_quick(self, request: Submission | JsonCommands) -> bool:
        """Return whether the replica would execute the request's slot immediately, which count() relies on.

        The size of the request does not show that, because a list of small values is larger in a slot than in JSON.
        """
        return len(encode_batch(self._proposer.phase.ballot, request.commands, END_SLOT, END_SLOT)) <= SLOW_VALUE_BYTES

    def propose(self, call: Request) -> Effects:
        """Propose a call for which fits() is true. The effects contain only messages and timers."""
        proposer = self._proposer
        ballot = proposer.phase.ballot
        slot = proposer.next_slot
        # A batch carries the log's clock, the total time for which nodes have led. Replicas use it to expire sessions
        # and keys.
        if isinstance(call, Call):
            value = encode_batch(ballot, call.actions, proposer.advance_clock())
        else:
            time = proposer.majority_clock.time_for_next_batch()
            value = encode_batch(ballot, call.commands, proposer.advance_clock(), time)
        proposer.progressed_at = self._time.milliseconds
        self._call = call
        # Nothing else is in flight, so the last field tells the acceptors that every slot below this one is chosen.
        self._accept = Accept(ballot, slot, value, slot)
        self._awaited = Accepted(ballot, slot, slot)
        self._voters = []
        return self._thrifty_quorum.propose(self._accept)

    def count(self, acceptor: str, vote: Accepted) -> Effects | None:
        """Count a vote. On reaching a quorum, execute the slot and return the replica's effects for settle()."""
        self._unseen_votes[acceptor] = vote
        # Ignore a late or duplicate vote.
        if vote != self._awaited or acceptor in self._voters:
            return None
        self._voters.append(acceptor)
        if not self._quorum.accepted(self._voters):
            return None
        self._awaited = None
        self._chosen = Chosen(vote.last_slot, vote.ballot, self._accept.value)
        return self._replica.handle(self._node, self._chosen)

    def answer(self, executed: Effects) -> Send | None:
        """Return the response for the client, or None if the roles must handle the replica's effects.

        The roles are needed if a timer, snapshot, watch or lease needs work. They are also needed unless the slot has
        exactly one result, and that result is DONE.
        """
        if executed.timers or executed.save or self._operations.leases.has_work(self._time.milliseconds):
            return None
        # For a slot with one operation, the replica's first local message is its report with the results.
        report = executed.send_local[0]
        if type(report) is not Executed or len(report.results) != 1:
            return None
        if self._watchers is not None and self._watchers.size_bytes and self._watchers.find_affected():
            return None
        client, result = report.results[0]
        return Send(client, Results((result,), report.slot + 1)) if result.kind is ResultKind.DONE else None

    def settle(self, executed: Effects, *, is_answered: bool) -> Effects:
        """Advance the roles past the chosen slot, and return their effects merged with `executed`.

        If answer() returned None, the roles receive the replica's result, and the event loop must call their flush().
        """
        chosen = self._chosen
        self._learner.settle(chosen.slot)
        self._proposer.settle(chosen.slot, self._replica.executor.sessions.clock)
        self._broadcaster.note_chosen(chosen)
        self._roles.missed[Chosen] = chosen
        timers = self._thrifty_quorum.note_quorum(self._voters)
        if not is_answered:
            return Effects(timers=timers) + self._roles.with_local_messages(executed)
        self._roles.missed[Executed] = executed.send_local[0]
        decisions = self._broadcaster.flush()
        return Effects(executed.persist, decisions.send, timers + decisions.timers)

    def leave(self) -> None:
        """Hand the proposal in flight and all votes to the roles, so that they can handle the next message.

        These votes complete no new quorum, so the roles' effects are dropped.
        """
        awaited = self._awaited
        if awaited is not None:
            self._awaited = None
            # The handler will not propose a duplicate of the call, the proposer will retry the proposal, and the
            # learner gets the value for which it is about to count votes.
            if type(self._call) is Call:
                self._operations.record_proposed(self._call)
            self._learner.handle(self._node, self._proposer.put_in_flight(self._accept.value))
            for voter in self._voters:
                self._roles.handle(voter, awaited)
        while self._unseen_votes:
            self._roles.handle(*self._unseen_votes.popitem())
