"""Serves state machine queries without writing to the log.

A linearizable read reflects every write that was acknowledged before the read was sent:
- The leader first executes all slots that its predecessors may have acknowledged. Then it asks the acceptors whether
  they have promised a higher ballot. If a quorum replies that it has not, no other node was leading when the leader
  asked. One such round serves all pending queries.
- The leader responds once it has executed every slot that it proposed before the round began, because other replicas
  may already have executed these slots and exposed them to clients.
- A follower asks the leader where those slots end (the *read index*), and responds once it has executed them.

Any replica serves a session read once it has executed everything that the client has written and read. A replica
responds to a watch once there is a change (replica/requests/watches.py).

Pending queries are limited in size and age. If the leader's reply is lost or a slot does not arrive, the client is
asked to retry. The responses per event loop iteration are also limited, and the rest are sent later. The leader's
confirmation rounds also cover the keep-alives that the leader did not write to the log
(replica/execution/session_leases.py), and the end of the log for published reads (replica/requests/json_reads.py). A
linearizable `ReadSelection` waits here like any read, and is then passed on to replica/requests/log_pages.py.

`SlotsAwaited` notifies the leader's other roles that another node is waiting for slots, so that the decisions for those
slots are sent promptly.

Ongaro, "Consensus: Bridging Theory and Practice", section 6.4.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import assert_never, get_args

from msgspec import Struct

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import (
    ACCEPTORS,
    NOTHING,
    CancelTimer,
    Effects,
    Send,
    StartTimer,
    merge_effects,
    sending,
    sending_local,
)
from redpaxos.protocol.errors import OTHER_CLUSTER, InvariantViolation
from redpaxos.protocol.hooks import Flushing, Observing
from redpaxos.protocol.messages.local import (
    Deposed,
    Elected,
    Executed,
    Expired,
    Following,
    KeepAlive,
    LocalMessage,
    SlotsAwaited,
    Suspected,
)
from redpaxos.protocol.messages.log import ReadSelection, ReadSlots, RenewPolls
from redpaxos.protocol.messages.reads import Answer, ConfirmLeader, LeaderConfirmed, Read, ReadIndex, ReadIndexReply
from redpaxos.protocol.messages.wire import ReadLog, Result, ResultKind, Results
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.requests.classes import ClassQueue
from redpaxos.replica.requests.read_responses import (
    QUERY_BYTES,
    Answers,
    Caller,
    cannot_answer,
    during_restore,
    is_probe,
    no_such_machine,
)
from redpaxos.replica.requests.watches import WatchHandler, WatchTrigger


class ConfirmEnd(LocalMessage, frozen=True):
    """Another role on the leader asks for a quorum to confirm the leadership. If that fails, no response is sent."""

    number: int


class EndConfirmed(LocalMessage, frozen=True):
    """Every slot that was chosen before the `ConfirmEnd` with this number is below `end_slot`."""

    number: int
    end_slot: int


class SelectionConfirmed(LocalMessage, frozen=True):
    """This replica has executed every slot that was chosen before the client sent its request."""

    client: str
    request: ReadSelection


_Read = Read | ReadSelection
_Query = _Read | ReadIndex | KeepAlive | ConfirmEnd
QueryMessage = (
    _Query | ReadIndexReply | LeaderConfirmed | Suspected | Elected | Deposed | Following | Executed | Expired
)

CONFIRM = "confirm"
CONTINUE = "go on answering"
DEMAND = ReadIndex(0)
"""A follower's report that it has readers. No real read has this number."""
_REPEAT_MILLISECONDS = 1000
# A sweep is the periodic scan for queries that have timed out.
_SWEEPS_PER_TIMEOUT = 4
_MAX_SWEEPS = 64
# A replica that is this far behind was offline for a long time, so clients should not wait for it to catch up.
_FAR_SLOTS = 10_000

PendingQuery = tuple[str, _Query]
"""The sender of a query, and the query."""
PendingRead = tuple[str, _Read]
"""A client, and its read."""


class PendingQueries(Struct):
    """Reads that are waiting for the same slots."""

    queries: list[PendingRead]
    # All slots below this one must be executed first. Until the leader replies, this is a lower bound for its reply.
    end_slot: int = 0
    # The number of sweeps since they arrived.
    age: int = 0


class ConfirmationRound(Struct):
    """One round in which the leader asks the acceptors to confirm that it still leads."""

    number: int
    # All slots that may have been chosen when the round started are below this one.
    end_slot: int
    queries: list[PendingQuery]
    # The acceptors that have promised no higher ballot.
    confirmed: set[str]


class _Sweeps(Struct):
    """The schedule of sweeps for timed-out reads. Times are in milliseconds on this node's clock."""

    period_milliseconds: float
    next_at: float
    # How many sweeps a read may wait; the number grows if the leader's replies come late.
    max_age: int = _SWEEPS_PER_TIMEOUT


def _query_bytes(query: _Query) -> int:
    """Return the approximate memory size of a pending query."""
    return QUERY_BYTES + (len(query.question) if isinstance(query, Read) else 0)


class QueryHandler(Flushing, Observing):
    """Handles the queries to the log's state machines on one node."""

    handles = get_args(QueryMessage)
    observes = Executed

    def __init__(
        self,
        context: NodeContext,
        executor: Executor,
        end_slot: int,
        proposer: LogProposer | None = None,
        classes: Mapping[str, ClassQueue] | None = None,
    ) -> None:
        # The runner of a replicated class serves its reads, once the replica is sufficiently up to date.
        self._classes = classes or {}
        self._context = context
        self._executor = executor
        # None if this node never leads.
        self._proposer = proposer
        # All slots below this one have been executed.
        self._end_slot = end_slot
        self._leader = ""
        # ZERO while this node does not lead.
        self._ballot: Ballot = ZERO
        # A leader responds only after executing all slots below this one, which its predecessors may have acknowledged.
        self._ready_slot = 0
        # The approximate size of all pending queries, excluding watches.
        self._pending_bytes = 0
        # The queries for the next round, and the current round.
        self._new_queries: list[PendingQuery] = []
        self._round: ConfirmationRound | None = None
        self._round_count = 0
        # Reads waiting for the leader's reply, by request number. A restarted node uses different numbers, so that a
        # late reply to an old request cannot match a new one.
        self._forwarded: dict[int, PendingQueries] = {}
        self._forwarded_count = context.first_number
        # Reads waiting for slots to be executed, and reads that are ready to be served.
        self._waiting: list[PendingQueries] = []
        self._ready: dict[Caller, _Read] = {}
        self._answers = Answers(executor)
        # Whether the timer for sending the responses that exceeded this cycle's limit is running.
        self._is_timer_running = False
        self._watches = WatchHandler(context, executor, self._answers)
        # The role group has to include the trigger, before this role.
        self.watch_trigger = WatchTrigger(self._watches.watchers, executor)
        sweep_milliseconds = context.settings.request_timeout_seconds * 1000 / _SWEEPS_PER_TIMEOUT
        self._sweeps = _Sweeps(sweep_milliseconds, next_at=sweep_milliseconds)

    @property
    def is_idle(self) -> bool:
        """Whether no query is pending and no watch needs to be checked."""
        return not (self._pending_bytes or self._watches.needs_check)

    def handle(self, source: str, message: QueryMessage) -> Effects:
        """Handle a query, or a message that pending queries are waiting for."""
        match message:
            case Read():
                return self._read(source, message)
            case ReadSelection():
                return self._await_confirmation(source, message) if message.is_linearizable else NOTHING
            case ReadIndex(DEMAND.number):
                # This is not a query. The follower is only reporting that it has readers (see `Demand`).
                return sending_local(SlotsAwaited(self._end_slot))
            case ReadIndex() | KeepAlive() | ConfirmEnd():
                return self._await_confirmation(source, message)
            case LeaderConfirmed():
                return self._confirmed(source, message)
            case Suspected():
                return self._discard_confirmation(message.member)
            case ReadIndexReply():
                return self._read_index_reply(message)
            case Executed():
                self._end_slot = message.slot + 1
                self._watches.record_executed()
                return self._answer_executed() if self._waiting else NOTHING
            case Elected():
                self._ballot = message.ballot
                self._ready_slot = message.free_slot
                return NOTHING
            case Following():
                changed = self._leader != message.leader
                self._leader = message.leader
                return self._refuse_pending() if changed else NOTHING
            case Deposed():
                self._ballot = ZERO
                asked = self._round.queries if self._round is not None else []
                self._round = None
                return self._refuse(asked) + self._refuse_pending()
            case Expired():
                return self._expired(message)
            case _:
                assert_never(message)

    def flush(self) -> Effects:
        """Start one confirmation round, or send one request to the leader, for this event loop iteration's queries."""
        effects = NOTHING
        if self._watches.watchers.size_bytes:
            has_leader = bool(self._leader) or self._ballot != ZERO
            is_following = has_leader and not self._context.room.learner_rests
            effects = self._watches.answer_changed() + self._watches.answer_late(has_leader=is_following)
        else:
            # There are no watches to check.
            self._watches.needs_check = False
        if self._new_queries and self._round is None:
            effects += self._ask_for_next()
        if self._context.time.milliseconds >= self._sweeps.next_at:
            effects += self._sweep()
        # Reset the limit for the next cycle. If responses remain, a zero-second timer triggers that cycle.
        self._answers.sent_bytes = 0
        has_answers_left = self._ready or self._watches.needs_check
        if self._is_timer_running or not has_answers_left:
            return effects
        self._is_timer_running = True
        return effects + Effects(timers=(StartTimer(CONTINUE, 0.0),))

    def _expired(self, message: Expired) -> Effects:
        if message.timer == CONTINUE:
            self._is_timer_running = False
            return self._answer(())
        return self._ask_again() if message.timer == CONFIRM else NOTHING

    def _ask_for_next(self) -> Effects:
        """Determine the read index for the new queries. The leader asks a quorum, and a follower asks the leader."""
        if self._ballot != ZERO:
            # A new leader defers queries until it has executed everything that its predecessors may have acknowledged.
            return self._confirm() if self._end_slot >= self._ready_slot else NOTHING
        queries = self._new_queries
        self._new_queries = []
        reads = [(source, query) for source, query in queries if isinstance(query, _Read)]
        if self._leader in ("", self._context.node) or not reads:
            return self._refuse(queries)
        # Only reads are forwarded. The other queries were meant for a leader, so they are dropped silently, and their
        # senders retry with the new leader.
        self._pending_bytes -= QUERY_BYTES * (len(queries) - len(reads))
        return self._forward(reads)

    def _read(self, source: str, message: Read) -> Effects:
        if message.waits and self._context.room.learner_rests:
            return cannot_answer([(source, message.number)])  # No change would arrive here.
        if message.waits:
            return self._watches.add(source, message, _query_bytes(message))
        if message.linearizable:
            return self._await_confirmation(source, message)
        self._pending_bytes += _query_bytes(message)
        return self._answer_at(message.from_slot, [(source, message)]) + self._shed_load()

    def _await_confirmation(self, source: str, message: _Query) -> Effects:
        self._new_queries.append((source, message))
        self._pending_bytes += _query_bytes(message)
        return self._shed_load()

    def _shed_load(self) -> Effects:
        """Refuse some pending queries if their total size exceeds the limit.

        The reads that wait for the highest slots are refused first, until a quarter of the limit is free.
        """
        limit_bytes = self._context.settings.waiting_bytes
        if self._pending_bytes <= limit_bytes:
            return NOTHING
        self._waiting.sort(key=lambda pending: pending.end_slot)
        refused: list[Effects] = []
        while self._waiting and self._pending_bytes > limit_bytes * 3 // 4:
            refused.append(self._refuse(self._waiting.pop().queries))
        # If that was not enough, refuse the newest query of each other queue. This method runs after every new query.
        if self._ready and self._pending_bytes > limit_bytes:
            (source, _), read = self._ready.popitem()
            refused.append(self._refuse([(source, read)]))
        if self._new_queries and self._pending_bytes > limit_bytes:
            refused.append(self._refuse([self._new_queries.pop()]))
        return merge_effects(refused)

    def _sweep(self) -> Effects:
        """Refuse reads that have timed out, because the leader's reply was lost or their slot has not arrived."""
        self._sweeps.next_at = self._context.time.milliseconds + self._sweeps.period_milliseconds
        forwarded = list(self._forwarded.items())
        for pending in (*self._waiting, *(pending for _, pending in forwarded)):
            pending.age += 1
        late = [pending for pending in self._waiting if pending.age > self._sweeps.max_age]
        self._waiting = [pending for pending in self._waiting if pending.age <= self._sweeps.max_age]
        late += [self._forwarded.pop(number) for number, pending in forwarded if pending.age > self._sweeps.max_age]
        return merge_effects([self._refuse(pending.queries) for pending in late])

    # ---- as leader ---------------------------------------------------------------------------------------------------

    def _confirm(self) -> Effects:
        """Start a leadership confirmation round for all new queries."""
        queries = self._new_queries
        self._new_queries = []
        self._round_count += 1
        end_slot = max(self._end_slot, self._proposer.proposed_end if self._proposer is not None else 0)
        self._round = ConfirmationRound(self._round_count, end_slot, queries, set())
        # A `ReadIndex` comes from a follower, which can serve its reads only once it has learned these slots.
        is_awaited = any(isinstance(query, ReadIndex) for _, query in queries)
        return self._ask_again() + (sending_local(SlotsAwaited(end_slot)) if is_awaited else NOTHING)

    def _ask_again(self) -> Effects:
        if self._round is None:
            return NOTHING
        timer = StartTimer(CONFIRM, self._context.settings.retry_seconds)
        return Effects(send=(Send(ACCEPTORS, ConfirmLeader(self._ballot, self._round.number)),), timers=(timer,))

    def _discard_confirmation(self, acceptor: str) -> Effects:
        """Discard the confirmation of an acceptor whose store may have lost writes, and request it again."""
        if self._round is None or acceptor not in self._round.confirmed:
            return NOTHING
        self._round.confirmed.remove(acceptor)
        return self._ask_again()

    def _confirmed(self, source: str, message: LeaderConfirmed) -> Effects:
        """Count an acceptor's confirmation. Once a quorum has confirmed, respond to the round's queries."""
        current = self._round
        if current is None or source not in self._context.quorum.members:
            return NOTHING
        if message.ballot != self._ballot or message.number != current.number:
            return NOTHING
        current.confirmed.add(source)
        if not self._context.quorum.accepted(current.confirmed):
            return NOTHING
        self._round = None
        sends: list[Send] = []
        ends: list[EndConfirmed] = []
        reads: list[PendingRead] = []
        for caller, query in current.queries:
            match query:
                case Read() | ReadSelection():
                    reads.append((caller, query))
                case ReadIndex(number):
                    sends.append(Send(caller, ReadIndexReply(number, current.end_slot)))
                case ConfirmEnd(number):
                    ends.append(EndConfirmed(number, current.end_slot))
                case KeepAlive(client, run):
                    alive = Result(run.session, run.number, ResultKind.ALIVE, (b"",) * len(run.bodies))
                    sends.append(Send(client, Results((alive,), self._executor.end_slot)))
                case _:
                    assert_never(query)
        # These queries are complete. Reads stay in the total until they are served.
        self._pending_bytes -= QUERY_BYTES * (len(sends) + len(ends))
        answers = Effects(send=tuple(sends), send_local=tuple(ends), timers=(CancelTimer(CONFIRM),))
        return answers + self._answer_at(current.end_slot, reads)

    def _answer_at(self, end_slot: int, reads: list[PendingRead]) -> Effects:
        """Serve the reads as soon as every slot below `end_slot` is executed."""
        if end_slot <= self._end_slot:
            return self._answer(reads)
        if end_slot - self._end_slot > _FAR_SLOTS:
            return self._refuse(reads)
        self._waiting.append(PendingQueries(reads, end_slot))
        return NOTHING

    def _answer(self, reads: Iterable[PendingRead]) -> Effects:
        """Serve these reads and any deferred ones, up to the limit for this event loop iteration."""
        for source, read in reads:
            # A client that retries a pending read gets only one response.
            first = self._ready.setdefault((source, read.number), read)
            if first is not read:
                self._pending_bytes -= _query_bytes(read)
        sends: list[Send] = []
        selections: list[SelectionConfirmed] = []
        while self._ready and self._answers.has_room:
            source, number = next(iter(self._ready))
            read = self._ready.pop((source, number))
            self._pending_bytes -= _query_bytes(read)
            if self._executor.restore_state.is_unfinished and (isinstance(read, ReadSelection) or not is_probe(read)):
                sends.append(during_restore(source, number))
            elif isinstance(read, ReadSelection):
                selections.append(SelectionConfirmed(source, read))
            elif read.machine in self._classes and self._classes[read.machine].takes_reads:
                sends += self._classes[read.machine].add_read(source, read).send
            else:
                sends.append(self._answers.send(source, self._reply(read), read.room_bytes))
        return Effects(send=tuple(sends), send_local=tuple(selections))

    # ---- as a follower -----------------------------------------------------------------------------------------------

    def _forward(self, reads: list[PendingRead]) -> Effects:
        """Ask the leader which slots these reads must wait for."""
        self._forwarded_count += 1
        self._forwarded[self._forwarded_count] = PendingQueries(reads, self._end_slot)
        return sending(self._leader, ReadIndex(self._forwarded_count))

    def _read_index_reply(self, message: ReadIndexReply) -> Effects:
        """Serve the forwarded reads once this replica has executed up to the leader's read index."""
        if (reads := self._forwarded.pop(message.number, None)) is None:
            # These reads have already been refused. The leader may just be slow, so raise the timeout for later reads.
            self._sweeps.max_age = min(2 * self._sweeps.max_age, _MAX_SWEEPS)
            return NOTHING
        # A confirmed leader knows every slot that was executed here before the request, unless the logs differ.
        if message.end_slot < reads.end_slot:
            raise InvariantViolation(
                f"{reads.end_slot} slots are executed here, and the leader knows {message.end_slot}: {OTHER_CLUSTER}"
            )
        return self._answer_at(message.end_slot, reads.queries)

    def _answer_executed(self) -> Effects:
        ready = [query for pending in self._waiting if pending.end_slot <= self._end_slot for query in pending.queries]
        self._waiting = [pending for pending in self._waiting if pending.end_slot > self._end_slot]
        return self._answer(ready)

    # ---- refusals and replies ----------------------------------------------------------------------------------------

    def _refuse_pending(self) -> Effects:
        """Refuse the reads that depend on the previous leader.

        That node may not reply, and its slots may never be chosen.
        """
        reads = [*self._forwarded.values(), *self._waiting]
        self._forwarded.clear()
        self._waiting.clear()
        return self._refuse([query for pending in reads for query in pending.queries])

    def _refuse(self, queries: Sequence[PendingQuery]) -> Effects:
        """Notify the clients that this node cannot serve their queries. They retry, possibly at another node."""
        self._pending_bytes -= sum(_query_bytes(query) for _, query in queries)
        return cannot_answer([(source, query.number) for source, query in queries if isinstance(query, _Read)])

    def _reply(self, read: Read) -> Answer:
        machine = self._executor.machines.get(read.machine)
        if machine is None:
            return no_such_machine(read)
        store = self._executor.key_value
        if machine is not store:
            return self._answers.ask_machine(read.number, partial(machine.query, read.question))
        answer = self._answers.ask_machine(read.number, partial(store.query, read.question, self._current_clock))
        # An empty body means that the query needs the leader's clock, so the client must ask the leader.
        return answer if answer.body else Answer(read.number, known=False, body=b"")

    def _current_clock(self) -> int | None:
        """Return the current log clock, or None if this node does not lead.

        The last slot's timestamp cannot be used, because it can be a minute old.
        """
        if self._proposer is None or self._ballot == ZERO:
            return None
        return self._proposer.advance_clock()


class Demand:
    """Tells the leader once a second that this node has readers, so that the leader sends decisions promptly.

    The node sends a `ReadIndex` that gets no reply. If the message is lost, the leader sends its decisions with the
    next heartbeat (paxos/consensus/decision_broadcaster.py).
    """

    handles = (Read, ReadLog, ReadSlots, ReadSelection, RenewPolls, Following)

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._time = context.time
        # Empty if this node leads, or knows no leader.
        self._leader = ""
        self._next_report_at = 0

    def handle(self, source: str, message: _Read | ReadLog | ReadSlots | RenewPolls | Following) -> Effects:
        """Report a reader to the leader, unless one was reported recently."""
        if isinstance(message, Following):
            self._leader = "" if message.leader == self._node else message.leader
            self._next_report_at = 0
            return NOTHING
        needs_leader = isinstance(message, Read) and message.linearizable and not message.waits
        if needs_leader:
            # The query handler sends a `ReadIndex` for this read, which counts as a report.
            return NOTHING
        if not self._leader or self._time.milliseconds < self._next_report_at:
            return NOTHING
        self._next_report_at = self._time.milliseconds + _REPEAT_MILLISECONDS
        return sending(self._leader, DEMAND)
