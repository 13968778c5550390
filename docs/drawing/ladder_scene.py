"""Runs the scenarios of the sequence diagrams in tests/diagrams.md.

They use real roles, and a network that drops or delays selected messages. Every actor is a role group from
replica/assembly.py with its own store. Messages arrive in the order in which they were sent. An actor receives its own
messages immediately. The scenarios are in docs/drawing/ladders.py.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from msgspec import Struct

from docs.drawing.ladder_labels import label
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.membership.admission import Admission
from redpaxos.paxos.membership.state_transfer import StateTransfer
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, LEARNERS, PROPOSERS, Effects
from redpaxos.protocol.members import first_members
from redpaxos.protocol.messages.local import Begin, Expired, Message
from redpaxos.protocol.messages.wire import WireMessage
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.replica.assembly import assemble_acceptor, assemble_proposer
from redpaxos.tracing.ladder import ActorEvent, Arrow, Remark, Row, draw
from tests.simulation.scripted.role_driver import FirstOwner, RoleDriver

ACCEPTOR_NAMES = ("a1", "a2", "a3")


class _Packet(Struct):
    source: str
    targets: tuple[str, ...]
    message: WireMessage


Selector = Callable[[_Packet, str], bool]
"""Returns whether the network drops or delays a message to this target."""


class Scene:
    """The actors of one group, their network, and the rows of the diagram so far."""

    def __init__(self, group: str, **actors: str) -> None:
        kinds: dict[str, Callable[..., RoleGroup]] = {
            "acceptor": assemble_acceptor,
            "proposer": assemble_proposer,
            "new acceptor": _assemble_new_acceptor,
            "replacing acceptor": _assemble_replacing_acceptor,
            "first owner": _assemble_first_owner,
        }
        members = first_members(ACCEPTOR_NAMES)
        for name in (name for name, kind in actors.items() if kind == "replacing acceptor"):
            members = members.joined(name, f"store of {name}", 1, lost=ACCEPTOR_NAMES[-1])
        makers = {
            name: partial(kinds[kind], NodeContext(name, members.quorum, membership=members), group)
            for name, kind in actors.items()
            if kind in kinds
        }
        self._drivers = {name: _play(make) for name, make in makers.items()}
        self._audiences = {
            ACCEPTORS: [name for name, kind in actors.items() if kind.endswith("acceptor")],
            EVERYONE: list(self._drivers),
            LEARNERS: [name for name, kind in actors.items() if kind in ("proposer", "first owner")],
            PROPOSERS: [name for name, kind in actors.items() if kind in ("proposer", "first owner")],
        }
        self._waiting: deque[_Packet] = deque()
        self._late: deque[_Packet] = deque()
        self._is_lost: Selector = lambda packet, target: False
        self._is_late: Selector = lambda packet, target: False
        # Whether lost messages are drawn.
        self._draws_loss = True
        self._dead: set[str] = set()
        # Types of messages that are not drawn.
        self.hidden: tuple[type, ...] = ()
        self.names = tuple(actors)
        self.rows: list[Row] = []

    def client(self, client: str, target: str, message: WireMessage) -> None:
        """Send a message from a client, and deliver all resulting messages."""
        self.send(client, message, target)

    def send(self, source: str, message: WireMessage, target: str) -> None:
        """Send a message, and deliver all resulting messages."""
        self._send(source, message, target)
        self.run()

    def expire(self, name: str, timer: str, text: str = "") -> None:
        """Fire a timer, and deliver all resulting messages."""
        if text:
            self.rows.append(ActorEvent(name, text))
        self._receive(name, name, Expired(timer))
        self.run()

    def begin(self, *names: str) -> None:
        """Start the roles of these actors."""
        for name in names:
            self._receive(name, name, Begin())

    def remark(self, text: str) -> None:
        """Add a comment line to the diagram."""
        self.rows.append(Remark(text))

    def crash(self, name: str, text: str = "kill -9") -> None:
        """Stop an actor, so that it receives no more messages."""
        self.rows.append(ActorEvent(name, text))
        self._dead.add(name)

    @contextmanager
    def losing(self, selects: Selector, *, drawn: bool = True) -> Iterator[None]:
        """Drop the selected messages inside the `with` block."""
        self._is_lost, self._draws_loss = selects, drawn
        yield
        self._is_lost, self._draws_loss = lambda packet, target: False, True

    @contextmanager
    def delaying(self, selects: Selector) -> Iterator[None]:
        """Deliver the selected messages only after the `with`."""
        self._is_late = selects
        yield
        self._is_late = lambda packet, target: False
        self._waiting.extend(self._late)
        self._late.clear()
        self.run()

    def run(self) -> None:
        """Deliver messages until none is left."""
        while self._waiting:
            self._deliver(self._waiting.popleft())

    def draw(self, *, is_compact: bool = False) -> str:
        """Return the sequence diagram of the actors in `names`."""
        names = {*self.names}
        rows = [row for row in self.rows if not isinstance(row, Arrow) or names.issuperset((row.source, *row.targets))]
        return draw(self.names, rows, is_compact=is_compact)

    def _deliver(self, packet: _Packet) -> None:
        late = tuple(target for target in packet.targets if self._is_late(packet, target))
        if late:
            self._late.append(_Packet(packet.source, late, packet.message))
        here = [target for target in packet.targets if target not in late and target not in self._dead]
        lost = tuple(target for target in here if self._is_lost(packet, target))
        receivers = tuple(target for target in here if target not in lost)
        self._draw_arrow(packet, receivers, is_lost=False)
        if self._draws_loss:
            self._draw_arrow(packet, lost, is_lost=True)
        for target in receivers:
            if target in self._drivers:
                self._receive(target, packet.source, packet.message)

    def _draw_arrow(self, packet: _Packet, targets: tuple[str, ...], *, is_lost: bool) -> None:
        if targets and not isinstance(packet.message, self.hidden):
            self.rows.append(Arrow(packet.source, targets, label(packet.message), is_lost))

    def _receive(self, name: str, source: str, message: Message) -> None:
        effects: Effects = self._drivers[name].receive(source, message)
        targets: dict[WireMessage, list[str]] = {}
        for send in effects.send:
            targets.setdefault(send.message, []).append(send.target)
        for outgoing, audiences in targets.items():
            self._send(name, outgoing, *audiences)

    def _send(self, source: str, message: WireMessage, *audiences: str) -> None:
        """Send the message to every actor that handles its type. An actor's message to itself is not drawn."""
        receivers = dict.fromkeys(name for audience in audiences for name in self._audiences.get(audience, [audience]))
        targets = [name for name in receivers if self._handles(name, message)]
        if source in targets:
            targets.remove(source)
            self._receive(source, source, message)
        if targets:
            self._waiting.append(_Packet(source, tuple(targets), message))

    def _handles(self, name: str, message: WireMessage) -> bool:
        return name not in self._drivers or any(
            type(message) in role.handles for role in self._drivers[name].role_group.roles
        )


def _assemble_new_acceptor(context: NodeContext, group: str, store_reader: StoreReader) -> RoleGroup:
    """Return the roles of an acceptor with a new store."""
    return assemble_acceptor(context, group, store_reader, Admission(context, store_reader, f"store of {context.node}"))


def _assemble_replacing_acceptor(context: NodeContext, group: str, store_reader: StoreReader) -> RoleGroup:
    """Return the roles of an acceptor that replaces another."""
    return assemble_acceptor(
        context, group, store_reader, StateTransfer(context, store_reader, f"store of {context.node}")
    )


def _assemble_first_owner(context: NodeContext, group: str, store_reader: StoreReader) -> RoleGroup:
    """Return the roles of a proposer that owns the first ballots."""
    return assemble_proposer(context, group, store_reader, FirstOwner(context))


def _play(make_role_group: Callable[[StoreReader], RoleGroup]) -> RoleDriver:
    return RoleDriver(make_role_group)
