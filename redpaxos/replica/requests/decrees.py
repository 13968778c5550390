"""Decides decrees: named, write-once values.

Every client that proposes a value gets the chosen value, which may be another client's. A decree is a group that uses
only slot 0. It has no leader, so any node may propose.

Listings come from the acceptors, because any quorum of acceptors has a vote for every decided decree. No single learner
is guaranteed to know every decree.

The decision is the group's only entry, with revision 1. *Forgetting* a decree removes that entry, and the decree is
never decided again. Pending requests fail after the request timeout.

Every node receives each request on the JSON channel. The leader of the log is *eager*, and proposes immediately. The
other nodes defer the proposal for a while, so that they do not compete. A query only asks for the decision.
"""

from typing import assert_never, cast, get_args

from msgspec import Struct

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.membership.changes import objection
from redpaxos.protocol.ballot import FORGOTTEN, ZERO
from redpaxos.protocol.command_checks import rejection_reason
from redpaxos.protocol.effects import NOTHING, CancelTimer, Effects, Send, StartTimer, sending, sending_local
from redpaxos.protocol.groups import decides_members, decree_group, decree_name
from redpaxos.protocol.messages.decrees import FORGOTTEN_REASON, NAME_COUNT, DecreesPage, ListDecrees, ListedDecree
from redpaxos.protocol.messages.local import (
    Executed,
    Expired,
    FindDecision,
    Forget,
    JsonRequest,
    Propose,
    Undecided,
    Withdraw,
    Withdrawn,
)
from redpaxos.protocol.messages.wire import (
    NO_QUORUM,
    OVERLOADED,
    Decided,
    Outcome,
    OutcomeKind,
    Query,
    Submission,
    Submit,
)
from redpaxos.protocol.published.announcements import as_replies, chosen, rejection, repetition, with_replies
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.protocol.slots.reading import entry_at
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Action, Command, VisibleEntry, value_digest
from redpaxos.replica.requests.size_limit import excess_of
from redpaxos.replica.requests.verdicts import decide

DecreeMessage = Expired | Submit | Query | JsonRequest | Executed | Undecided | Withdrawn | Forget

REQUEST_TIMEOUT = "patience"
DEFERRED = "held"
# The client name for requests from the JSON channel. Their attempt number is 0.
JSON_CHANNEL = ""
_MAX_TIMEOUTS = 6
_DEFERRED_COUNT = 8
"""Only one of the deferred proposals can be chosen, so it is enough to keep a few."""
_WAITING_BYTES = 1024 * 1024
"""The size limit for one decree's pending requests. The first request may exceed it."""
_REQUEST_BYTES = 200


class WaitingRequest(Struct, frozen=True):
    """A pending request from a client or the JSON channel: a proposal, or a query if it has no command."""

    client: str
    attempt: int
    id: str
    command: Command | None
    reply: str = ""


class DecreeBudget:
    """The remaining bytes available to one node's pending requests, across all decrees."""

    def __init__(self, settings: Settings) -> None:
        # At least what a single decree may use.
        self.left_bytes = max(settings.waiting_bytes, _WAITING_BYTES)


class DecreeHandler:
    """Handles the requests for one decree on one node."""

    handles = get_args(DecreeMessage)

    def __init__(
        self, group: str, context: NodeContext, store_reader: StoreReader, budget: DecreeBudget | None = None
    ) -> None:
        self.group = group
        self._store_reader = store_reader
        self._context = context
        self._settings = context.settings
        # Membership changes use the default limits, however low the limit for user values is.
        self._limits = Settings() if decides_members(group) else context.settings
        self._incarnation = context.incarnation
        self.requests: list[WaitingRequest] = []
        self._waiting_bytes = 0
        self._budget = budget or DecreeBudget(context.settings)
        # The queries served by the FindDecision in progress: those that arrived before it started.
        self._being_answered: list[WaitingRequest] = []
        # The decision, as soon as it is executed; the store has it only after the event loop's next write.
        self._decided: VisibleEntry | None = None
        self._is_forgotten = store_reader.truncated(group) > 0
        # Whether the request timeout timer is running.
        self._is_timer_running = False
        # How many times that timer has expired without a decision.
        self._timeout_count = 0
        # Published proposals that another node should propose. This node proposes them if the decision takes too long.
        # Each maps to whether this node replies even if another node gets the decree decided.
        self._deferred: dict[WaitingRequest, bool] = {}

    def handle(self, source: str, message: DecreeMessage) -> Effects:
        """Handle a request, or a message that determines a request's outcome."""
        match message:
            case Submit() | Query() if message.incarnation != self._incarnation:
                # The request is for another incarnation of this node, which may already have executed it.
                return NOTHING
            case Submit():
                return self._submit(source, message.attempt, message.commands)
            case Query():
                return self._query(WaitingRequest(source, message.attempt, message.id, command=None))
            case JsonRequest():
                return self._json_request(message)
            case Executed():
                # A decree's only slot has one entry, which is the decision.
                return self._answer_all(cast("VisibleEntry", message.entries[0]))
            case Forget():
                self._is_forgotten = True
                self._decided = None
                self._being_answered = []
                return self._end(self.requests, OutcomeKind.REJECTED, FORGOTTEN_REASON)
            case Undecided():
                return self._undecided()
            case Withdrawn():
                return self._give_up(message.commands)
            case Expired():
                return self._expired(message)
            case _:
                assert_never(message)

    def _submit(self, source: str, attempt: int, commands: tuple[Command, ...]) -> Effects:
        effects = NOTHING
        for command in commands:
            effects += self._propose(WaitingRequest(source, attempt, command.id, command), command)
        return effects

    def _propose(self, request: WaitingRequest, command: Command) -> Effects:
        """Respond immediately if the outcome is known. Otherwise queue the request, and propose its command once."""
        if self._is_forgotten:
            return self._refuse([request], OutcomeKind.REJECTED, FORGOTTEN_REASON)
        if (entry := self._winner()) is not None:
            return self._answer(request, entry)
        excess = excess_of(self._context, command) if request.client == JSON_CHANNEL else None
        reason = str(decide(command, excess)) if excess else rejection_reason(command, self._limits)
        if reason:
            return self._refuse([request], OutcomeKind.REJECTED, reason)
        if decides_members(self.group):
            # A membership change must build on this node's current members.
            reason = objection(self.group, command, self._context, self._store_reader)
            if reason:
                return self._refuse([request], OutcomeKind.NOT_DONE, reason)
        is_repeated = any(waiting.command == command for waiting in self.requests)
        if not self._has_room(request):
            # An earlier attempt with this command is pending, so "not done" could be wrong. That attempt gets the
            # response.
            is_answered_later = is_repeated and not request.reply
            return NOTHING if is_answered_later else self._refuse([request], OutcomeKind.NOT_DONE, OVERLOADED)
        self._wait(request)
        return (NOTHING if is_repeated else sending_local(Propose((command,)))) + self._start_timer()

    def _query(self, request: WaitingRequest) -> Effects:
        """Respond to a query with the decision, or queue it until the proposer has consulted a quorum."""
        if self._is_forgotten:
            return self._refuse([request], OutcomeKind.REJECTED, FORGOTTEN_REASON)
        if (entry := self._winner()) is not None:
            return self._answer(request, entry)
        if not self._has_room(request):
            return self._refuse([request], OutcomeKind.NOT_DONE, OVERLOADED)
        self._wait(request)
        return self._find_decision() + self._start_timer()

    def _has_room(self, request: WaitingRequest) -> bool:
        """Return whether the request fits both the node's budget and this decree's limit.

        The decree's limit does not apply if no other request is pending.
        """
        size = _size_bytes(request)
        return size <= self._budget.left_bytes and (not self.requests or self._waiting_bytes + size <= _WAITING_BYTES)

    def _wait(self, request: WaitingRequest) -> None:
        self.requests.append(request)
        self._set_waiting_bytes(self._waiting_bytes + _size_bytes(request))

    def _set_waiting_bytes(self, size_bytes: int) -> None:
        """Set the size of all pending requests, and charge the difference to the node's budget."""
        self._budget.left_bytes += self._waiting_bytes - size_bytes
        self._waiting_bytes = size_bytes

    def _find_decision(self) -> Effects:
        """Ask the proposer to look up the decision for the pending queries, unless a lookup is in progress."""
        queries = [request for request in self.requests if request.command is None]
        if self._being_answered or not queries:
            return NOTHING
        self._being_answered = queries
        return sending_local(FindDecision())

    def _json_request(self, message: JsonRequest) -> Effects:
        """Handle a request from the JSON channel, which every node receives.

        While the decree is undecided, only the leader proposes immediately. The other nodes defer the proposal, as do
        all nodes if there is no leader. Any other request is answered by the leader, or by all nodes if there is no
        leader (`JsonRequest.answers`).
        """
        command = message.command
        request = WaitingRequest(JSON_CHANNEL, 0, message.id if command is None else command.id, command, message.reply)
        # `eager` is true only on the leader, and a request without a command is a query.
        if not message.eager and command is not None:
            is_open = self._winner() is None and not self._is_forgotten
            if is_open and not rejection_reason(command, self._settings):
                return self._defer(request, answers=message.answers)
        # Another node responds on the JSON channel.
        if not (message.eager or message.answers):
            return NOTHING
        return self._query(request) if command is None else self._propose(request, command)

    def _defer(self, request: WaitingRequest, *, answers: bool) -> Effects:
        """Keep a proposal for this node to propose if no decision arrives soon. Only the first one starts the timer."""
        if request in self._deferred:
            return NOTHING
        if len(self._deferred) >= _DEFERRED_COUNT or not self._has_room(request):
            # If a competing proposal is kept, the decree will be decided, and that decision serves this request too.
            may_vanish = request.id and not self._deferred
            return self._refuse([request], OutcomeKind.NOT_DONE, OVERLOADED) if answers or may_vanish else NOTHING
        self._deferred[request] = answers
        self._set_waiting_bytes(self._waiting_bytes + _size_bytes(request))
        if len(self._deferred) > 1:
            return NOTHING
        # Give the leader time for a few retries. The jitter keeps the other nodes from proposing simultaneously.
        seconds = self._settings.retry_seconds * 4
        return Effects(timers=(StartTimer(DEFERRED, seconds, jitter_seconds=seconds),))

    def _winner(self) -> VisibleEntry | None:
        """Return the decided entry, or None if this node has not learned a decision."""
        return cast("VisibleEntry | None", self._decided or entry_at(self.group, 1, self._store_reader))

    def _answer_all(self, entry: VisibleEntry) -> Effects:
        """Send the decision to every pending request, and stop the timers."""
        self._decided = entry
        waiting = self.requests
        self.requests = []
        self._being_answered = []
        self._set_waiting_bytes(0)
        # No requests remain, and a running timer would make the node count as busy.
        effects = Effects(timers=(CancelTimer(REQUEST_TIMEOUT),)) if self._is_timer_running else NOTHING
        if self._deferred:
            effects += Effects(timers=(CancelTimer(DEFERRED),))
        self._is_timer_running = False
        waiting += [request for request, answers in self._deferred.items() if answers]
        self._deferred = {}
        if names := [request.reply for request in waiting if request.reply]:
            effects += Effects(announce=as_replies(chosen(self.group, entry), names))
        for request in waiting:
            # The JSON channel gets the decision from the JsonAnnouncer.
            if request.client != JSON_CHANNEL:
                effects += self._answer(request, entry)
        return effects

    def _answer(self, request: WaitingRequest, entry: VisibleEntry) -> Effects:
        """Respond to a request with the decision."""
        if request.client == JSON_CHANNEL:
            return Effects(announce=with_replies(repetition(self.group, entry), (request.reply,)))
        outcome = Outcome(request.id, OutcomeKind.DONE, (entry,), reason="", leader="", attempts=(request.attempt,))
        return Effects(send=(Send(request.client, outcome),))

    def _undecided(self) -> Effects:
        """Respond to the queries for which the proposer found no decision, and start another lookup for newer ones."""
        answered = self._being_answered
        self._being_answered = []
        return self._end(answered, OutcomeKind.UNDECIDED, "nothing was proposed") + self._find_decision()

    def _expired(self, message: Expired) -> Effects:
        """Propose the deferred commands, or fail the requests that have waited too long for a quorum."""
        if message.timer == DEFERRED:
            deferred = self._deferred
            self._deferred = {}
            self._set_waiting_bytes(sum(map(_size_bytes, self.requests)))
            # The deferred commands have just released their bytes, and are charged again as pending requests.
            return sum((self._propose(request, request.command) for request in deferred if request.command), NOTHING)
        if message.timer != REQUEST_TIMEOUT:
            return NOTHING
        self._is_timer_running = False
        if not self.requests:
            return NOTHING
        # Double the timeout. Otherwise, no attempt could succeed if phase 1 takes longer than the timeout.
        self._timeout_count = min(self._timeout_count + 1, _MAX_TIMEOUTS)
        # Queries fail immediately. A proposal may still be chosen, so it fails only if the proposer reports it as
        # `Withdrawn`. `Withdraw` also cancels the proposer's lookup, so it is sent even without commands.
        queries = [request for request in self.requests if request.command is None]
        self._being_answered = []
        commands = tuple(request.command for request in self.requests if request.command is not None)
        refusals = self._end(queries, OutcomeKind.NOT_DONE, NO_QUORUM)
        return refusals + sending_local(Withdraw(commands)) + self._start_timer()

    def _give_up(self, commands: tuple[Action, ...]) -> Effects:
        """Fail the requests for these commands as "not done", which is certain because they were never proposed."""
        unproposed = [request for request in self.requests if request.command in commands]
        return self._end(unproposed, OutcomeKind.NOT_DONE, NO_QUORUM)

    def _end(self, requests: list[WaitingRequest], kind: OutcomeKind, reason: str) -> Effects:
        """Remove these pending requests, and fail them."""
        left_bytes = self._waiting_bytes - sum(_size_bytes(request) for request in self.requests if request in requests)
        self.requests = [request for request in self.requests if request not in requests]
        self._set_waiting_bytes(left_bytes)
        return self._refuse(requests, kind, reason)

    def _refuse(self, requests: list[WaitingRequest], kind: OutcomeKind, reason: str) -> Effects:
        """Respond to these requests with an outcome that contains no decision."""
        effects = NOTHING
        for request in requests:
            if request.client == JSON_CHANNEL:
                # Other nodes may have received the same proposal, and may still get it chosen. A query has
                # found nothing out.
                text = f"unknown: {reason}" if kind is OutcomeKind.NOT_DONE else reason
                refusal = rejection(self.group, Command(request.id, b""), text)
                effects += Effects(announce=with_replies(refusal, (request.reply,)))
            else:
                outcome = Outcome(request.id, kind, entries=(), reason=reason, leader="", attempts=(request.attempt,))
                effects += Effects(send=(Send(request.client, outcome),))
        return effects

    def _start_timer(self) -> Effects:
        """Start the timeout timer unless it is running, because a new request must not extend earlier deadlines."""
        if self._is_timer_running or not self.requests:
            return NOTHING
        self._is_timer_running = True
        return Effects(
            timers=(StartTimer(REQUEST_TIMEOUT, self._settings.request_timeout_seconds * 2**self._timeout_count),)
        )


def answer_if_decided(
    group: str, source: str, message: Submit | Query | JsonRequest, store_reader: StoreReader
) -> Effects | None:
    """Return the response to a request for a decided decree, without creating its roles. Otherwise return None."""
    # No slot is learned, so this node has no decision.
    if store_reader.learned_end(group)[0] == 0:
        return None
    entry = cast("VisibleEntry | None", entry_at(group, 1, store_reader))
    # The decree is forgotten, which its roles report.
    if entry is None:
        return None
    if isinstance(message, JsonRequest):
        # On the JSON channel, only the leader responds, or every node if no leader is known.
        if not (message.eager or message.answers):
            return NOTHING
        return Effects(announce=with_replies(repetition(group, entry), (message.reply,)))
    outcomes = (
        Outcome(request_id, OutcomeKind.DONE, (entry,), reason="", leader="", attempts=(message.attempt,))
        for request_id in request_ids(message)
    )
    return Effects(send=tuple(Send(source, outcome) for outcome in outcomes))


def request_ids(message: Submission | Query) -> tuple[str, ...]:
    """Return the ids that the responses to a client's request must carry."""
    return (message.id,) if isinstance(message, Query) else tuple(command.id for command in message.commands)


def learn_without_roles(group: str, source: str, message: Decided, store_reader: StoreReader) -> Effects | None:
    """Return the records for a decision that needs none of the learner's roles, which is the common case.

    Return None if the roles must handle the decision.
    """
    is_from_its_proposer = message.ballot.node == source and message.slot == 0
    # Only the ballot's owner is trusted, and a decree that is already learned must not be written again.
    if not is_from_its_proposer or store_reader.learned_end(group)[0] > 0:
        return None
    actions = decode_batch(message.value).actions
    # The roles handle any value other than a single command.
    if len(actions) != 1 or not isinstance(actions[0], Command):
        return None
    learned = Learned(group, message.slot, message.ballot, message.value, first_revision=1, command_count=1, new_ids=())
    return Effects(persist=(learned,))


def request_bytes(command: Command | None) -> int:
    """Return the approximate size of a request with this command, or of a query."""
    return _REQUEST_BYTES + (len(command.value) if command is not None else 0)


def _size_bytes(request: WaitingRequest) -> int:
    return request_bytes(request.command)


class DecreeLister:
    """Serves pages of decree names. It runs alongside the log's acceptor."""

    handles = (ListDecrees,)

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._quorum = context.quorum
        self._store_reader = store_reader

    def handle(self, source: str, message: ListDecrees) -> Effects:
        """Send the next page of decrees.

        The first page begins with the decree whose name equals the prefix, even if this acceptor has no vote for it.
        """
        prefix = decree_group(message.prefix)
        group = self._store_reader.next_group(decree_group(message.after)) if message.after else prefix
        decrees: list[ListedDecree] = []
        while group.startswith(prefix) and len(decrees) < NAME_COUNT:
            decrees.append(self._listed(group))
            group = self._store_reader.next_group(group)
        # Together, the pages of this many acceptors contain every decided decree.
        count = max(self._quorum.prepare_count, self._quorum.accept_count)
        return sending(source, DecreesPage(message.number, tuple(decrees), count, self._quorum.fingerprint))

    def _listed(self, group: str) -> ListedDecree:
        """Return this acceptor's vote for a decree. A vote that it copied from other members gets the digest 0."""
        state = self._store_reader.acceptor_state(group)
        if state.promised == FORGOTTEN or not state.votes:
            return ListedDecree(decree_name(group), FORGOTTEN if state.promised == FORGOTTEN else ZERO, 0)
        vote = state.votes[0]
        return ListedDecree(decree_name(group), vote.ballot, 0 if vote.inherited else value_digest(vote.value))
