"""Play one schedule with the real roles, in steps that a reader can follow.

    cluster = ScriptedCluster(decree_group("colour"))
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise")
    cluster.lose("p1 -> a3: Accept")
    cluster.crash("a1")

Only what the script says happens. A message is named by its sender, its receivers, its kind, and more words from its
description in the diagram. An actor receives its own messages immediately. All facts are checked after every event. If
a rule of Paxos is broken, the script ends with Violation and the diagram.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from msgspec import Struct

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.membership.admission import LISTEN, Admission
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, LEARNERS, PROPOSERS, Effects, Send
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.messages.keys import KEY_VALUE, Found, Get, KeyValueCommand, decode_result, encode
from redpaxos.protocol.messages.local import Begin, Executed, Expired, Message, Propose, StartCampaign
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.wire import Outcome, OutcomeKind, Submit, WireMessage
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import CloseSession, Command, OpenSession, Operations
from redpaxos.replica import assembly
from redpaxos.tracing.ladder import ActorEvent, Arrow, Remark, Row, describe, describe_value, draw
from tests.helpers import node_context
from tests.simulation.exhaustive.case import CHECKS
from tests.simulation.exhaustive.verdict import chosen_by_votes, judge
from tests.simulation.scripted.actor_checker import ActorChecker
from tests.simulation.scripted.role_driver import FirstOwner, RoleDriver

_SESSION_MILLISECONDS = 60_000
_MAKERS = {"a": "assemble_acceptor", "p": "assemble_proposer", "l": "assemble_learner"}


class ScriptError(Exception):
    """The script asks for something impossible."""


class Violation(Exception):  # noqa: N818
    """A rule of Paxos is broken, or an expectation of the script is wrong. The text ends with the diagram."""


class GroupMessage(Struct, eq=False):
    """A message in flight to one actor."""

    source: str
    target: str
    message: WireMessage
    delivered_count: int = 0
    is_lost: bool = False


Fits = Callable[[GroupMessage], bool]


class ScriptedCluster:
    """Run the actors a1…, p1… and l1…, and keep all messages between them."""

    def __init__(
        self,
        group: str,
        *,
        acceptors: int = 3,
        proposers: int = 2,
        learners: int = 1,
        is_first_start: bool = False,
        first_ballot_owner: str = "",
    ) -> None:
        self.group = group
        # The proposer that may use the first ballot without phase 1.
        self._first_owner = first_ballot_owner
        # Whether the acceptors are not admitted yet.
        self._is_first_start = is_first_start
        # How many disks each acceptor has lost. The ids of its stores depend on that.
        self._disk_count = Counter[str]()
        self._acceptors = tuple(f"a{number + 1}" for number in range(acceptors))
        proposing = tuple(f"p{number + 1}" for number in range(proposers))
        learning = tuple(f"l{number + 1}" for number in range(learners))
        self.actors = (*proposing, *self._acceptors, *learning)
        self._audiences = {
            ACCEPTORS: self._acceptors,
            PROPOSERS: proposing,
            LEARNERS: (*proposing, *learning),
            EVERYONE: self.actors,
        }
        self._drivers = {name: self._driver(name) for name in self.actors}
        self._checkers = {name: ActorChecker() for name in self.actors}
        self._messages: list[GroupMessage] = []
        self._rows: list[Row] = []
        self._answers: list[tuple[str, Outcome]] = []
        # The responses to each client's reads; None if the node could not answer.
        self._readings: dict[str, list[str | None]] = {}
        # The number of operations in each client's session, with the one that opens it. Sessions are numbered in the
        # order of opening.
        self._operation_counts: dict[str, int] = {}
        # The values of commands in the order in which each actor executed them.
        self._executed: dict[str, list[str]] = {name: [] for name in self.actors}

    def ladder(self) -> str:
        """Return the diagram of everything so far."""
        return draw(self.actors, self._rows)

    # ---- steps of a script -------------------------------------------------------------------------------------------

    def propose(self, proposer: str, value: str, *, command_id: str = "") -> None:
        """Let a proposer propose a value."""
        self._rows.append(ActorEvent(proposer, f"proposes {value}" if value else "proposes ''"))
        self._receive(proposer, proposer, Propose((Command(command_id, value.encode()),)))

    def lead(self, proposer: str) -> None:
        """Let a log's proposer start a campaign, as after an election."""
        self._rows.append(ActorEvent(proposer, "campaigns"))
        self._receive(proposer, proposer, StartCampaign(ZERO))

    def submit(self, client: str, proposer: str, value: str) -> None:
        """Let a client submit a command to a proposer."""
        self._rows.append(ActorEvent(proposer, f"{client} submits {value}"))
        self._receive(
            proposer, client, Submit((Command(f"{client}-id", value.encode()),), 1, self._context(proposer).incarnation)
        )

    def operate(self, client: str, proposer: str, command: KeyValueCommand, text: str) -> None:
        """Propose an operation of a client's session on the key-value store, as the operation handler does."""
        self._rows.append(ActorEvent(proposer, f"{client} {text}"))
        number = self._operation_counts[client] = self._operation_counts.get(client, 0) + 1
        operation = Operations(self._session(client), number, 0, KEY_VALUE, (encode(command),))
        actions = (OpenSession(client, 1, _SESSION_MILLISECONDS), operation) if number == 1 else (operation,)
        self._receive(proposer, proposer, Propose(actions))

    def leave(self, client: str, proposer: str) -> None:
        """Let a client close its session."""
        self._rows.append(ActorEvent(proposer, f"{client} leaves"))
        self._receive(proposer, proposer, Propose((CloseSession(self._session(client)),)))

    def read(self, client: str, proposer: str, key: str) -> None:
        """Let a client make a linearizable read of a key."""
        self._rows.append(ActorEvent(proposer, f"{client} reads {key}"))
        self._readings.setdefault(client, [])
        self._receive(proposer, client, Read(1, KEY_VALUE, encode(Get(key)), linearizable=True))

    def expire(self, actor: str, timer: str) -> None:
        """Let a running timer expire."""
        driver = self._drivers[actor]
        if timer not in driver.timers:
            raise ScriptError(f"{actor} runs no timer {timer!r}, but {sorted(driver.timers)}\n{self.ladder()}")
        self._rows.append(ActorEvent(actor, f"{timer} timer"))
        driver.timers.discard(timer)
        self._receive(actor, actor, Expired(timer))

    def crash(self, actor: str) -> None:
        """Crash an actor, and restart it from what is certainly on its disk."""
        self._rows.append(ActorEvent(actor, "crash, restart"))
        self._drivers[actor].crash()
        self._judge(actor)

    def begin(self, *actors: str) -> None:
        """Start actors of a log, at first or after a crash."""
        for actor in actors:
            self._rows.append(ActorEvent(actor, "starts"))
            self._receive(actor, actor, Begin())
            if LISTEN in self._drivers[actor].timers:
                self._receive(actor, actor, Expired(LISTEN))

    def wipe(self, acceptor: str) -> None:
        """Replace an acceptor's disk by an empty one."""
        self._rows.append(ActorEvent(acceptor, "loses its disk"))
        self._disk_count[acceptor] += 1
        self._drivers[acceptor].wipe()
        self._checkers[acceptor].forget()

    def deliver(self, what: str) -> None:
        """Deliver the oldest matching message in flight from each sender to each receiver."""
        self._deliver(self._named(what, _waits, "is under way"))

    def deliver_again(self, what: str) -> None:
        """Deliver messages again that were delivered before."""
        self._deliver(self._named(what, lambda group_message: group_message.delivered_count > 0, "was delivered"))

    def deliver_if_sent(self, what: str) -> None:
        """Deliver messages that only a faulty actor sends."""
        found = self._found(what, _waits)
        self._deliver([group_message for group_message in found if group_message is not None])

    def lose(self, what: str) -> None:
        """Lose messages that are in flight."""
        messages = self._named(what, _waits, "is under way")
        for group_message in messages:
            group_message.is_lost = True
        self._draw(messages, is_lost=True)

    def remark(self, text: str) -> None:
        """Add a line of text to the diagram."""
        self._rows.append(Remark(text))

    # ---- expectations ------------------------------------------------------------------------------------------------

    def expect_chosen(self, value: str, slot: int = 0) -> None:
        """Expect that a majority has voted for this value at one ballot."""
        self._expect(self._chosen(slot), [value], f"chosen for slot {slot}")

    def expect_nothing_chosen(self, slot: int = 0) -> None:
        """Expect that no majority has voted for any value."""
        self._expect(self._chosen(slot), [], f"chosen for slot {slot}")

    def expect_learned(self, actor: str, *values: str) -> None:
        """Expect that the actor has learned exactly these values, in the order of slots."""
        learned = sorted(
            (fact for fact in self._checkers[actor].facts if fact.kind == "learned"), key=lambda fact: fact.slot
        )
        self._expect([describe_value(fact.value) for fact in learned], list(values), f"learned by {actor}")

    def expect_executed(self, actor: str, *values: str) -> None:
        """Expect that the actor has executed exactly these commands, in this order."""
        self._expect(self._executed[actor], list(values), f"executed by {actor}")

    def expect_answers(self, client: str, *kinds: OutcomeKind) -> None:
        """Expect that the client received exactly these responses."""
        self._expect(
            [outcome.kind for name, outcome in self._answers if name == client], list(kinds), f"answered to {client}"
        )

    def expect_read(self, client: str, *values: str | None) -> None:
        """Expect that the client has read these values; None if the node could not answer."""
        self._expect(self._readings[client], list(values), f"read by {client}")

    def expect_in_flight(self, what: str) -> None:
        """Expect that this message was sent, and neither delivered nor lost."""
        found = self._found(what, _waits)
        self._expect([group_message is not None for group_message in found], [True] * len(found), f"sent as {what!r}")

    def expect_not_sent(self, what: str) -> None:
        """Expect that this message was never sent."""
        found = self._found(what, lambda group_message: True)
        self._expect([group_message is not None for group_message in found], [False] * len(found), f"sent as {what!r}")

    # ---- actors ------------------------------------------------------------------------------------------------------

    def _session(self, client: str) -> int:
        return list(self._operation_counts).index(client) + 1

    def _context(self, name: str) -> NodeContext:
        return node_context.context(name, self._acceptors)

    def _driver(self, name: str) -> RoleDriver:
        if self._is_first_start and name[0] == "a":
            return RoleDriver(partial(self._make_unadmitted, name))
        assemble = getattr(assembly, _MAKERS[name[0]])
        if name == self._first_owner:
            assemble = partial(assemble, first_ballots=FirstOwner(self._context(name)))
        context = self._context(name)

        def make_role_group(store_reader: StoreReader) -> RoleGroup:
            role_group = assemble(context, self.group, store_reader)
            # The log counts as upgraded, so that its slots have only what the script proposes.
            context.releases.executed = context.releases.cluster
            return role_group

        return RoleDriver(make_role_group)

    def _make_unadmitted(self, name: str, store_reader: StoreReader) -> RoleGroup:
        context = self._context(name)
        admission = Admission(context, store_reader, f"{name}-disk-{self._disk_count[name] + 1}")
        return assembly.assemble_acceptor(context, self.group, store_reader, admission)

    def _receive(self, actor: str, source: str, message: Message) -> None:
        try:
            effects = self._drivers[actor].receive(source, message)
        except InvariantViolation as violation:
            raise self._violation(f"{actor} stops itself: {violation}") from violation
        self._checkers[actor].observe(message, effects)
        self._record_effects(actor, effects)
        self._judge(actor)
        own = [
            group_message
            for group_message in self._messages
            if group_message.source == group_message.target == actor and not group_message.delivered_count
        ]
        for group_message in own:
            group_message.delivered_count += 1
            self._receive(actor, actor, group_message.message)

    def _record_effects(self, actor: str, effects: Effects) -> None:
        for send in effects.send:
            self._messages += (GroupMessage(actor, target, send.message) for target in self._targets(send))
            if isinstance(send.message, Outcome):
                self._answers.append((send.target, send.message))
            if isinstance(send.message, Answer):
                value = _value_read(send.message)
                self._readings[send.target].append(value)
                self._rows.append(
                    ActorEvent(
                        actor, f"cannot tell {send.target}" if value is None else f"tells {send.target}: {value}"
                    )
                )
        for local_message in effects.send_local:
            if isinstance(local_message, Executed):
                self._executed[actor] += (entry.value.decode() for entry in local_message.entries)

    def _targets(self, send: Send) -> Iterator[str]:
        for name in self._audiences.get(send.target, (send.target,)):
            if name in self._drivers and any(
                type(send.message) in role.handles for role in self._drivers[name].role_group.roles
            ):
                yield name

    # ---- messages ----------------------------------------------------------------------------------------------------

    def _named(self, what: str, fits: Fits, wanted: str) -> list[GroupMessage]:
        messages = self._found(what, fits)
        if None in messages:
            raise Violation(
                f"no such message {wanted}: {what}\nunder way are:\n{self._pending_text()}\n{self.ladder()}"
            )
        return [group_message for group_message in messages if group_message is not None]

    def _found(self, what: str, fits: Fits) -> list[GroupMessage | None]:
        """Return the oldest matching message for each sender and receiver, or None."""
        sources, arrow, rest = what.partition(" -> ")
        targets, colon, words = rest.partition(": ")
        names = [*sources.split(), *targets.split()]
        if not arrow or not colon or not all(name in self._drivers for name in names):
            raise ScriptError(f"not of the form 'p1 -> a1 a2: Prepare 1.p1': {what}")
        candidates = [
            group_message
            for group_message in self._messages
            if fits(group_message) and _words(words) <= _words(describe(group_message.message))
        ]
        return [
            next(
                (
                    group_message
                    for group_message in candidates
                    if group_message.source == source and group_message.target == target
                ),
                None,
            )
            for source in sources.split()
            for target in targets.split()
        ]

    def _deliver(self, messages: Sequence[GroupMessage]) -> None:
        self._draw(messages, is_lost=False)
        for group_message in messages:
            group_message.delivered_count += 1
            self._receive(group_message.target, group_message.source, group_message.message)

    def _draw(self, messages: Iterable[GroupMessage], *, is_lost: bool) -> None:
        """Draw one arrow for equal messages of one sender to several receivers."""
        grouped: dict[tuple[str, str], list[str]] = {}
        for group_message in messages:
            grouped.setdefault((group_message.source, describe(group_message.message)), []).append(group_message.target)
        self._rows += (Arrow(source, tuple(targets), label, is_lost) for (source, label), targets in grouped.items())

    def _pending_text(self) -> str:
        waiting = (group_message for group_message in self._messages if _waits(group_message))
        return "".join(
            f"  {group_message.source} -> {group_message.target}: {describe(group_message.message)}\n"
            for group_message in waiting
        )

    # ---- checks ------------------------------------------------------------------------------------------------------

    def _judge(self, actor: str) -> None:
        """Raise Violation if the last event broke a rule."""
        checker = self._checkers[actor]
        if actor in self._acceptors:
            checker.inspect(self._drivers[actor].role(Acceptor))
        facts = [(name, fact) for name in self.actors for fact in self._checkers[name].facts]
        if broken := checker.first_violation or judge(facts, len(self._acceptors) // 2 + 1, CHECKS):
            raise self._violation(broken)

    def _chosen(self, slot: int) -> list[str]:
        facts = [(name, fact) for name in self.actors for fact in self._checkers[name].facts]
        return [describe_value(value) for value in chosen_by_votes(facts, len(self._acceptors) // 2 + 1).get(slot, {})]

    def _expect(self, found: Sequence[object], expected: Sequence[object], what: str) -> None:
        if found != expected:
            raise self._violation(f"{what}: found {found}, expected {expected}")

    def _violation(self, text: str) -> Violation:
        return Violation(f"{text}\n{self.ladder()}")


def _value_read(answer: Answer) -> str | None:
    """Return the value of a key, empty if there is none, or None if the node could not answer."""
    found = decode_result(answer.body) if answer.known else None
    return "".join(item.value.decode() for item in found.items) if isinstance(found, Found) else None


def _waits(group_message: GroupMessage) -> bool:
    return not group_message.delivered_count and not group_message.is_lost


def _words(text: str) -> set[str]:
    return {word.strip("(),:") for word in text.split()}
