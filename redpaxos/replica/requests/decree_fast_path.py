"""The fast path for an uncontested decree, from its proposal to its decision.

Almost every decree is proposed once, at its first ballot (paxos/consensus/first_ballots.py), and needs none of a
decree's seven roles. The fast path returns the same effects as the roles would. If any other message arrives, the fast
path creates the roles and replays the earlier messages to them. The effects of that replay are discarded, because they
have already been applied.
tests/verification/properties/test_decree_fast_path.py compares both paths.

A decree has only slot 0, and its entry has revision 1. The budget limits the total size of this node's pending decree
requests.
"""

from typing import Protocol

from redpaxos.paxos.consensus.decree_proposer import BACK_OFF, retry_seconds
from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.role_group import Role, RoleGroup
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.command_checks import rejection_reason
from redpaxos.protocol.effects import ACCEPTORS, LEARNERS, NOTHING, CancelTimer, Effects, Send, StartTimer, sending
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.messages.local import Expired, Message, Suspected
from redpaxos.protocol.messages.wire import Accept, Accepted, Decided, Outcome, OutcomeKind, Submit
from redpaxos.protocol.published.announcements import chosen
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.records import Learned, RoundUsed
from redpaxos.protocol.values import VisibleEntry, value_digest
from redpaxos.replica.requests.decrees import REQUEST_TIMEOUT, DecreeBudget, request_bytes


class RoleGroupMaker(Protocol):
    """Creates all roles of a decree.

    With `replays_first_ballot`, the roles may reuse the first ballot regardless of what is on disk.
    """

    def __call__(self, *, replays_first_ballot: bool) -> RoleGroup: ...


class DecreeFastPath(RoleGroup):
    """Stands in for a new decree's roles, on the proposer that owns the decree's first ballot."""

    def __init__(
        self, group: str, context: NodeContext, ballot: Ballot, budget: DecreeBudget, make_role_group: RoleGroupMaker
    ) -> None:
        super().__init__(context.node, ())
        self._group = group
        self._context = context
        self._ballot = ballot
        self._budget = budget
        self._make_role_group = make_role_group
        # All roles, created when a message arrives that the fast path does not handle.
        self._role_group: RoleGroup | None = None
        # The client and its proposal.
        self._client = ""
        self._submit: Submit | None = None
        # The value sent to the acceptors at the end of the cycle in which the proposal arrived.
        self._value = b""
        # The digest of that value, which identifies it in votes.
        self._digest = 0
        # The number of times that the value was resent.
        self._retry_count = 0
        # The vote of each acceptor.
        self._votes: dict[str, Accepted] = {}
        self._is_decided = False
        # Whether the decision was sent to the learners; it is on disk before the next message.
        self._is_over = False

    @property
    def roles(self) -> tuple[Role, ...]:
        """All roles, which are created on first access."""
        return self._all_roles().roles

    def handle(self, source: str, message: Message) -> Effects:
        """Handle the proposal and its votes, and pass any other message to the roles."""
        if self._role_group is None:
            if isinstance(message, Accepted) and self._is_for_ours(source, message):
                return self._accepted(source, message)
            if isinstance(message, Suspected) and not self._is_decided:
                # The member's store may have lost writes, so its vote no longer counts.
                self._votes.pop(message.member, None)
                return NOTHING
            if isinstance(message, Submit) and self._is_plain(message):
                return self._take(source, message)
            is_in_flight = self._value and not self._is_decided
            is_retry = isinstance(message, Expired) and message.timer == RETRY
            if is_retry and is_in_flight:
                return self._repeat()
        return self._all_roles().handle(source, message)

    def flush(self) -> Effects:
        """At the end of an event loop iteration, propose the value or send the decision to the learners."""
        if self._role_group is not None:
            return self._role_group.flush()
        if self._submit is not None and not self._value:
            return self._propose(self._submit)
        return self._end() if self._is_decided and not self._is_over else NOTHING

    def _is_plain(self, message: Submit) -> bool:
        """Return whether this is the decree's first request, and is valid and simple enough for the fast path."""
        if self._submit is not None or self._is_over:
            return False
        # The roles handle a request for another incarnation of this node, or one with several commands.
        if message.incarnation != self._context.incarnation or len(message.commands) != 1:
            return False
        (command,) = message.commands
        if request_bytes(command) > self._budget.left_bytes:
            return False
        return not rejection_reason(command, self._context.settings)

    def _take(self, source: str, message: Submit) -> Effects:
        """Keep the proposal until flush(), and durably mark the first ballot as used."""
        self._client = source
        self._submit = message
        self._budget.left_bytes -= request_bytes(message.commands[0])
        timeout = StartTimer(REQUEST_TIMEOUT, self._context.settings.request_timeout_seconds)
        # The first ballot has round 0, which a store also returns if no round was used. So round 1 is stored instead.
        return Effects(persist=(RoundUsed(self._group, self._ballot.round + 1),), timers=(timeout,))

    def _propose(self, message: Submit) -> Effects:
        self._value = encode_batch(self._ballot, message.commands)
        self._digest = value_digest(self._value)
        return self._send_accept()

    def _repeat(self) -> Effects:
        """Resend the proposal. This is common while thousands of decrees are in flight."""
        self._retry_count += 1
        return self._send_accept()

    def _send_accept(self) -> Effects:
        seconds = retry_seconds(self._context.settings, self._retry_count)
        return Effects(send=(self._accept(),), timers=(StartTimer(RETRY, seconds, jitter_seconds=seconds),))

    def _accept(self) -> Send:
        return Send(ACCEPTORS, Accept(self._ballot, slot=0, value=self._value, chosen_through=0))

    def _is_for_ours(self, source: str, message: Accepted) -> bool:
        """Return whether an acceptor voted for the value proposed here. The roles handle any other vote."""
        # The digest is 0 until the value is proposed.
        if self._digest == 0 or source not in self._context.quorum.members:
            return False
        is_ours = message.ballot == self._ballot and message.value_digest == self._digest
        return is_ours and (message.first_slot, message.last_slot) == (0, 0)

    def _accepted(self, source: str, message: Accepted) -> Effects:
        """Count an acceptor's vote, and decide once a quorum has voted."""
        # The vote is late: a quorum has decided already.
        if self._is_decided or self._submit is None:
            return NOTHING
        self._votes[source] = message
        if not self._context.quorum.accepted(self._votes):
            return NOTHING
        self._is_decided = True
        (command,) = self._submit.commands
        self._budget.left_bytes += request_bytes(command)
        entry = VisibleEntry(revision=1, slot=0, ballot=self._ballot, id=command.id, value=command.value)
        outcome = Outcome(
            command.id, OutcomeKind.DONE, (entry,), reason="", leader="", attempts=(self._submit.attempt,)
        )
        return Effects(
            persist=(Learned(self._group, 0, self._ballot, self._value, entry.revision, command_count=1, new_ids=()),),
            send=(Send(self._client, outcome),),
            # BACK_OFF never runs on this path, but the roles cancel it too, and the effects have to be the same.
            timers=(CancelTimer(RETRY), CancelTimer(BACK_OFF), CancelTimer(REQUEST_TIMEOUT)),
            announce=(chosen(self._group, entry),),
        )

    def _end(self) -> Effects:
        """Send the decision to the other learners. The store now has the decision, so drop it from memory."""
        decided = Decided(self._ballot, 0, self._value)
        self._is_over = True
        self._submit = None
        self._value = b""
        self._votes.clear()
        return sending(LEARNERS, decided)

    def _all_roles(self) -> RoleGroup:
        """Return all roles, in the state that this fast path has reached."""
        if self._role_group is None:
            self._role_group = self._make_role_group(replays_first_ballot=not self._is_over)
            if self._submit is not None:
                self._replay(self._role_group, self._submit)
        return self._role_group

    def _replay(self, role_group: RoleGroup, message: Submit) -> None:
        """Replay the proposal and the votes to the roles.

        Raise InvariantViolation if the roles propose a different value, because the ballot is already used.
        """
        # The roles reserve these bytes again, which must succeed even if other decrees have used the rest of the
        # budget.
        size = request_bytes(message.commands[0])
        self._budget.left_bytes += size
        role_group.handle(self._client, message)
        # If the value was already sent, the roles must end that cycle too, and must produce the same proposal.
        if self._value and role_group.flush().send != (self._accept(),):
            raise InvariantViolation(
                f"{self._group}: not all roles would have proposed what was proposed at {self._ballot.shown}"
            )
        # Replay the retries too, because each one lengthens the next delay.
        for _ in range(self._retry_count):
            role_group.handle(self._context.node, Expired(RETRY))
        for acceptor, vote in self._votes.items():
            role_group.handle(acceptor, vote)
        if self._is_decided:
            # The decision released the bytes twice: once on the fast path, and once in the roles.
            self._budget.left_bytes -= size
