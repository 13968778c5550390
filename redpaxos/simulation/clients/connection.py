"""The connection and session of a simulated client, equivalent to redpaxos/rpc/connection.py and redpaxos/rpc/session.py.

They need no threads: the simulation calls them when a message arrives or a timer expires.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from random import Random

from redpaxos.actors.channels import LEARNER_SUFFIX, Channels
from redpaxos.actors.incoming.sequence_numbers import DuplicateFilter
from redpaxos.paxos.client.operation import OperationOutcome
from redpaxos.paxos.client.session import ClientSession
from redpaxos.paxos.effects import BROADCAST_TARGETS, Effects, StartTimer
from redpaxos.paxos.errors import MalformedError
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.codec import Codec, Envelope, Letter
from redpaxos.paxos.messages.local import Expired
from redpaxos.paxos.messages.wire import AskReport, Call, CallDeclined, LeaderInfo, Results, WireMessage
from redpaxos.paxos.settings import CallSettings
from redpaxos.simulation.scenarios.plan import CHANNELS, CLUSTER
from redpaxos.simulation.world.network import Network
from redpaxos.simulation.world.world import World
from redpaxos.transport.base import PayloadTooLargeError, TransportClosedError, TransportDownError, TransportError

Hear = Callable[[str, str, WireMessage], None]
"""Called with the group, the source and the message of every letter."""

Settle = Callable[[OperationOutcome], None]


class SimulatedConnection:
    """Send messages under the client's name, and receive the answers."""

    def __init__(self, name: str, network: Network, codec: Codec, chance: Random, hear: Hear) -> None:
        self.name = name
        self.endpoint = network.endpoint(name)
        self._codec = codec
        self._hear = hear
        self._incarnation = chance.getrandbits(60)
        self._sent_count: Counter[str] = Counter()
        self._duplicate_filter = DuplicateFilter()
        self.endpoint.subscribe(CHANNELS.incoming(name), self._deliver)

    def send(self, target: str, group: str, message: WireMessage) -> None:
        """Publish a message. Raise TransportError if the transport does."""
        whole_node = target in BROADCAST_TARGETS or isinstance(message, AskReport)
        channel = CHANNELS.outgoing(target if whole_node else target + LEARNER_SUFFIX, self.name)
        self._sent_count[channel] += 1
        envelope = Envelope(CLUSTER, self.name, "", "", self._incarnation, self._sent_count[channel], (Letter(group, message),))
        self.endpoint.publish(channel, self._codec.encode(envelope, channel))

    def _deliver(self, channel: str, payload: bytes) -> None:
        try:
            envelope = self._codec.decode(payload, channel)
        except MalformedError:
            return
        if Channels.sender(channel) != envelope.source:
            return
        if not self._duplicate_filter.is_fresh(f"{channel}/{envelope.store_id}", envelope.incarnation, envelope.sequence):
            return
        for letter in envelope.letters:
            self._hear(letter.group, envelope.source, letter.message)


class SimulatedSession:
    """Have operations on state machines executed once, with the protocol of paxos/client/session.py."""

    def __init__(self, connection: SimulatedConnection, world: World, numbers: Iterator[int], settings: CallSettings) -> None:
        self._connection = connection
        self._world = world
        self._client_session = ClientSession(connection.name, numbers, settings)
        if sum(connection.name.encode()) % 2:
            # Half of the clients keep their session alive. The sessions of the others expire when they send nothing.
            self._client_session.ephemerals["anything"] = 0
        self._callbacks: dict[int, Settle] = {}
        self._ticket_count = 0
        # The latest start of each running timer. An earlier start was restarted or cancelled, so it no longer counts.
        self._timers: dict[str, int] = {}
        self._timer_count = 0
        self._is_closed = False

    def submit(self, machine: str, body: bytes, settle: Settle) -> int:
        """Send an operation, and return a ticket for `give_up`."""
        self._ticket_count += 1
        self._callbacks[self._ticket_count] = settle
        self._client_session.submit(self._ticket_count, machine, body)
        self._take(self._client_session.flush())
        return self._ticket_count

    def give_up(self, ticket: int) -> None:
        """Settle an operation at once, because its time is over."""
        self._client_session.give_up(ticket)
        self._settle_all()

    def put(self, source: str, message: LeaderInfo | Results | CallDeclined) -> None:
        """Handle an answer."""
        if not self._is_closed:
            self._take(self._client_session.handle(source, message))

    def close(self) -> None:
        """Close the session in the log. If that message is lost, the session expires."""
        if self._is_closed:
            return
        self._take(self._client_session.close())
        self._is_closed = True
        self._timers.clear()

    def _take(self, effects: Effects) -> None:
        """Start timers, send messages, and report settled operations."""
        for timer in effects.timers:
            self._timers.pop(timer.name, None)
            if isinstance(timer, StartTimer):
                self._timer_count += 1
                self._timers[timer.name] = self._timer_count
                self._world.after(timer.after_seconds, partial(self._ring, timer.name, self._timer_count))
        for send in effects.send:
            try:
                self._connection.send(send.target, LOG, send.message)
            except (TransportDownError, TransportClosedError, PayloadTooLargeError):
                if isinstance(send.message, Call):
                    self._take(self._client_session.mark_unsent(send.message.attempt))
            except TransportError:
                # The message may have been sent. If not, the timer that repeats it is running.
                continue
        self._settle_all()

    def _ring(self, timer: str, number: int) -> None:
        if self._timers.get(timer) == number:
            del self._timers[timer]
            self._take(self._client_session.handle(self._connection.name, Expired(timer)))

    def _settle_all(self) -> None:
        outcomes, self._client_session.outcomes = self._client_session.outcomes, []
        for outcome in outcomes:
            self._callbacks.pop(outcome.ticket)(outcome)
