"""Find every state of a single actor in an exhaustive search, and give it a number.

The state of an actor is the shortest list of events that leads to it. The next step replays these events on new roles.
So no private state is copied or set, and any class of role can be searched. Each step from a state is computed only
once. After that a step of the whole system is a look-up in a table.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec import Struct

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.consensus.proposer import Proposer
from redpaxos.paxos.consensus.proposer_phases import Leading
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, LEARNERS, PROPOSERS
from redpaxos.protocol.errors import InvariantViolation, StaleStoreError
from redpaxos.protocol.messages.local import Chosen, Expired, Message, Propose, StartCampaign
from redpaxos.protocol.messages.wire import Accept, Nack, Prepare
from redpaxos.replica.execution.replica import Replica
from redpaxos.tracing.ladder import describe_value
from tests.simulation.exhaustive.case import Case
from tests.simulation.scripted.actor_checker import ActorChecker, Fact

State = int
"""The number of an actor's state."""


class Received(Struct, frozen=True):
    """An actor received a message, from another actor or from its own node."""

    source: str
    message: Message


class Crashed(Struct, frozen=True):
    """An actor restarted from its disk, or from a stale copy with the first `kept` records."""

    loses_unsynced: bool
    kept: int | None = None


Event = Received | Crashed


class ActorState(Struct):
    """Everything about one numbered state."""

    kind: str
    path: tuple[Event, ...]
    # All messages that it has sent: for each actor of the system, a bit set of message numbers.
    sent: tuple[int, ...]
    facts: frozenset[Fact]
    # The ballots that it has prepared, promised or voted at.
    ballots: frozenset[Ballot]
    # What other actors can observe: equal numbers mean equal `sent`, `facts` and `violation`.
    public: int
    # What the checks use: equal numbers mean equal `facts`, `ballots` and `violation`.
    verdict: int
    # The rule that its own step broke, or an empty string.
    violation: str
    # What it may do next without a message from another actor.
    own_events: tuple[Event, ...]
    crash_events: tuple[Event, ...]


class Actors:
    """Numbers the states, events and messages of a case."""

    def __init__(self, case: Case) -> None:
        self.case = case
        self.names = case.names()
        self.actor_states: list[ActorState] = []
        self.messages: list[Message] = []
        self.events: list[Event] = []
        self._message_numbers: dict[Message, int] = {}
        self._event_numbers: dict[Event, int] = {}
        self._numbers: dict[Any, State] = {}
        self._alike: dict[Any, int] = {}
        self._steps: dict[tuple[State, int], State | None] = {}
        self._renamed: dict[tuple[State, tuple[str, ...]], State] = {}
        self._received_kinds = {kind: _received_kinds(case.make_driver(kind).role_group) for kind in case.kinds()}
        self._receivers = {
            ACCEPTORS: case.acceptors,
            PROPOSERS: case.proposers,
            LEARNERS: (*case.proposers, *case.learners),
            EVERYONE: case.names(),
        }

    def first(self, name: str) -> State:
        """Return the state in which this actor starts."""
        return self._replay(self.case.kind_of(name), ())

    def step(self, state: State, event: int) -> State | None:
        """Return the state after the event, or None if that is outside of the case's bounds."""
        key = (state, event)
        if key not in self._steps:
            actor_state = self.actor_states[state]
            number = self._replay(actor_state.kind, (*actor_state.path, self.events[event]))
            self._steps[key] = number if number >= 0 else None
        return self._steps[key]

    def renamed(self, state: State, order: tuple[str, ...]) -> State:
        """Return the state that would result if the acceptors had these names, in order."""
        key = (state, order)
        if key not in self._renamed:
            actor_state = self.actor_states[state]
            new_names = dict(zip(self.case.acceptors, order, strict=True))
            self._renamed[key] = self._replay(
                actor_state.kind, tuple(_rename(event, new_names) for event in actor_state.path)
            )
        return self._renamed[key]

    def event(self, event: Event) -> int:
        """Return the number of an event."""
        if event not in self._event_numbers:
            self._event_numbers[event] = len(self.events)
            self.events.append(event)
        return self._event_numbers[event]

    # ---- replaying ---------------------------------------------------------------------------------------------------

    def _replay(self, kind: str, path: tuple[Event, ...]) -> State:
        """Return the number of the state after these events, or -1 if it is outside of the bounds."""
        history = _History(self, kind)
        for event in path:
            history.take(event)
        if history.is_out_of_bounds:
            return -1
        key = history.key()
        if key not in self._numbers:
            self._numbers[key] = len(self.actor_states)
            self.actor_states.append(history.actor_state(path))
        return self._numbers[key]

    def alike(self, *parts: Any) -> int:
        """Return the same small number for the same parts."""
        return self._alike.setdefault(parts, len(self._alike))

    def number(self, message: Message) -> int:
        """Return the number of a message."""
        if message not in self._message_numbers:
            self._message_numbers[message] = len(self.messages)
            self.messages.append(message)
        return self._message_numbers[message]

    def reached_by(self, target: str, message: Message) -> Iterator[int]:
        """Yield the positions of the actors that receive a message to this target."""
        for name in self._receivers.get(target, (target,)):
            if name in self.names and type(message) in self._received_kinds[self.case.kind_of(name)]:
                yield self.names.index(name)


class _History:
    """Replay the events of one actor, and record what it does."""

    def __init__(self, actors: Actors, kind: str) -> None:
        self._actors = actors
        self._case = actors.case
        self._kind = kind
        self._driver = actors.case.make_driver(kind)
        self._sent = [0] * len(actors.names)
        self._checker = ActorChecker()
        self._has_proposed = False
        self._violation = ""
        # Whether it has run on a stale store, and whether it has detected that and stopped.
        self._has_forgotten = False
        self._has_stopped = False
        self.is_out_of_bounds = False

    def take(self, event: Event) -> None:
        """Apply one event."""
        if self._has_stopped:
            return
        if isinstance(event, Crashed):
            self._has_proposed = False
            self._driver.crash(loses_unsynced=event.loses_unsynced, kept=event.kept)
            self._has_forgotten |= event.kept is not None
        else:
            self._receive(event)
        if self._kind == "acceptor":
            self._checker.inspect(self._driver.role(Acceptor))
        if self._checker.first_violation:
            self._break("promise", self._checker.first_violation)

    def key(self) -> Any:
        """Return everything that the actor's future depends on."""
        driver = self._driver
        roles = (driver.snapshot(), driver.written(), frozenset(driver.timers))
        incarnation = (driver.incarnation, self._has_proposed) if self._kind == "proposer" else None
        shown = (tuple(self._sent), frozenset(self._checker.facts), self._checker.highest_ballot, self._violation)
        # A stopped actor does nothing, so its state does not matter.
        return (self._kind, self._has_stopped or (roles, incarnation, self._has_forgotten), *shown)

    def actor_state(self, path: tuple[Event, ...]) -> ActorState:
        sent, facts = tuple(self._sent), frozenset(self._checker.facts)
        ballots = frozenset(self._checker.ballots)
        public = self._actors.alike(sent, facts, self._violation)
        verdict = self._actors.alike(facts, ballots, self._violation)
        own = () if self._violation or self._has_stopped else tuple(self._own_events())
        return ActorState(
            self._kind, path, sent, facts, ballots, public, verdict, self._violation, own, self._crash_events()
        )

    # ---- effects -----------------------------------------------------------------------------------------------------

    def _receive(self, event: Received) -> None:
        message = event.message
        if isinstance(message, Expired):
            self._driver.timers.discard(message.timer)
        self._has_proposed = self._has_proposed or isinstance(message, Propose)
        if isinstance(message, Chosen) and message.slot != self._driver.role(Replica).next_slot:
            self.is_out_of_bounds = True
            return
        try:
            effects = self._driver.receive(event.source, message)
        except InvariantViolation as violation:
            self._has_stopped = self._has_forgotten and isinstance(violation, StaleStoreError)
            self._violation = "" if self._has_stopped else f"the code stops itself: {violation}"
            return
        self._checker.observe(message, effects)
        for send in effects.send:
            # The network generates all Nacks that this acceptor may send; see network.py.
            if not isinstance(send.message, Nack):
                self._check_bounds(send.message)
                bit = 1 << self._actors.number(send.message)
                for position in self._actors.reached_by(send.target, send.message):
                    self._sent[position] |= bit

    def _check_bounds(self, message: Message) -> None:
        if isinstance(message, Prepare):
            self.is_out_of_bounds |= message.ballot.round > self._case.rounds
        if isinstance(message, Accept):
            self.is_out_of_bounds |= message.slot >= self._case.slots
            if not self._case.allows(message.value):
                self._break("validity", f"no client asked for {describe_value(message.value)}")

    def _break(self, check: str, what: str) -> None:
        if check in self._case.checks and not self._violation:
            self._violation = f"{check}: {what}"

    # ---- next events -------------------------------------------------------------------------------------------------

    def _own_events(self) -> Iterator[Event]:
        """Yield events without a message from another actor: timers expire, and commands and campaigns begin, at any
        time.
        """
        here = self._case.node_of(self._kind)
        for timer in sorted(self._driver.timers & self._case.timers):
            yield Received(here, Expired(timer))
        if self._kind.startswith("proposer"):
            yield from (Received(here, message) for message in self._work(here))

    def _work(self, here: str) -> Iterable[Message]:
        proposer = self._driver.role(Proposer)
        ready = self._case.is_decree or isinstance(proposer.phase, Leading)
        if ready and not self._has_proposed:
            yield Propose((self._case.command(here, self._driver.incarnation),))
        if not self._case.is_decree:
            yield StartCampaign(proposer.refused_by)

    def _crash_events(self) -> tuple[Event, ...]:
        if self._violation or self._has_stopped:
            return ()
        if self._case.node_of(self._kind) in self._case.forgetful:
            return tuple(Crashed(True, kept) for kept in range(self._driver.record_count + 1))
        return (Crashed(True), Crashed(False)) if self._driver.has_unsynced else (Crashed(True),)


def _received_kinds(role_group: RoleGroup) -> frozenset[type]:
    return frozenset(kind for role in role_group.roles for kind in role.handles)


def _rename(event: Event, new_names: dict[str, str]) -> Event:
    if isinstance(event, Crashed):
        return event
    return Received(new_names.get(event.source, event.source), event.message)
