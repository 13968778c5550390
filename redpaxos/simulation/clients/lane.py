"""Send the requests of a simulated client, one after the other.

Each request is a generator that yields how long it waits, so it reads like the code of the threaded client. Both use
paxos/client/request.py for commands and paxos/client/session.py for operations.

    propose, decide, query      a request to the log or to a decree
    members                     a request to decide on a membership; `key` is its number
    read                        a page of the log, from any node that answers
    call, ask, ask-stale, watch an operation on a state machine, or a query; `key` is the state machine
    door, door-decree, door-ask a message on the JSON channel, without waiting for the answer
    garbage                     a malformed payload
"""

from collections import deque
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial
from random import Random
from typing import TypeVar

from msgspec import Struct

from redpaxos.paxos.client.operation import OperationOutcome
from redpaxos.paxos.client.request import ClientRequest, ProposerId
from redpaxos.paxos.effects import EVERYONE, PROPOSERS, Effects, StartTimer
from redpaxos.paxos.groups import LOG, decree_group, members_group
from redpaxos.paxos.json_channels import PROPOSE
from redpaxos.paxos.messages.decrees import FORGOTTEN_REASON, ForgetDecrees
from redpaxos.paxos.messages.local import Expired
from redpaxos.paxos.messages.reads import Answer, Read
from redpaxos.paxos.messages.wire import FindLeader, LeaderInfo, LogPage, Outcome, OutcomeKind, Query, ReadLog, Submit, WireMessage
from redpaxos.paxos.values import Command
from redpaxos.simulation.checkers.invariants import Invariants
from redpaxos.simulation.checkers.recorded_request import RecordedRequest
from redpaxos.simulation.clients.connection import SimulatedConnection, SimulatedSession
from redpaxos.simulation.scenarios.plan import CHANNELS, MACHINE_VERBS, ClientPlan, Request
from redpaxos.simulation.world.world import World
from redpaxos.transport.base import TransportDownError, TransportError

_LOCATE_SECONDS = 0.3
_ATTEMPT_SECONDS = 1.0
_PAUSE_SECONDS = 0.05
_LAST_ANSWER_SECONDS = 2.0
_BURST_ASK_COUNT = 8
_ASKS_A_SECOND = 10

Heard = tuple[str, WireMessage | OperationOutcome]
Result = TypeVar("Result")
Wait = Generator[float, Heard | None, Result]
"""Yields until when it waits. It is sent what arrived, or None if that time is over."""

JSON_CHANNEL_VERBS = ("door", "door-decree", "door-ask", "garbage")


class ClientContext(Struct):
    """What all lanes of a client share."""

    plan: ClientPlan
    world: World
    connection: SimulatedConnection
    session: SimulatedSession
    # Yields numbers that the client has never used.
    numbers: Iterator[int]
    chance: Random
    invariants: Invariants
    told: list[RecordedRequest] = []
    # The proposer to ask next, and the node to read from next.
    proposer: ProposerId | None = None
    reader: str = ""


class Lane:
    """Run some requests of a client, one after the other."""

    def __init__(self, context: ClientContext, requests: tuple[Request, ...], done: Callable[[], None]) -> None:
        self._context = context
        self._requests = requests
        self._done = done
        self._world = context.world
        # Returns whether the running request expects a message; then the expected messages that it has not taken yet.
        self._expected: Callable[[str, WireMessage], bool] = _expect_nothing
        self._arrived: deque[Heard] = deque()
        self._running: Wait[None] | None = None
        self._is_waiting = False
        # Incremented at each wait, so that the timeout of an earlier wait is ignored.
        self._wait_number = 0

    @property
    def is_done(self) -> bool:
        """Return whether all requests have ended."""
        return self._running is None

    def start(self) -> None:
        """Send the first request."""
        self._running = self._run_requests()
        self._resume(None)

    def hear(self, group: str, source: str, message: WireMessage) -> None:
        """Take a message if the running request expects it."""
        if self._expected(group, message):
            self._take((source, message))

    # ---- running the generator ---------------------------------------------------------------------------------------------------

    def _take(self, heard: Heard) -> None:
        if self._is_waiting:
            self._resume(heard)
        else:
            self._arrived.append(heard)

    def _resume(self, heard: Heard | None) -> None:
        """Run the request until it waits again, after passing it what arrived."""
        assert self._running is not None
        self._wait_number += 1
        number = self._wait_number
        self._is_waiting = False
        try:
            until = self._running.send(heard)
        except StopIteration:
            self._running, self._expected = None, _expect_nothing
            self._done()
            return

        def over() -> None:
            if number == self._wait_number and self._running is not None:
                self._resume(None)

        self._world.at(max(until, self._world.now), over)

    def _expect(self, expected: Callable[[str, WireMessage], bool]) -> None:
        """Collect only these messages from now on."""
        self._expected = expected
        self._arrived.clear()

    def _next(self, until: float) -> Wait[Heard | None]:
        """Return the next expected message, or None if the time is over."""
        if self._arrived:
            return self._arrived.popleft()
        if until <= self._world.now:
            return None
        self._is_waiting = True
        return (yield until)

    def _pause(self, until: float) -> Wait[None]:
        yield until

    # ---- requests ----------------------------------------------------------------------------------------------------------------

    def _run_requests(self) -> Wait[None]:
        for request in self._requests:
            if request.at > self._world.now:
                yield from self._pause(request.at)
            while (yield from self._serve(request)) is not OutcomeKind.DONE and request.until_done:
                yield from self._pause(self._world.now + _PAUSE_SECONDS)

    def _serve(self, request: Request) -> Wait[OutcomeKind | None]:
        """Send a request once, and record its result."""
        record = RecordedRequest(self._context.plan.name, request, self._world.moment())
        self._context.told.append(record)
        self._note(f"wants {request.verb} {request.key} {request.id}")
        if request.verb in JSON_CHANNEL_VERBS:
            self._publish_json(request)
            return None
        match request.verb:
            case "read":
                outcome = yield from self._read(request, record)
            case "call":
                outcome = yield from self._call(request, record)
            case "ask" | "ask-stale" | "watch":
                outcome = yield from self._query_machine(request, record)
            case _:
                outcome = yield from self._ask(request, record)
        self._end(record, outcome)
        return outcome

    def _end(self, record: RecordedRequest, outcome: OutcomeKind) -> None:
        record.outcome, record.responded = outcome, self._world.moment()
        record.chosen_through = self._context.invariants.group(LOG).chosen_through
        self._note(f"was told {outcome.name} for {record.request.verb} {record.request.key} {record.request.id}")
        if outcome is OutcomeKind.NOT_DONE and record.request.verb in ("propose", "decide", "members"):
            self._context.invariants.note_not_done(group_of(record.request), record.request.id)

    def _note(self, what: str) -> None:
        self._world.note(self._context.plan.name, what)

    def _publish_json(self, request: Request) -> None:
        """Publish a JSON message or a malformed payload."""
        if request.verb in ("door", "door-decree"):
            self._context.invariants.note_command(group_of(request), Command(request.id, request.value))
        channel = request.key if request.verb == "garbage" else CHANNELS.json_channel(PROPOSE)
        try:
            self._context.connection.endpoint.publish(channel, _json_payload(request))
        except TransportError:
            self._note("could not publish")

    # ---- commands ----------------------------------------------------------------------------------------------------------------

    def _ask(self, request: Request, record: RecordedRequest) -> Wait[OutcomeKind]:
        """Run a proposal or query until it has an outcome or its time is over."""
        context = self._context
        command = None if request.verb in ("query", "forget") else Command(request.id, request.value)
        if command is not None:
            context.invariants.note_command(group_of(request), command)
        attempts: list[int] = []
        client_request = ClientRequest(
            group_of(request), request.id, command, _recording(context.numbers, attempts), only_node=context.plan.node
        )
        began = self._world.now
        deadline = began + request.timeout
        self._expect(lambda group, message: isinstance(message, LeaderInfo) or _is_answer(client_request, group, message))
        timers: dict[str, float] = {}
        yield from self._perform(client_request, client_request.begin(context.proposer), timers)
        while client_request.outcome is None and self._world.now < deadline:
            heard = yield from self._next(min([deadline, *timers.values()]))
            if heard is not None and isinstance(heard[1], LeaderInfo | Outcome):
                yield from self._perform(client_request, client_request.handle(heard[0], heard[1]), timers)
            for timer in [name for name, due in timers.items() if due <= self._world.now]:
                del timers[timer]
                yield from self._perform(client_request, client_request.handle(context.plan.name, Expired(timer)), timers)
        context.proposer = client_request.proposer
        self._check_pace(len(attempts), self._world.now - began)
        if client_request.outcome is None:
            return OutcomeKind.UNKNOWN if client_request.open_attempts else OutcomeKind.NOT_DONE
        if client_request.outcome.reason == FORGOTTEN_REASON:
            # This request may be the one that was decided.
            return OutcomeKind.UNKNOWN
        if request.verb == "forget" and client_request.outcome.kind is OutcomeKind.DONE:
            # Once only, so that some actors miss it.
            with suppress(TransportError):
                context.connection.send(EVERYONE, LOG, ForgetDecrees(0, (request.key,)))
        record.entries = client_request.outcome.entries
        return client_request.outcome.kind

    def _perform(self, client_request: ClientRequest, effects: Effects, timers: dict[str, float]) -> Wait[None]:
        """Send the messages of a client request, and keep its timers."""
        for timer in effects.timers:
            timers.pop(timer.name, None)
            if isinstance(timer, StartTimer):
                jitter_seconds = self._context.chance.random() * timer.jitter_seconds if timer.jitter_seconds else 0.0
                timers[timer.name] = self._world.now + timer.after_seconds + jitter_seconds
        for send in effects.send:
            try:
                self._context.connection.send(
                    send.target, LOG if isinstance(send.message, FindLeader) else client_request.group, send.message
                )
            except TransportDownError:
                if isinstance(send.message, Submit | Query):
                    client_request.mark_unsent(send.message.attempt)
            except TransportError:
                yield from self._pause(self._world.now + _PAUSE_SECONDS)

    def _check_pace(self, ask_count: int, seconds: float) -> None:
        """Check that a client that is rejected repeatedly pauses between its attempts."""
        if ask_count > _BURST_ASK_COUNT + _ASKS_A_SECOND * seconds:
            self._context.invariants.fail(
                "progress", f"{self._context.plan.name} asked {ask_count} times in {seconds:.3f} s without a pause"
            )

    # ---- state machines ----------------------------------------------------------------------------------------------------------

    def _call(self, request: Request, record: RecordedRequest) -> Wait[OutcomeKind]:
        """Have an operation executed through the session."""
        context = self._context
        context.invariants.note_operation(request.key, request.value)
        self._expect(_expect_nothing)
        ticket = context.session.submit(request.key, request.value, lambda outcome: self._take(("", outcome)))
        heard = yield from self._next(self._world.now + request.timeout)
        if heard is None:
            context.session.give_up(ticket)
            heard = self._arrived.popleft()
        assert isinstance(heard[1], OperationOutcome)
        record.body = heard[1].body
        return heard[1].kind

    def _query_machine(self, request: Request, record: RecordedRequest) -> Wait[OutcomeKind]:
        """Query a state machine on one node, or on any node that answers, until a node knows the answer."""
        context = self._context
        deadline, patience = self._world.now + request.timeout, context.plan.patience_seconds
        read = Read(next(context.numbers), request.key, request.value, request.verb == "ask", request.verb == "watch")
        while self._world.now < deadline:
            target = request.node or context.reader or (yield from self._find_reader(deadline))
            if not target:
                continue
            self._expect(lambda group, message: isinstance(message, Answer) and message.number == read.number)
            until = deadline if read.waits else min(deadline, self._world.now + patience)
            heard = yield from self._sent(target, LOG, read, until)
            if heard is not None and isinstance(heard[1], Answer):
                if heard[1].known:
                    record.body = heard[1].body
                    return OutcomeKind.DONE
                yield from self._pause(self._world.now + _PAUSE_SECONDS)
            patience = min(2 * patience, _LAST_ANSWER_SECONDS)
            context.reader = ""
        return OutcomeKind.NOT_DONE

    # ---- reading the log ---------------------------------------------------------------------------------------------------------

    def _read(self, request: Request, record: RecordedRequest) -> Wait[OutcomeKind]:
        """Read a page of the log, from any node that answers."""
        context = self._context
        deadline = self._world.now + request.timeout
        while self._world.now < deadline:
            target = request.node or context.plan.node or context.reader or (yield from self._find_reader(deadline))
            if not target:
                continue
            query = ReadLog(context.chance.getrandbits(60), int(request.value), waits=bool(request.id))
            self._expect(partial(_is_page, query.number))
            heard = yield from self._sent(target, group_of(request), query, min(deadline, self._world.now + _ATTEMPT_SECONDS))
            if heard is not None and isinstance(heard[1], LogPage):
                record.entries = heard[1].entries
                return OutcomeKind.DONE
            context.reader = ""
        return OutcomeKind.NOT_DONE

    def _find_reader(self, deadline: float) -> Wait[str]:
        """Find a node that knows the log. Return an empty string if none answers in time."""
        self._expect(lambda group, message: isinstance(message, LeaderInfo))
        heard = yield from self._sent(PROPOSERS, LOG, FindLeader(), min(deadline, self._world.now + _LOCATE_SECONDS))
        self._context.reader = heard[0] if heard is not None else ""
        return self._context.reader

    def _sent(self, target: str, group: str, message: WireMessage, until: float) -> Wait[Heard | None]:
        """Send a message, and return the answer. Return None if the time is over, or after a pause if sending fails."""
        try:
            self._context.connection.send(target, group, message)
        except TransportError:
            yield from self._pause(self._world.now + _PAUSE_SECONDS)
            return None
        return (yield from self._next(until))


def _recording(numbers: Iterator[int], noted: list[int]) -> Iterator[int]:
    """Yield these numbers, and add each one to the list when it is taken."""
    for number in numbers:
        noted.append(number)
        yield number


def group_of(request: Request) -> str:
    """Return the group that a request concerns."""
    if request.verb == "members":
        return members_group(int(request.key))
    return decree_group(request.key) if request.key and request.verb not in MACHINE_VERBS else LOG


def _json_payload(request: Request) -> bytes:
    """Return the JSON text that a person would publish, or the malformed payload."""
    fields = [b'"decree": "%b"' % request.key.encode()] if request.key else []
    fields += [b'"id": "%b"' % request.id.encode()] if request.id else []
    fields += [b'"value": %b' % request.value] if request.verb != "door-ask" else []
    return request.value if request.verb == "garbage" else b"{%b}" % b", ".join(fields)


def _expect_nothing(group: str, message: WireMessage) -> bool:
    return False


def _is_page(number: int, group: str, message: WireMessage) -> bool:
    return isinstance(message, LogPage) and message.number == number


def _is_answer(client_request: ClientRequest, group: str, message: WireMessage) -> bool:
    return isinstance(message, Outcome) and message.id == client_request.id and group == client_request.group
