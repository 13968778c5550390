"""Answers queries to the state machines without a write. Ongaro, "Consensus: Bridging Theory and Practice", section 6.4.

A linearizable read reflects every write that was answered before the read was sent:
- The leader first executes all slots that its predecessors may have answered. Then it asks the acceptors whether they have promised a
  higher ballot. If a quorum has not, no other node led when it asked. One such round serves all queries that wait.
- The leader answers once it has executed every slot that it had proposed when it asked. Other replicas may have executed these slots
  already, and shown them to clients.
- Another replica asks the leader for that slot, and answers once it has executed every slot below it.

Any replica answers a session read once it has executed what the client has written and read, and a watch once there is a change.

Queries that wait are limited in bytes and in time. If the leader's reply is lost, or a slot does not arrive, the client is told to ask
again. The answers of one cycle are limited as well, and the next cycle goes on. The same rounds confirm the keep-alives that the leader
did not write to the log (paxos/replica/session_leases.py).
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import assert_never, get_args

from msgspec import Struct

from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.consensus.proposer import Proposer
from redpaxos.paxos.context import CycleTime, NodeContext
from redpaxos.paxos.effects import (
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
from redpaxos.paxos.errors import OTHER_CLUSTER, InvariantViolation
from redpaxos.paxos.machines.port import Machine, Waiter, WatchRegistry, watched
from redpaxos.paxos.machines.raised import Raised
from redpaxos.paxos.messages.codec import FRAME_BYTES
from redpaxos.paxos.messages.local import (
    Deposed,
    Doubted,
    Elected,
    Executed,
    Expired,
    Following,
    KeepAlive,
    SlotsAwaited,
)
from redpaxos.paxos.messages.log import ReadSlots
from redpaxos.paxos.messages.reads import Answer, ConfirmLeader, LeaderConfirmed, Read, ReadIndex, ReadIndexReply
from redpaxos.paxos.messages.wire import ReadLog, Result, ResultKind, Results
from redpaxos.paxos.replica.executor import Executor

QueryMessage = (
    Read
    | ReadIndex
    | KeepAlive
    | ReadIndexReply
    | LeaderConfirmed
    | Doubted
    | Elected
    | Deposed
    | Following
    | Executed
    | Expired
)

CONFIRM = "confirm"
CONTINUE = "go on answering"
DEMAND = ReadIndex(0)
"""No read has this number."""
_REPEAT_MILLISECONDS = 1000
_BODY_BYTES = FRAME_BYTES - 1024
"""A larger answer does not fit into a frame."""
_CYCLE_BYTES = 512 * 1024  # Of answers in one cycle; with more, heartbeats would be late.
_SWEEPS_PER_PATIENCE = 4
_MAX_SWEEPS = 64
# A replica that is so far behind was away for long, and no client waits until it has caught up.
_FAR_SLOTS = 10_000
_QUERY_BYTES = 256
"""The approximate size of a query without its text, and of an answer without its body."""

PendingQuery = tuple[str, Read | ReadIndex | KeepAlive]
"""The sender of a query, and the query."""
PendingRead = tuple[str, Read]
"""A client, and its read."""
Asker = tuple[str, int]
"""A client, and the number of its query."""

_WATCHER_COUNT = 10_000
_WAIT_MILLISECONDS = 1500
"""Less than the time that clients wait for an answer."""
_LATE_COUNT = 100
"""At most this many old watches are answered at a time. Their clients ask again in as many parts, and delay no other messages."""


class Watcher(Struct):
    """A client's watch on one machine."""

    machine: WatchRegistry
    # Answers the query, or returns nothing while there is no change.
    waiter: Waiter
    size_bytes: int
    # By this node's clock, in milliseconds.
    asked_at: float


class Watchers:
    """All watches on one node: queries that wait until a state machine has a change to report.

    After a change only the watches that it concerns are checked, if the machine can tell. A watch that has waited for more than a second is
    answered with how far the machine is, and the client asks again. So watches of dead clients go away, and clients notice a dead node. The
    watches are limited in number and in bytes; the oldest one makes room.
    """

    def __init__(self, machines: Mapping[str, Machine], limit_bytes: int, time: CycleTime) -> None:
        self._machines = {name: watched(machine) for name, machine in machines.items()}
        self._limit_bytes = limit_bytes
        # The oldest first.
        self._watchers: OrderedDict[Asker, Watcher] = OrderedDict()
        self._askers: dict[Waiter, Asker] = {}
        # 0 only if there are no watches.
        self.size_bytes = 0
        # The clients whose watches a change may concern.
        self._affected: dict[Asker, None] = {}
        self._time = time

    def add(self, asker: Asker, machine: str, question: bytes, size_bytes: int) -> list[Asker]:
        """Add a watch, or replace the one of the same number; return those that had to make room. Raises what the machine raises."""
        self.remove(asker)
        registry = self._machines[machine]
        waiter = registry.waiter(question)
        self._watchers[asker] = Watcher(registry, waiter, size_bytes, self._time.milliseconds)
        self._askers[waiter] = asker
        self._affected[asker] = None
        self.size_bytes += size_bytes
        evicted: list[Asker] = []
        while len(self._watchers) > _WATCHER_COUNT or self.size_bytes > self._limit_bytes:
            evicted.append(next(iter(self._watchers)))
            self.remove(evicted[-1])
        return evicted

    def remove(self, asker: Asker) -> None:
        """Remove a watch, if it is there."""
        if (watcher := self._watchers.pop(asker, None)) is not None:
            self.size_bytes -= watcher.size_bytes
            self._affected.pop(asker, None)
            del self._askers[watcher.waiter]
            watcher.machine.dismiss(watcher.waiter)

    def find_affected(self) -> None:
        """Find the watches that changes of the machines may concern."""
        for machine in self._machines.values() if self._watchers else ():
            for waiter in machine.roused():
                self._affected[self._askers[waiter]] = None

    def next_affected(self) -> tuple[Asker, Waiter] | None:
        """Return the next watch that a change may concern; it stays until it is removed."""
        if not self._affected:
            return None
        asker = next(iter(self._affected))
        del self._affected[asker]
        return asker, self._watchers[asker].waiter

    def late(self) -> Iterator[tuple[Asker, bytes]]:
        """Yield some of the watches that have waited long enough, each with the machine's answer so far, and remove them."""
        for asker, watcher in list(islice(self._watchers.items(), _LATE_COUNT)):
            if watcher.asked_at > self._time.milliseconds - _WAIT_MILLISECONDS:
                return
            yield asker, watcher.machine.so_far(watcher.waiter)
            self.remove(asker)


class PendingQueries(Struct):
    """Reads that wait for the same slots."""

    queries: list[PendingRead]
    # Every slot below must be executed before the answer. Until the leader replies, the least that it must say.
    end_slot: int = 0
    # The number of sweeps since they arrived.
    age: int = 0


class ConfirmationRound(Struct):
    """One round in which the leader asks the acceptors to confirm that it still leads."""

    number: int
    # Every slot that may have been chosen when the round began is below.
    end_slot: int
    queries: list[PendingQuery]
    # The acceptors that have promised no higher ballot.
    confirmed: set[str]


def _query_bytes(query: Read | ReadIndex | KeepAlive) -> int:
    """Return the approximate size of a query while it waits."""
    return _QUERY_BYTES + (len(query.question) if isinstance(query, Read) else 0)


class QueryHandler:
    """Handles the queries to the log's state machines on one node."""

    handles = get_args(QueryMessage)
    observes = Executed

    def __init__(
        self, context: NodeContext, executor: Executor, end_slot: int, proposer: Proposer | None = None
    ) -> None:
        self._context = context
        self._executor = executor
        # None if this node never leads.
        self._proposer = proposer
        # Every slot below is executed.
        self._end_slot = end_slot
        self._leader = ""
        # ZERO while this node does not lead.
        self._ballot: Ballot = ZERO
        self._ready_slot = 0
        # The approximate size of all queries that are neither answered nor refused, without the watches.
        self._pending_bytes = 0
        # The queries for the next round, and the current round.
        self._new_queries: list[PendingQuery] = []
        self._round: ConfirmationRound | None = None
        self._round_count = 0
        # Reads that wait for the leader's reply, by the number of the request. A restarted node uses other numbers: a late reply to an
        # old request must not count for a new one.
        self._forwarded: dict[int, PendingQueries] = {}
        self._forwarded_count = context.first_number
        # Reads that wait until enough is executed, and those that can be answered now.
        self._waiting: list[PendingQueries] = []
        self._ready: dict[Asker, Read] = {}
        # The size of this cycle's answers, and whether the timer runs that continues with the others.
        self._answered_bytes = 0
        self._is_timer_running = False
        # Watches: queries that wait for a change. A client whose watch is removed asks again.
        self._watchers = Watchers(executor.machines, context.settings.waiting_bytes, context.time)
        # Whether a machine may have changed since the watches were last checked, or some of them are still to be answered.
        self._changed = False
        self._change_count = executor.change_count
        # When to sweep next, by this node's clock in milliseconds.
        self._sweep_milliseconds = context.settings.patience_seconds * 1000 / _SWEEPS_PER_PATIENCE
        self._sweeps_at = self._sweep_milliseconds
        # How many sweeps a query may wait; the number grows if the leader's replies come late.
        self._most_sweeps = _SWEEPS_PER_PATIENCE

    @property
    def is_idle(self) -> bool:
        """Whether no query and no watch waits."""
        return not (self._pending_bytes or self._watchers.size_bytes)

    def handle(self, source: str, message: QueryMessage) -> Effects:
        """Take a query, or a message on which queries wait."""
        match message:
            case Read():
                return self._read(source, message)
            case ReadIndex(DEMAND.number):
                # It needs no confirmation, and must not take the room of a query.
                return sending_local(SlotsAwaited(self._end_slot))
            case ReadIndex() | KeepAlive():
                return self._await_confirmation(source, message)
            case LeaderConfirmed():
                return self._confirmed(source, message)
            case Doubted():
                return self._take_back_confirmation(message.member)
            case ReadIndexReply():
                return NOTHING if message.number == DEMAND.number else self._read_index_reply(message)
            case Executed():
                self._end_slot = message.slot + 1
                self._changed = self._changed or self._change_count != self._executor.change_count
                self._change_count = self._executor.change_count
                return self._answer_executed() if self._waiting else NOTHING
            case Elected():
                self._ballot, self._ready_slot = message.ballot, message.free_slot
                return NOTHING
            case Following():
                changed, self._leader = self._leader != message.leader, message.leader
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
        """End the cycle: start one round, or send one request to the leader, for all new queries."""
        self._changed = self._changed and self._watchers.size_bytes > 0
        effects = self._notify_watchers() + self._answer_late() if self._watchers.size_bytes else NOTHING
        if self._new_queries and self._round is None:
            effects += self._ask_for_next()
        if self._context.time.milliseconds >= self._sweeps_at:
            effects += self._sweep()
        self._answered_bytes = 0
        if self._is_timer_running or not (self._ready or self._changed):
            return effects
        self._is_timer_running = True
        return effects + Effects(timers=(StartTimer(CONTINUE, 0.0),))

    def _expired(self, message: Expired) -> Effects:
        if message.timer == CONTINUE:
            self._is_timer_running = False
            return self._answer(())
        return self._ask_again() if message.timer == CONFIRM else NOTHING

    def _ask_for_next(self) -> Effects:
        if self._ballot != ZERO:
            return self._confirm() if self._end_slot >= self._ready_slot else NOTHING
        queries, self._new_queries = self._new_queries, []
        reads = [(source, query) for source, query in queries if isinstance(query, Read)]
        if not self._leader or self._leader == self._context.node or not reads:
            return self._refuse(queries)
        # Other replicas and keep-alives get no refusal: they ask the new leader.
        self._pending_bytes -= _QUERY_BYTES * (len(queries) - len(reads))
        return self._forward(reads)

    def _read(self, source: str, message: Read) -> Effects:
        if message.waits:
            return self._watch(source, message)
        if message.linearizable:
            return self._await_confirmation(source, message)
        self._pending_bytes += _query_bytes(message)
        return self._answer_at(message.from_slot, [(source, message)]) + self._make_room()

    def _await_confirmation(self, source: str, message: Read | ReadIndex | KeepAlive) -> Effects:
        self._new_queries.append((source, message))
        self._pending_bytes += _query_bytes(message)
        return self._make_room()

    def _make_room(self) -> Effects:
        """Refuse queries if too much waits. Reads for the latest slots go first, until a quarter of the limit is free."""
        limit_bytes = self._context.settings.waiting_bytes
        if self._pending_bytes <= limit_bytes:
            return NOTHING
        self._waiting.sort(key=lambda pending: pending.end_slot)
        refused: list[Effects] = []
        while self._waiting and self._pending_bytes > limit_bytes * 3 // 4:
            refused.append(self._refuse(self._waiting.pop().queries))
        if self._ready and self._pending_bytes > limit_bytes:
            (source, _), read = self._ready.popitem()
            refused.append(self._refuse([(source, read)]))
        if self._new_queries and self._pending_bytes > limit_bytes:
            refused.append(self._refuse([self._new_queries.pop()]))
        return merge_effects(refused)

    def _sweep(self) -> Effects:
        """Refuse reads that have waited too long: the leader's reply was lost, or their slot does not arrive."""
        self._sweeps_at = self._context.time.milliseconds + self._sweep_milliseconds
        forwarded = list(self._forwarded.items())
        for pending in (*self._waiting, *(pending for _, pending in forwarded)):
            pending.age += 1
        late = [pending for pending in self._waiting if pending.age > self._most_sweeps]
        self._waiting = [pending for pending in self._waiting if pending.age <= self._most_sweeps]
        late += [self._forwarded.pop(number) for number, pending in forwarded if pending.age > self._most_sweeps]
        return merge_effects([self._refuse(pending.queries) for pending in late])

    # ---- watches -----------------------------------------------------------------------------------------------------------------

    def _watch(self, source: str, message: Read) -> Effects:
        if message.machine not in self._executor.machines:
            return sending(source, _no_such_machine(message))
        try:
            evicted = self._watchers.add(
                (source, message.number), message.machine, message.question, _query_bytes(message)
            )
        except BaseException as error:
            return sending(source, _failed(message.number, error))
        # If this cycle has sent enough answers, the next one goes on.
        return self._answer_affected() + _cannot_answer(evicted)

    def _notify_watchers(self) -> Effects:
        """Answer the watches that a change concerns, as many as one cycle may."""
        if not self._changed:
            return NOTHING
        self._changed = False
        self._watchers.find_affected()
        return self._answer_affected()

    def _answer_affected(self) -> Effects:
        sends: list[Send] = []
        while self._may_answer and (affected := self._watchers.next_affected()) is not None:
            (source, number), waiter = affected
            if (answer := self._ask_machine(number, waiter)).body:
                self._watchers.remove((source, number))
                sends.append(self._send_answer(source, answer))
        self._changed = self._changed or not self._may_answer
        return Effects(send=tuple(sends)) if sends else NOTHING

    def _answer_late(self) -> Effects:
        """Tell clients whose watches are old that there is no change yet, and up to which slot; they ask again.

        Without a leader this replica may miss changes, so the clients are told to ask another node.
        """
        late = list(self._watchers.late())
        if not self._leader and self._ballot == ZERO:
            return _cannot_answer([asker for asker, _ in late])
        answers = [(source, Answer(number, True, body, self._executor.end_slot)) for (source, number), body in late]
        return Effects(send=tuple(self._send_answer(source, answer) for source, answer in answers)) if late else NOTHING

    # ---- as leader ---------------------------------------------------------------------------------------------------------------

    def _confirm(self) -> Effects:
        queries, self._new_queries = self._new_queries, []
        self._round_count += 1
        end_slot = max(self._end_slot, self._proposer.proposed_end if self._proposer is not None else 0)
        self._round = ConfirmationRound(self._round_count, end_slot, queries, set())
        is_awaited = any(isinstance(query, ReadIndex) for _, query in queries)
        return self._ask_again() + (sending_local(SlotsAwaited(end_slot)) if is_awaited else NOTHING)

    def _ask_again(self) -> Effects:
        if self._round is None:
            return NOTHING
        timer = StartTimer(CONFIRM, self._context.settings.retry_seconds)
        return Effects(send=(Send(ACCEPTORS, ConfirmLeader(self._ballot, self._round.number)),), timers=(timer,))

    def _take_back_confirmation(self, acceptor: str) -> Effects:
        if self._round is None or acceptor not in self._round.confirmed:
            return NOTHING
        self._round.confirmed.remove(acceptor)
        return self._ask_again()

    def _confirmed(self, source: str, message: LeaderConfirmed) -> Effects:
        current = self._round
        if current is None or message.ballot != self._ballot or message.number != current.number:
            return NOTHING
        if source not in self._context.quorum.members:
            return NOTHING
        current.confirmed.add(source)
        if not self._context.quorum.accepted(current.confirmed):
            return NOTHING
        self._round = None
        sends: list[Send] = []
        reads: list[PendingRead] = []
        for asker, query in current.queries:
            match query:
                case Read():
                    reads.append((asker, query))
                case ReadIndex(number):
                    sends.append(Send(asker, ReadIndexReply(number, current.end_slot)))
                case KeepAlive(client, run):
                    alive = Result(run.session, run.number, ResultKind.ALIVE, (b"",) * len(run.bodies))
                    sends.append(Send(client, Results((alive,), self._executor.end_slot)))
                case _:
                    assert_never(query)
        self._pending_bytes -= _QUERY_BYTES * len(sends)
        return Effects(send=tuple(sends), timers=(CancelTimer(CONFIRM),)) + self._answer_at(current.end_slot, reads)

    def _answer_at(self, end_slot: int, reads: list[PendingRead]) -> Effects:
        """Answer the reads as soon as every slot below `end_slot` is executed."""
        if end_slot <= self._end_slot:
            return self._answer(reads)
        if end_slot - self._end_slot > _FAR_SLOTS:
            return self._refuse(reads)
        self._waiting.append(PendingQueries(reads, end_slot))
        return NOTHING

    def _answer(self, reads: Iterable[PendingRead]) -> Effects:
        """Answer these reads and the ones that were left before, as many as one cycle may."""
        for source, read in reads:
            # A client that repeats a read before the answer gets one answer.
            first = self._ready.setdefault((source, read.number), read)
            self._pending_bytes -= _query_bytes(read) if first is not read else 0
        sends: list[Send] = []
        while self._ready and self._may_answer:
            source, number = next(iter(self._ready))
            read = self._ready.pop((source, number))
            self._pending_bytes -= _query_bytes(read)
            sends.append(self._send_answer(source, self._reply(read)))
        return Effects(send=tuple(sends))

    @property
    def _may_answer(self) -> bool:
        """Whether this cycle may send more answers."""
        return self._answered_bytes < _CYCLE_BYTES

    def _send_answer(self, source: str, answer: Answer) -> Send:
        self._answered_bytes += _QUERY_BYTES + len(answer.body)
        return Send(source, answer)

    # ---- as a follower -----------------------------------------------------------------------------------------------------------

    def _forward(self, reads: list[PendingRead]) -> Effects:
        self._forwarded_count += 1
        self._forwarded[self._forwarded_count] = PendingQueries(reads, self._end_slot)
        return sending(self._leader, ReadIndex(self._forwarded_count))

    def _read_index_reply(self, message: ReadIndexReply) -> Effects:
        if (reads := self._forwarded.pop(message.number, None)) is None:
            # The reply came too late, so the next ones may take longer.
            self._most_sweeps = min(2 * self._most_sweeps, _MAX_SWEEPS)
            return NOTHING
        if message.end_slot < reads.end_slot:
            raise InvariantViolation(
                f"{reads.end_slot} slots are executed here, and the leader knows {message.end_slot}: {OTHER_CLUSTER}"
            )
        return self._answer_at(message.end_slot, reads.queries)

    def _answer_executed(self) -> Effects:
        ready = [query for pending in self._waiting if pending.end_slot <= self._end_slot for query in pending.queries]
        self._waiting = [pending for pending in self._waiting if pending.end_slot > self._end_slot]
        return self._answer(ready)

    # ---- refusals and replies ----------------------------------------------------------------------------------------------------

    def _refuse_pending(self) -> Effects:
        """Refuse reads that depend on the former leader: it may not reply, and what it proposed may never be chosen."""
        reads = [*self._forwarded.values(), *self._waiting]
        self._forwarded.clear()
        self._waiting.clear()
        return self._refuse([query for pending in reads for query in pending.queries])

    def _refuse(self, queries: Sequence[PendingQuery]) -> Effects:
        """Tell the clients that this node cannot answer; they ask again, or another node."""
        self._pending_bytes -= sum(_query_bytes(query) for _, query in queries)
        return _cannot_answer([(source, query.number) for source, query in queries if isinstance(query, Read)])

    def _reply(self, read: Read) -> Answer:
        machine = self._executor.machines.get(read.machine)
        if machine is None:
            return _no_such_machine(read)
        return self._ask_machine(read.number, partial(machine.query, read.question))

    def _ask_machine(self, number: int, ask: Callable[[], bytes]) -> Answer:
        """Return a machine's answer, or its error; a query changes nothing, so an error concerns only its client."""
        try:
            body: object = ask()
            if not isinstance(body, bytes) or len(body) > _BODY_BYTES:
                raise ValueError(f"an answer of at most {_BODY_BYTES} bytes was expected")
        except BaseException as error:
            return _failed(number, error)
        return Answer(number, True, body, self._executor.end_slot)


class Demand:
    """Tells the leader once a second that clients read at this node, so that it sends its decisions promptly.

    The node sends a `ReadIndex`, which leaders of all releases understand. An older leader replies, and the node ignores the reply. If the
    message is lost, the leader sends its decisions with the next heartbeat (paxos/consensus/decision_broadcaster.py).
    """

    handles = (Read, ReadLog, ReadSlots, Following)

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._time = context.time
        # Empty if this node leads, or knows no leader.
        self._leader = ""
        self._next_report_at = 0

    def handle(self, source: str, message: Read | ReadLog | ReadSlots | Following) -> Effects:
        """Report a reader, unless the leader knows of one."""
        if isinstance(message, Following):
            self._leader, self._next_report_at = "" if message.leader == self._node else message.leader, 0
            return NOTHING
        if isinstance(message, Read) and message.linearizable and not message.waits:
            # The query handler asks the leader for this one, which counts as a report.
            return NOTHING
        if not self._leader or self._time.milliseconds < self._next_report_at:
            return NOTHING
        self._next_report_at = self._time.milliseconds + _REPEAT_MILLISECONDS
        return sending(self._leader, DEMAND)


def _failed(number: int, error: BaseException) -> Answer:
    """Return the answer for a query that no replica's machine can answer."""
    if isinstance(error, KeyboardInterrupt):
        raise error
    return Answer(number, False, f"the state machine cannot answer: {Raised.of(error)}".encode())


def _cannot_answer(askers: list[Asker]) -> Effects:
    """Tell the clients that this node cannot answer, but another one may."""
    return (
        Effects(send=tuple(Send(source, Answer(number, False, b"")) for source, number in askers))
        if askers
        else NOTHING
    )


def _no_such_machine(read: Read) -> Answer:
    """Return the answer for a query to an unknown machine: no other node has it either."""
    return Answer(read.number, False, f"no state machine is called {read.machine!r}".encode())
