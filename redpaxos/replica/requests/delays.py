"""Accept and cancel delayed proposals, and append their values when they are due.

A request becomes a step in the log (machines/kv/delays.py). Once the leader has executed its own step, its state is the
proof for the answer. Steps are idempotent, so every node keeps a published request until it is executed, and a new
leader proposes what it still has. Once the id is in the log, the request gets the answer of any retry.

A value leaves in three *rounds*: it is released, appended, and forgotten. Each round depends only on executed state, so
a new leader continues it. The first makes a cancellation certain, even if a deposed leader's append is chosen late. The
id makes the second happen once. Each append names its predecessor, so a lost slot changes no order. If the leader's
time goes back between the first two rounds, a released value waits for its time again. A cancellation then appends it
immediately, even before values that were due earlier, because it could otherwise get no answer.

propose_each() and `log import` send *chains*, in which each append names its predecessor's id. A leader stops a chain
at the id of a delayed value, because the release could give that id another value before the chain does.

Replicas keep other proposals from taking a waiting id (execution/appender.py). An id is still *taken* if its entry came
just before its value was stored, or under release 15. Such a value is forgotten.
"""

from itertools import filterfalse, islice, takewhile
from typing import Any, Literal, NamedTuple, assert_never, get_args

import msgspec

from redpaxos.machines.kv.delays import Advance, Cancel, Held, Hold, Status, Step, Ticket
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.command_checks import has_values, rejection_reason
from redpaxos.protocol.effects import NOTHING, Announcement, Effects, StartTimer, merge_effects, sending, sending_local
from redpaxos.protocol.messages.keys import KEY_VALUE, encode
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    DelayDropped,
    DelaysExecuted,
    Deposed,
    Elected,
    Expired,
    JsonDelay,
    Propose,
)
from redpaxos.protocol.messages.log import (
    END_DUE,
    CheckDelays,
    Delay,
    DelayMany,
    DelaysChecked,
    DelayStatus,
    EraseEntries,
)
from redpaxos.protocol.messages.reads import RESTORING
from redpaxos.protocol.messages.wire import DISK_FULL, OVERLOADED
from redpaxos.protocol.published.address import Address
from redpaxos.protocol.published.announcements import addressed_rejection, as_replies, cancelled_reason
from redpaxos.protocol.published.json_text import is_same_json
from redpaxos.protocol.releases import DELAYED_ID_RELEASE
from redpaxos.protocol.store.damage import DamagedValueError
from redpaxos.protocol.values import Action, Append, Operations, Part, value_digest
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.command_responses import CommandResponder
from redpaxos.replica.requests.size_limit import excess_of
from redpaxos.replica.requests.verdicts import decide

DelayMessage = Delay | DelayMany | CheckDelays | JsonDelay | DelaysExecuted | EraseEntries | Elected | Deposed | Expired

SWEEP = "sweep delays"
# These bound the requests in flight, and a round. Other proposals wait behind no more than that.
_COUNT = 250
_ROUND_BYTES = 512 * 1024
_REQUEST_BYTES = 512
# A new leader looks up this many waiting ids in the log at each heartbeat.
_CHECK_COUNT = 2000
# The number of a request's step is a digest, which is odd.
_ROUND_NUMBER = 0
# A released value is further from its due time than this only if the clocks were set back.
_SKEW_MILLISECONDS = 3000
_NO_TIME = "unknown: no majority of the members agrees on the time: correct their clocks, and start any that is down"
_NO_ENTRY = "unknown: the value is due, but is not yet in the log"
_FULL = (
    "unknown: the delayed proposals fill their limit of {:,} bytes, with {:,} waiting values and with the cancelled "
    "ids, which count until a day after their due times: "
    "raise the quota well above {:,} bytes with `redpaxos quota set SIZE`"
)


class _Request(NamedTuple):
    delay: Delay
    # A published request has no client.
    client: str
    reply: str
    deadline: float


def _append(command_id: str, held: Held, after: str = "", due: int = 0) -> Append:
    return Append(command_id, (held.value,), after=after, parts=(Part(held.stream, 1),) if held.stream else (), due=due)


def _append_of(delay: Delay) -> Append:
    return _append(delay.id, Held(delay.stream, delay.value or b"null"))


def _action(number: int, step: Step) -> Operations:
    return Operations(0, number, 0, KEY_VALUE, (encode(step),))


class DelayHandler:
    """Handles delayed proposals on a node that may lead."""

    handles = get_args(DelayMessage)

    def __init__(
        self, context: NodeContext, replica: Replica, proposer: LogProposer, responder: CommandResponder
    ) -> None:
        self._context = context
        self._replica = replica
        self._clock = proposer.majority_clock
        self._responder = responder
        self._delays = replica.executor.delays
        self._restore = replica.executor.restore_state
        # The leader acts once all slots below this one are executed; END_SLOT while this node does not lead.
        self._ready_slot = END_SLOT
        # Requests by their digest, which is the same on every node, and is the number of their step.
        self._queued: dict[int, _Request] = {}
        self._proposed: dict[int, _Request] = {}
        self._size_bytes = 0
        self._is_in_round = False
        # The first id that this term has yet to look up, or None after the last.
        self._unchecked_id: str | None = ""
        responder.is_delayed = self._has_ticket

    def report(self) -> dict[str, Any]:
        """Return how much waits, and for how long the first value has been due; nothing if the queue is empty."""
        totals = self._delays.totals
        if self._restore.is_unfinished or not totals.size_bytes:
            return {}
        now = self._clock.time_for_next_batch()
        overdue = next((now - due for due, _ in self._delays.due(now)), 0)
        figures = {"count": totals.count, "bytes": totals.size_bytes, "limit_bytes": self._delays.limit_bytes}
        return {"delayed": figures | {"overdue_seconds": overdue // 1000}}

    def handle(self, source: str, message: DelayMessage) -> Effects:
        """Keep or answer requests, and propose what can be proposed."""
        try:
            return self._handle(source, message)
        except DamagedValueError:
            # The effects of this call are lost, so nothing may wait for them.
            self._start_over()
            raise

    def _handle(self, source: str, message: DelayMessage) -> Effects:
        match message:
            case Expired() if message.timer == HEARTBEAT:
                return self._propose_requests() + self._begin_round()
            case Expired():
                return self._sweep() if message.timer == SWEEP else NOTHING
            case Delay() | DelayMany():
                return self._keep_all(message.delays if isinstance(message, DelayMany) else (message,), source)
            case CheckDelays():
                return self._check(message, source) + self._begin_round() if self._may_propose() else NOTHING
            case JsonDelay():
                return self._keep(message.delay, "", message.reply) + self._propose_requests()
            case DelaysExecuted():
                answers = merge_effects(list(map(self._executed, message.numbers)))
                return answers + self._propose_requests() + self._begin_round()
            case EraseEntries():
                return self._begin_round()  # A copy of an entry may still wait under its id.
            case Elected() | Deposed():
                self._ready_slot = message.free_slot if isinstance(message, Elected) else END_SLOT
                self._start_over()
                return self._sweep_later()
            case _:
                assert_never(message)

    @property
    def _leads(self) -> bool:
        return self._ready_slot < END_SLOT

    @property
    def _keeps_ids(self) -> bool:
        return self._replica.executor.release >= DELAYED_ID_RELEASE

    def _may_propose(self) -> bool:
        """Return whether this node leads, knows what earlier leaders did, and knows the time after a clock's step."""
        return self._replica.next_slot >= self._ready_slot and not self._clock.awaits_readings()

    def _start_over(self) -> None:
        self._queued = self._proposed | self._queued
        self._proposed = {}
        self._is_in_round = False
        self._unchecked_id = ""

    def _is_in_log(self, command_id: str) -> bool:
        return self._replica.appender.revision_of(command_id) >= self._replica.horizon.first_id_revision

    def _has_ticket(self, command_id: str) -> bool:
        return self._delays.ticket(command_id).status is not Status.ABSENT

    def _is_known(self, command_id: str) -> bool:
        return self._has_ticket(command_id) or self._is_in_log(command_id)

    # ---- requests ----------------------------------------------------------------------------------------------------

    def _keep_all(self, delays: tuple[Delay, ...], client: str) -> Effects:
        if not self._leads:
            return NOTHING
        return merge_effects([*[self._keep(each, client, "") for each in delays], self._propose_requests()])

    def _check(self, message: CheckDelays, client: str) -> Effects:
        """Tell a client how many of its leading requests would succeed. That may change before it sends them."""
        count = len(list(takewhile(self._would_accept, message.delays)))
        return sending(client, DelaysChecked(message.number, count, self._clock.time_for_next_batch()))

    def _would_accept(self, delay: Delay) -> bool:
        append = _append_of(delay)
        if rejection_reason(append, self._context.settings, allows_headers=True):
            return False
        if self._is_in_log(delay.id):
            return self._responder.is_retry_of_entry(append)
        ticket = self._delays.ticket(delay.id)
        return not self._delays.is_full if ticket.status is Status.ABSENT else self._is_retry(delay, ticket)

    def _is_retry(self, delay: Delay, ticket: Ticket) -> bool:
        """Return whether a proposal repeats the one that is waiting or cancelled under its id."""
        if ticket.status is Status.CANCELLED:
            return not self._keeps_ids or ticket.is_cancellation_of(Held(delay.stream, delay.value), delay.at)
        held = self._delays.held(delay.id, ticket)
        return held.stream == delay.stream and is_same_json(held.value, delay.value)

    def _keep(self, delay: Delay, client: str, reply: str) -> Effects:
        number = value_digest(encode((delay, client, reply)))
        if number in self._queued or number in self._proposed:
            return NOTHING
        timeout_milliseconds = 1000 * self._context.settings.request_timeout_seconds
        request = _Request(delay, client, reply, self._context.time.milliseconds + timeout_milliseconds)
        if reason := self._why_refused(request):
            return _refusal(request, reason) if self._responder.answers_json_channels() else NOTHING
        self._queued[number] = request
        self._size_bytes += _REQUEST_BYTES + len(delay.value)
        return self._sweep_later() if len(self._queued) == 1 else NOTHING

    def _why_refused(self, request: _Request) -> str:
        context = self._context
        if self._size_bytes > context.settings.waiting_bytes:
            self._responder.overloaded_count += not request.client and self._responder.answers_json_channels()
            return f"unknown: {OVERLOADED}"
        # Waiting values may use half of the disk reserve, like the other small writes (protocol/room.py).
        is_disk_full = context.room.refuses_entries and context.room.is_exhausted
        if is_disk_full and request.delay.value and not self._is_known(request.delay.id):
            return f"unknown: {DISK_FULL}"
        append = _append_of(request.delay)
        if request.client:
            # An earlier leader with a higher limit may have accepted the value.
            reason = rejection_reason(append, context.settings, allows_headers=True)
            return f"unknown: {reason}" if reason and self._may_be_retry(append.id) else reason
        excess = excess_of(context, append, lambda command: self._may_be_retry(command.id))
        return str(decide(append, excess)) if excess else ""

    def _may_be_retry(self, command_id: str) -> bool:
        return self._replica.next_slot < self._ready_slot or self._is_known(command_id)

    def _take(self, number: int) -> _Request:
        request = self._proposed.pop(number, None) or self._queued.pop(number)
        self._size_bytes -= _REQUEST_BYTES + len(request.delay.value)
        return request

    def _sweep_later(self) -> Effects:
        timer = StartTimer(SWEEP, self._context.settings.request_timeout_seconds / 3)
        return Effects(timers=(timer,)) if self._queued and not self._leads else NOTHING

    def _sweep(self) -> Effects:
        """Drop the requests that no leader has taken in time."""
        now = self._context.time.milliseconds
        expired = [self._take(number) for number, each in list(self._queued.items()) if each.deadline <= now]
        reason = "unknown: no leader has taken the request in time"
        refusals = [_refusal(request, reason) for request in expired if self._owes_answer(request)]
        return merge_effects([*refusals, self._sweep_later()])

    def _owes_answer(self, request: _Request) -> bool:
        """Return whether a dropped request may have no other answer. A copy can arrive after its own step."""
        if request.client:
            return False  # The client repeats its request, and the next leader answers.
        if self._responder.answers_json_channels():
            return True
        is_missing = bool(request.delay.value) and not self._is_known(request.delay.id)
        return is_missing and not self._responder.defers_to_leader()

    def _propose_requests(self) -> Effects:
        if not (self._queued and self._may_propose()):
            return NOTHING
        now = self._clock.time_for_next_batch()
        parts = []
        for number, request in list(islice(self._queued.items(), _COUNT - len(self._proposed))):
            actions, report = self._actions_for(number, request.delay, now)
            if actions:
                self._proposed[number] = self._queued.pop(number)
                parts += [report, sending_local(Propose(actions))]
            elif request.deadline <= self._context.time.milliseconds:
                # Later requests would wait behind it. A value waits for the clocks, and a cancellation for the entry.
                self._take(number)
                if request.delay.value or not request.client:  # A client repeats its cancellation.
                    parts.append(_refusal(request, _NO_TIME if request.delay.value else _NO_ENTRY))
        return merge_effects(parts)

    def _actions_for(self, number: int, delay: Delay, now: int) -> tuple[tuple[Action, ...], Effects]:
        """Return a request's actions, or none if it has to wait. Also return any report of a dropped value."""
        if self._is_in_log(delay.id):
            # This step also tells the other nodes to drop their copies.
            return (_action(number, Advance(forgotten=[delay.id])),), self._report_if_dropped(delay.id)
        if delay.value:
            start = now if delay.at else self._clock.start_of_delay()
            if start is None:
                return (), NOTHING
            # The keys have room for no later time.
            due = min(max(delay.at, start + delay.milliseconds), END_DUE)
            hold = Hold(delay.id, due, Held(delay.stream, delay.value), delay.at if delay.at < due else 0)
            return (_action(number, hold),), NOTHING
        cancel = _action(number, Cancel(delay.id, min(now, END_DUE)))
        ticket = self._delays.ticket(delay.id)
        if ticket.status is not Status.RELEASED:
            return (cancel,), NOTHING
        # A cancellation that is too late waits for the entry, so that an erasure which follows it finds that entry.
        if ticket.due <= now + _SKEW_MILLISECONDS:
            return (), NOTHING
        return (self._released(delay.id, ticket), cancel), NOTHING

    def _executed(self, number: int) -> Effects:
        if number == _ROUND_NUMBER:
            self._is_in_round = False
        if number in self._queued and not self._leads:
            self._take(number)
        # Only this leader's own step counts. An earlier one may be that of an equal request, and so out of date.
        if number not in self._proposed:
            return NOTHING
        answer = self._answer(self._proposed[number])
        if answer is None:
            self._queued[number] = self._proposed.pop(number)
            return NOTHING
        self._take(number)
        return answer

    def _answer(self, request: _Request) -> Effects | None:
        """Return the answer that the executed state proves, or None if the request needs another step."""
        delay = request.delay
        if self._restore.is_unfinished:
            return _refusal(request, f"unknown: {RESTORING}")
        ticket = self._delays.ticket(delay.id)
        if self._is_in_log(delay.id):
            if ticket.status is not Status.ABSENT:
                return None  # The entry was in flight when this request stored its value.
            return self._answer_retry(request) if delay.value else _state(request, "committed")
        if delay.value:
            return self._answer_proposal(request, ticket)
        if ticket.status is Status.CANCELLED:
            return _state(request, "cancelled")
        return _state(request, "absent") if ticket.status is Status.ABSENT else None

    def _answer_retry(self, request: _Request) -> Effects:
        """Answer a proposal whose id is in the log."""
        append = _append_of(request.delay)
        if not request.client:
            return self._responder.announce_retry(append, request.reply)
        is_retry = self._responder.is_retry_of_entry(append)
        return sending(request.client, DelayStatus(request.delay.number, "committed", is_retry=is_retry))

    def _answer_proposal(self, request: _Request, ticket: Ticket) -> Effects | None:
        delays = self._delays
        if ticket.status is Status.ABSENT:
            reason = _FULL.format(delays.limit_bytes, delays.totals.count, 2 * delays.totals.size_bytes)
            return _refusal(request, reason) if delays.is_full else None
        is_cancelled = ticket.status is Status.CANCELLED
        if self._is_retry(request.delay, ticket):
            return _state(request, "cancelled") if is_cancelled else _state(request, "waiting", ticket.due)
        if is_cancelled:
            return _refusal(request, cancelled_reason(request.delay.id), "cancelled")
        return _refusal(request, f"another value or stream waits under the id {request.delay.id!r}", "waiting")

    # ---- the release -------------------------------------------------------------------------------------------------

    def _begin_round(self) -> Effects:
        """Move each of the first due values one round on."""
        if self._restore.is_unfinished:
            self._unchecked_id = ""
            return NOTHING
        if self._is_in_round or not (self._delays.totals.size_bytes and self._may_propose()):
            return NOTHING
        self._check_ids()
        step = Advance()
        appends: list[Append] = []
        # The next values are released while the former ones are appended, so each kind has its own bound.
        released_bytes = 0
        appended_bytes = 0
        due_count = _COUNT if self._context.room.may_append else 0
        for _, command_id in islice(self._delays.due(self._clock.time_for_next_batch()), due_count):
            ticket = self._delays.ticket(command_id)
            if ticket.status is Status.CANCELLED or self._is_in_log(command_id):
                step.forgotten.append(command_id)
            elif ticket.status is Status.WAITING:
                step.released.append(command_id)
                released_bytes += self._delays.size_of(command_id, ticket)
            elif step.released or appended_bytes >= _ROUND_BYTES:
                break  # This value must not overtake one that is due earlier, and has to wait for the next round.
            else:
                # The appends may span slots, and a failover may lose only the first of those.
                appends.append(self._released(command_id, ticket, after=appends[-1].id if appends else ""))
                appended_bytes += self._delays.size_of(command_id, ticket)
            if released_bytes >= _ROUND_BYTES:
                break
        step.forgotten.extend(self._taken_ids(set(step.forgotten)))
        if not (appends or step.released or step.forgotten):
            return NOTHING
        self._is_in_round = True
        reports = list(map(self._report_if_dropped, step.forgotten))
        return merge_effects([*reports, sending_local(Propose((*appends, _action(_ROUND_NUMBER, step))))])

    def _check_ids(self) -> None:
        """Find the taken ids that this replica has not seen, because of a restart, a snapshot or a restore."""
        if self._unchecked_id is not None:
            ids = list(islice(self._delays.ids_from(self._unchecked_id), _CHECK_COUNT))
            self._delays.note_entries(filter(self._is_in_log, ids))
            self._unchecked_id = ids[-1] if len(ids) == _CHECK_COUNT else None

    def _taken_ids(self, forgotten: set[str]) -> list[str]:
        """Return further ids to forget. If such an id expired before its value is due, that value would be appended."""
        ids = [each for each in islice(self._delays.taken, _COUNT) if each not in forgotten]
        for each in filterfalse(self._is_in_log, ids):
            del self._delays.taken[each]
        return [each for each in ids if each in self._delays.taken]

    def _released(self, command_id: str, ticket: Ticket, after: str = "") -> Append:
        self._responder.has_released = True
        due = ticket.requested_due if self._keeps_ids else 0
        return _append(command_id, self._delays.held(command_id, ticket), after, due)

    def _report_if_dropped(self, command_id: str) -> Effects:
        """Report a value that is about to be forgotten, if the entry with its id has another one."""
        ticket = self._delays.ticket(command_id)
        if ticket.status in (Status.ABSENT, Status.CANCELLED):
            return NOTHING
        append = _append(command_id, self._delays.held(command_id, ticket))
        if has_values(append, self._replica.appender.find(append)):
            return NOTHING
        rejections = addressed_rejection(Address(command_id), "another entry has taken the id of this delayed proposal")
        return Effects(announce=rejections, send_local=(DelayDropped(command_id),))


def _state(request: _Request, status: Literal["waiting", "committed", "cancelled", "absent"], due: int = 0) -> Effects:
    delay = request.delay
    if request.client:
        return sending(request.client, DelayStatus(delay.number, status, due))
    text = {"id" if delay.value else "cancel": delay.id, "status": status} | ({"due": due} if due else {})
    return Effects(announce=as_replies(Announcement("", msgspec.json.encode(text)), (request.reply,)))


def _refusal(request: _Request, reason: str, status: Literal["waiting", "cancelled", "refused"] = "refused") -> Effects:
    delay = request.delay
    if request.client:
        return sending(request.client, DelayStatus(delay.number, status, reason=reason))
    address = Address(delay.id, reply=request.reply) if delay.value else Address(reply=request.reply, cancel=delay.id)
    return Effects(announce=addressed_rejection(address, reason))
