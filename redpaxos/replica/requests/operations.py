"""Accept session operations on the leader and return their results.

The operations of one event loop iteration go to the proposer together. The handler does not store them: the log has the
operation, and the replica knows its session. The node that leads when an operation is executed sends the result. A
client that gets no result retries. Keep-alives need not go through the log while the leader can track them in memory
(replica/execution/session_leases.py). An exception is reported to the client only after the replicas have been compared
(replica/execution/consistency_check.py). The calls of a replicated class go to its runner
(replica/requests/classes.py).

A *run* is a sequence of consecutive operations of one session, with one body for each. A session's `end_number` is
above all its executed operations, so an operation with that number or a higher one is *new*. END_SLOT is the upper
bound of all numbers.
"""

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import assert_never, cast, get_args

from redpaxos.machines.kv.delays import names_delay_key
from redpaxos.machines.kv.hidden import DELAY_PREFIX
from redpaxos.machines.kv.traits import written_bytes
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, Effects, Send, sending, sending_local
from redpaxos.protocol.hooks import Flushing
from redpaxos.protocol.messages.keys import KEY_VALUE
from redpaxos.protocol.messages.local import Deposed, Elected, Executed, Following, KeepAlive, Propose, SendAfterCheck
from redpaxos.protocol.messages.wire import OVERLOADED, Call, CallDeclined, LeaderInfo, Result, ResultKind, Results
from redpaxos.protocol.values import Action, CloseSession, OpenSession, Operations, merge_operations
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.session_leases import SessionLeases
from redpaxos.replica.execution.sessions import KEPT_RESULT_COUNT, RESULT_BYTES, SESSION_COUNT, Session, raised_in
from redpaxos.replica.requests.classes import ClassQueue

_CLIENT_COUNT = 1000
# Every replica stores every session, so the session timeout is capped at one day.
_LONGEST_MILLISECONDS = 24 * 60 * 60 * 1000
_RESULT_BYTES = 24
# An allowance for the longest key and a few conditions.
_OVERHEAD_BYTES = 16 * 1024
# An operation that contains this text is examined in full.
_DELAY_KEY = DELAY_PREFIX.encode()
# Keep-alives skip the log only if the session's results fit in this size, which allows for a few operations that were
# sent together.
_KEEP_ALIVE_RESULT_BYTES = 8 * RESULT_BYTES

OperationMessage = Call | Executed | Elected | Deposed | Following


class OperationHandler(Flushing):
    """Handles the operations of sessions on one node."""

    handles = get_args(OperationMessage)

    def __init__(
        self,
        context: NodeContext,
        proposer: LogProposer,
        executor: Executor,
        classes: Mapping[str, ClassQueue] | None = None,
    ) -> None:
        # The calls of replicated classes go to these queues, and not to the proposer.
        self._classes = classes or {}
        self._context = context
        self._proposer = proposer
        self._executor = executor
        # The node to which clients are redirected; empty if no leader is known.
        self.leader = ""
        # ZERO while this node does not lead.
        self._ballot: Ballot = ZERO
        # The leases of the current or most recent term of leadership.
        self.leases = SessionLeases(executor.sessions)
        # The actions to propose in this cycle.
        self._new_actions: list[Action] = []
        # The operations proposed in this term and not yet executed, by session. A retry of one is not proposed again.
        self._in_flight: dict[int, set[int]] = {}
        # A cache of the last client, session and machine that passed the checks, valid until any other message arrives,
        # with the session's first new number and its operations in flight. A busy client sends hundreds of operations
        # per cycle.
        self._checked: tuple[str, int, str] | None = None
        self._first_new = 0
        self._checked_in_flight = set[int]()
        # The results of this cycle, by client.
        self._results: dict[str, list[Result]] = {}
        # This cycle's results that report an exception, each with its client.
        self._raised: list[tuple[str, Result]] = []

    @property
    def waiting_count(self) -> int:
        """The number of operations that this leader has accepted but not executed."""
        return sum(map(len, self._in_flight.values())) if self._ballot != ZERO else 0

    def handle(self, source: str, message: OperationMessage) -> Effects:
        """Accept operations, and collect the results to send."""
        if type(message) is Call and self._accept_single(source, message):
            return NOTHING
        # Any other message may invalidate the cached checks.
        self._checked = None
        match message:
            case Executed():
                if self._in_flight:
                    self._record_executed(message)
                # A successor responds for the slots chosen at its ballot, once it has executed them. If this node
                # responded, the client might read from the successor too early, and miss its own write.
                if message.ballot <= self._ballot:
                    for client, result in message.results:
                        self._queue_result(client, result)
                return NOTHING
            case Call():
                # Ignore a call for another incarnation of this node, which may already have executed it.
                return (
                    self._handle_call(source, message) if message.incarnation == self._context.incarnation else NOTHING
                )
            case Elected():
                self._ballot = message.ballot
                self.leases = SessionLeases(self._executor.sessions)
                self._in_flight = {}
                return self._announce()
            case Deposed():
                self._ballot = ZERO
                return NOTHING
            case Following():
                self.leader = message.leader
                return NOTHING
            case _:
                assert_never(message)

    def flush(self) -> Effects:
        """Propose all new actions together, and send the results. This runs before the proposer's flush."""
        taken = self._new_actions
        self._new_actions = []
        self._checked = None
        # A leader also proposes to expire the sessions that have been inactive for too long.
        if self._ballot != ZERO and self.leases.has_work(self._context.time.milliseconds):
            taken += self.leases.find_expired(self._context.time.milliseconds, self._proposer.advance_clock())
        if not (taken or self._results or self._raised):
            return NOTHING
        sends: list[Send] = []
        for client, results in self._results.items():
            # The result of a single operation is always one page, regardless of its size.
            is_single = len(results) == 1 and len(results[0].bodies) == 1
            pages = [tuple(results)] if is_single else _pages(results, self._context.settings.page_bytes)
            sends += [Send(client, Results(page, self._executor.end_slot)) for page in pages]
        raised = self._raised
        self._results = {}
        self._raised = []
        effects = Effects(send=tuple(sends), send_local=(Propose(merge_operations(taken)),) if taken else ())
        # Results that report an exception go to the consistency check, which sends them after comparing the replicas.
        return effects + sending_local(SendAfterCheck(tuple(raised))) if raised else effects

    def fits_fast_path(self, source: str, call: Call) -> bool:
        """Return whether this call is a single new operation of an open session.

        A leader with nothing in flight would simply propose such a call, so the fast path (replica/fast_path.py) may
        propose the call instead.
        """
        context = self._context
        if call.incarnation != context.incarnation or len(call.actions) != 1:
            return False
        run = call.actions[0]
        if type(run) is not Operations or len(run.bodies) != 1:
            return False
        body = run.bodies[0]
        if len(body) > context.settings.value_bytes or run.machine in self._classes or _DELAY_KEY in body:
            return False
        session = self._executor.sessions.find(run.session)
        if session is None or session.client != source:
            return False
        if not session.end_number <= run.number < END_SLOT:
            return False
        # Only flush() checks for expired sessions, and the fast path skips it, so the leases must have no pending work.
        return not self._executor.refusal(run.machine) and not self.leases.has_work(context.time.milliseconds)

    def record_proposed(self, call: Call) -> None:
        """Record that the fast path has proposed this call, so that it is not proposed again."""
        run = cast(Operations, call.actions[0])
        self._in_flight_of(run.session).add(run.number)

    def _queue_result(self, client: str, result: Result) -> None:
        """Queue a result, to be sent at the end of the event loop iteration."""
        if raised_in(result) is None:
            self._results.setdefault(client, []).append(result)
        else:
            self._raised.append((client, result))

    def _announce(self) -> Effects:
        """Notify the clients of open sessions that this node leads, so that they need not wait for a timeout."""
        leader_info = LeaderInfo(self._context.node, self._context.incarnation)
        clients = self._executor.sessions.clients(_CLIENT_COUNT)
        return Effects(send=tuple(Send(client, leader_info) for client in clients))

    def _accept_single(self, source: str, call: Call) -> bool:
        """Accept the common case: a single new operation of an open session. Return False for any other call."""
        if call.incarnation != self._context.incarnation or len(call.actions) != 1:
            return False
        run = call.actions[0]
        if type(run) is not Operations or len(run.bodies) != 1:
            return False
        if (source, run.session, run.machine) != self._checked and not self._check_session(source, run):
            return False
        number = run.number
        in_flight = self._checked_in_flight
        # A possible retry is left to _handle_call(), which looks up its result.
        if not self._first_new <= number < END_SLOT or number in in_flight:
            return False
        if len(run.bodies[0]) > self._context.settings.value_bytes or _DELAY_KEY in run.bodies[0]:
            return False
        in_flight.add(number)
        self._new_actions.append(run)
        return True

    def _check_session(self, source: str, run: Operations) -> bool:
        """Return whether this leader accepts new operations from this client and session for this machine.

        Cache a positive result, so that the client's next calls skip these checks.
        """
        session = self._executor.sessions.find(run.session)
        if session is None or session.client != source:
            return False
        if self._ballot == ZERO or self._executor.refusal(run.machine):
            return False
        # Overload and calls to replicated classes are left to _handle_call().
        if self._proposer.queue.size_bytes > self._context.settings.waiting_bytes or run.machine in self._classes:
            return False
        self._checked = source, run.session, run.machine
        self._first_new = session.end_number
        self._checked_in_flight = self._in_flight_of(run.session)
        return True

    def _in_flight_of(self, session: int) -> set[int]:
        """Return the mutable set of a session's in-flight operation numbers."""
        in_flight = self._in_flight.setdefault(session, set())
        sessions = self._executor.sessions
        if len(self._in_flight) > len(sessions):
            # Forget the sessions that have ended.
            self._in_flight = {
                number: numbers for number, numbers in self._in_flight.items() if sessions.find(number) is not None
            }
        return in_flight

    def _record_executed(self, message: Executed) -> None:
        """Stop tracking executed operations as in flight, because the session now has their results."""
        for _, result in message.results:
            if (numbers := self._in_flight.get(result.session)) is not None:
                numbers.difference_update(range(result.number, result.number + len(result.bodies)))
                if not numbers:
                    del self._in_flight[result.session]

    def _decline(self, client: str, attempt: int, reason: str) -> Effects:
        return sending(client, CallDeclined(attempt, reason, self.leader))

    def _handle_call(self, source: str, message: Call) -> Effects:
        """Propose a call's new actions, and respond to the rest."""
        if self._ballot == ZERO:
            return self._decline(source, message.attempt, "another node leads" if self.leader else "nobody leads")
        sessions = self._executor.sessions
        new_actions: list[Action] = []
        keep_alives: list[KeepAlive] = []
        count = 0
        for action in message.actions:
            session = None if isinstance(action, OpenSession) else sessions.find(action.session)
            match action:
                case Operations() if session is None and action.session > sessions.opened_count:
                    # Another leader may have opened the session. Or it belongs to a previous cluster, and another
                    # client may soon get its number.
                    return self._decline(source, message.attempt, "the leader does not know a session with this number")
                case Operations():
                    count += len(action.bodies)
                    if action.end_number > END_SLOT or count > KEPT_RESULT_COUNT:
                        # No correct client reaches such numbers or has this many unacknowledged results, and higher
                        # numbers cannot be decoded.
                        return self._decline(source, message.attempt, "too many operations")
                    unanswered = self._needing_log(source, session, action)
                    if action.machine in self._classes and session is not None and session.client == source:
                        # A slow method delays the log entry that would have extended the session, so renew its lease.
                        self.leases.renew(action.session)
                    # Operations without a machine name are keep-alives.
                    are_keep_alives = unanswered and not action.machine
                    if are_keep_alives and self._renews_without_log(action):
                        keep_alives += [KeepAlive(source, run) for run in unanswered]
                    else:
                        new_actions += unanswered
                case CloseSession():
                    if session is not None and session.client == source:
                        new_actions.append(action)
                case OpenSession() if len(sessions) >= SESSION_COUNT:
                    return self._decline(source, message.attempt, OVERLOADED)
                case OpenSession(client, nonce, expiry):
                    new_actions.append(OpenSession(client, nonce, min(expiry, _LONGEST_MILLISECONDS)))
                case _:
                    assert_never(action)
        refusal = self._queue_for_proposer(source, message.attempt, new_actions)
        # The query handler responds to these keep-alives once a quorum has confirmed that this node still leads.
        return refusal + sending_local(*keep_alives) if keep_alives else refusal

    def _queue_for_proposer(self, source: str, attempt: int, new_actions: list[Action]) -> Effects:
        """Queue these actions for the proposer, or decline them if the node is overloaded."""
        operations = [action for action in new_actions if isinstance(action, Operations)]
        is_overloaded = self._proposer.queue.size_bytes > self._context.settings.waiting_bytes
        calls = [run for run in operations if run.machine in self._classes]
        is_class_full = any(self._classes[run.machine].is_full for run in calls)
        if is_class_full or (is_overloaded and not all(map(_is_keep_alive, new_actions))):
            for run in operations:
                # The client is alive, so its session must not expire because of the overload.
                self.leases.renew(run.session)
            return self._decline(source, attempt, OVERLOADED)
        for run in operations:
            self._in_flight_of(run.session).update(range(run.number, run.end_number))
        for run in calls:
            self._classes[run.machine].add_calls(run)
        # Class calls now belong to their runners, which propose the changes. Everything else goes to the proposer.
        self._new_actions += [action for action in new_actions if getattr(action, "machine", "") not in self._classes]
        return NOTHING

    def _renews_without_log(self, run: Operations) -> bool:
        """Renew the session's lease in memory, or return False if these keep-alives must go through the log.

        The log is needed if the session has many acknowledged results, because only a logged operation can remove them.
        The log is also needed until a batch of this term has been executed, because an earlier leader may have proposed
        to expire the session.
        """
        if self._executor.leader_ballot != self._ballot:
            return False
        session = self._executor.sessions.find(run.session)
        if session is None or session.result_bytes > _KEEP_ALIVE_RESULT_BYTES:
            return False
        return self.leases.renew(run.session)

    def _needing_log(self, source: str, session: Session | None, run: Operations) -> Sequence[Operations]:
        """Return the operations that must go through the log, and respond to the others."""
        in_flight: AbstractSet[int] = self._in_flight.get(run.session, frozenset())
        # Usually the whole run is handled alike. Otherwise, its operations are examined one by one below.
        if not self._rejection_reason(run):
            if session is None or session.client != source:
                # The session has ended, or the client belongs to a previous cluster whose disks have all been replaced.
                self._queue_result(source, _expired(run))
                return ()
            if run.number >= session.end_number and in_flight.isdisjoint(range(run.number, run.end_number)):
                return (run,)
        new_actions: list[Operations] = []
        for index in range(len(run.bodies)):
            operation = run.part(index, index + 1)
            if (known := self._answer_without_log(source, session, operation)) is not None:
                self._queue_result(source, known)
            elif operation.number not in in_flight:
                new_actions.append(operation)
        return new_actions

    def _answer_without_log(self, source: str, session: Session | None, operation: Operations) -> Result | None:
        """Return the result of one operation if it is known without the log.

        It is known if the operation was executed or is invalid, or if its session has ended.
        """
        if session is not None:
            # The number belongs to another client's session, so this client's session is from a previous cluster.
            if session.client != source:
                return _expired(operation)
            # Look up the result before validating, because an earlier leader with higher limits may have accepted the
            # operation.
            if (result := session.result_of(operation)) is not None:
                return result
        if reason := self._rejection_reason(operation):
            return Result(operation.session, operation.number, ResultKind.REJECTED, (reason.encode(),))
        return None if session is not None else _expired(operation)

    def _rejection_reason(self, run: Operations) -> str:
        """Return why this operation must not be proposed, or an empty string. A keep-alive has no machine name."""
        reason = self._executor.refusal(run.machine) if run.machine else ""
        if reason:
            return reason
        limit = self._context.settings.value_bytes
        for body in run.bodies:
            if _DELAY_KEY in body and run.machine == KEY_VALUE and names_delay_key(body):
                return f"the keys under {DELAY_PREFIX!r} hold delayed proposals: use `redpaxos log cancel` instead"
            if len(body) <= limit:
                continue
            if reason := _why_too_large(run.machine, body, limit):
                return reason
        return ""


def _why_too_large(machine: str, body: bytes, limit: int) -> str:
    """Return the rejection reason for an operation that exceeds the limit, or an empty string if it is still allowed.

    For a key-value write, the limit applies only to the values. So an operation that exceeds the limit only because of
    its keys can be allowed.
    """
    # `size` counts only the values that a key-value command writes. If there are none, or the rest of the command is
    # too large, the limit applies to the whole operation.
    size = written_bytes(body) if machine == KEY_VALUE else 0
    if not size or len(body) - size > _OVERHEAD_BYTES:
        return f"the operation has {len(body)} bytes, at most {limit} are allowed"
    return f"the value has {size} bytes, at most {limit} are allowed" if size > limit else ""


def _is_keep_alive(action: Action) -> bool:
    """Return whether this action is only a keep-alive. Keep-alives are cheap, and accepted even under overload."""
    return isinstance(action, Operations) and not action.machine and not any(action.bodies)


def _expired(run: Operations) -> Result:
    """Return the result of operations whose session has ended."""
    return Result(run.session, run.number, ResultKind.EXPIRED, (b"",) * len(run.bodies))


def _pages(results: list[Result], page_bytes: int) -> list[tuple[Result, ...]]:
    """Split the results into pages. A page ends with the result that fills it."""
    pages: list[tuple[Result, ...]] = []
    page: list[Result] = []
    size = 0
    for result in results:
        # The bodies before `begin` are already in full pages. The sizes are estimates of the encoded size.
        begin = 0
        size += _RESULT_BYTES
        for index, body in enumerate(result.bodies, 1):
            size += len(body) + 1
            if size >= page_bytes:
                pages.append((*page, _part(result, begin, index)))
                page = []
                size = 0
                begin = index
        if begin < len(result.bodies):
            page.append(_part(result, begin, len(result.bodies)) if begin else result)
    return [*pages, tuple(page)] if page else pages


def _part(result: Result, begin: int, end: int) -> Result:
    """Return the part of a result that covers the operations from index `begin` up to `end`."""
    return Result(result.session, result.number + begin, result.kind, result.bodies[begin:end])
