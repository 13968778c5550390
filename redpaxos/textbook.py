"""Start the proposers, acceptors and learners of textbook Paxos by hand, as Pykka actors in one process.

They are the actors of real nodes, each with one role, on a network of your choice and with storage in memory. Together
they decide one value, once. Use them for learning, teaching and tests. A cluster that must survive its processes needs
nodes (redpaxos.node).

Start all acceptors first. They vote only after they have met each other, so that none can have lost an earlier vote.
From then on any majority is enough.

A name is text or a number. A number gets the first letter of its role, so acceptor 1 is a1, and proposer 1 is p1.

>>> network = memory_network()
>>> acceptors = [Acceptor.start(network, n, [1, 2, 3]) for n in (1, 2, 3)]
>>> learner = Learner.start(network, 1, acceptors)
>>> alice = Proposer.start(network, "alice", acceptors)
>>> bob = Proposer.start(network, "bob", acceptors)
>>> with network.record() as recording:
...     alice.propose("Hello, Paxos!").mine
...     recording.wait_for("chosen").value
True
'"Hello, Paxos!"'
>>> # print(recording) or print(recording.ladder()) shows all events.
>>> list(dict.fromkeys(event.kind for event in recording.events))
['prepare', 'promise', 'accept', 'accepted', 'chosen']
>>> bob.propose("Hello, Raft!").value, learner.value()
('Hello, Paxos!', 'Hello, Paxos!')
>>> for actor in (alice, bob, learner, *acceptors):
...     actor.stop()
"""

import secrets
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Self

from redpaxos.actors.storage.memory import MemoryStorage
from redpaxos.channels.names import Channels
from redpaxos.client import Client
from redpaxos.decisions import Decision
from redpaxos.errors import AddressError, NotDoneError, UndecidedError
from redpaxos.node import Node, NodeConfig
from redpaxos.paxos.effects import ACCEPTORS
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.groups import decree_group
from redpaxos.rpc.futures import TimeBudget
from redpaxos.tracing.decoder import EventDecoder
from redpaxos.tracing.events import EventKind, ProtocolEvent, draw_events
from redpaxos.tracing.listener import Listener
from redpaxos.transport.base import Transport
from redpaxos.transport.durations import to_seconds
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from redpaxos.transport.open import open_transport

_DECREE = "value"
"""The name under which the actors decide their one value."""
# A recording ends after this pause between events, or at the latest after the longer time.
_QUIET_SECONDS = 0.1
_ENDING_SECONDS = 2.0
# How long a learner that has missed the decision waits for the acceptors' votes, and then for a new ballot.
_CATCH_UP_SECONDS = 1.0
_RECOVERY_SECONDS = 4.0


@dataclass(frozen=True)
class Network:
    """A network of members; each call returns one more endpoint.

    Members of two networks never hear each other, even on one server.
    """

    connect: Callable[[], Transport]
    cluster: str = field(default_factory=lambda: f"textbook-{secrets.token_hex(6)}")
    # The role of each member that runs, by its name.
    _roles: dict[str, str] = field(default_factory=dict, init=False, repr=False, compare=False)
    # Set once a propose() has returned. It tells learners that waiting is worthwhile; the value comes only in messages.
    _decided: threading.Event = field(default_factory=threading.Event, init=False, repr=False, compare=False)

    def __call__(self) -> Transport:
        return self.connect()

    def record(self) -> "Recording":
        """Record the protocol from now on, as `redpaxos trace` shows it.

        Call stop() on the result when done, or use it in a `with`.
        """
        return Recording(self)


class Recording:
    """The messages that the actors of a network have sent to decide their value. print() shows one line for each.

    `network.record()` creates one. Its events have the fields of `redpaxos trace -o json`, with `source` and `target`
    for from and to.

    >>> network = memory_network()
    >>> recording = network.record()
    >>> acceptor = Acceptor.start(network, 1, [1])
    >>> with recording, acceptor, Proposer.start(network, 1, [1]) as proposer:
    ...     _ = proposer.propose("blue")
    ...     print(recording.wait_for("accept").label(names_group=False))
    accept 1.p1 "blue"
    """

    def __init__(self, network: Network) -> None:
        self._transport = network()
        self._listener = Listener(self._transport, Channels(network.cluster), EventDecoder(network.cluster))
        # An acceptor has its column even if it is so slow that the others decide without it.
        # One that starts later is heard when it greets the others.
        roles = network._roles.copy()  # noqa: SLF001
        self._listener.decoder.audiences[ACCEPTORS].update(name for name in roles if roles[name] == Acceptor.role)
        self._events: list[ProtocolEvent] = []
        self._is_stopped = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def __str__(self) -> str:
        return "\n".join(event.line(names_group=False) for event in self.events)

    @property
    def events(self) -> list[ProtocolEvent]:
        """The events so far, in the order in which they were received."""
        while self._read(timeout=0.0):  # Take all frames that have arrived.
            pass
        return list(self._events)

    def ladder(self) -> str:
        """Return the events so far as a sequence diagram: a column for each actor, and an arrow for each message."""
        return draw_events(self.events, self._listener.decoder.audiences)

    def wait_for(self, kind: EventKind, *, timeout: float | timedelta = 10.0) -> ProtocolEvent:
        """Return the first event of a kind, such as "chosen".

        Raises TimeoutError if there is none within `timeout` seconds.
        """
        timeout = to_seconds(timeout)
        deadline = time.monotonic() + timeout
        while True:
            for event in self.events:
                if event.kind == kind:
                    return event
            left_seconds = deadline - time.monotonic()
            if left_seconds <= 0:
                raise TimeoutError(f"no {kind!r} was recorded within {timeout:g} s")
            self._read(left_seconds)

    def stop(self) -> None:
        """Wait a moment for the messages that are in flight, and end the recording; idempotent. The events stay."""
        if self._is_stopped:
            return
        self._is_stopped = True
        deadline = time.monotonic() + _ENDING_SECONDS
        count = len(self.events)
        while time.monotonic() < deadline:
            time.sleep(_QUIET_SECONDS)
            former_count = count
            count = len(self.events)
            if count == former_count:
                break
        self._transport.close()

    def _read(self, timeout: float) -> bool:
        """Keep the events of the next frame, which is one published payload, and return whether there was one."""
        events = self._listener.take(timeout)
        # The nodes also decide matters of their own, such as the cluster's id, which the recording leaves out.
        self._events += [event for event in events or () if event.group == decree_group(_DECREE)]
        return events is not None


def memory_network() -> Network:
    """Return a network inside this process."""
    hub = MemoryHub()
    return Network(lambda: MemoryTransport(hub))


def redis_network(client: Any) -> Network:
    """Return a network over the server of a `redis.Redis` or `fakeredis.FakeRedis` client.

    >>> import fakeredis
    >>> network = redis_network(fakeredis.FakeRedis())
    >>> Acceptor.start(network, "a1", acceptors=["a1"]).stop()
    """
    return Network(lambda: open_transport(client))


class Member:
    """An actor with one role. Call stop() when done, or use it in a `with`."""

    role = ""

    def __init__(self, node: Node, network: Network) -> None:
        self.name = node.config.name
        self._node = node
        self._roles = network._roles  # noqa: SLF001
        self._roles[self.name] = self.role

    @classmethod
    def start(cls, network: Network, name: str | int, acceptors: Iterable["str | int | Acceptor"]) -> Self:
        """Start the actor `name`.

        `acceptors` has all acceptors, or their names. Raises AddressError if a name is invalid.
        """
        members = tuple(each.name if isinstance(each, Acceptor) else _name(each, Acceptor.role) for each in acceptors)
        config = NodeConfig(_name(name, cls.role), network.cluster, members, (cls.role,))
        try:
            node = Node(config, network(), lambda store: MemoryStorage(cluster=network.cluster, node=config.name))
        except ConfigurationError as error:
            raise AddressError(str(error)) from error
        node.start()
        return cls(node, network)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Stop the actor; idempotent."""
        self._roles.pop(self.name, None)
        self._node.stop()


def _name(given: str | int, role: str) -> str:
    """Return an actor's name. Textbooks number each role from 1, but no two actors may have the same name."""
    return f"{role[0]}{given}" if isinstance(given, int) else given


class Acceptor(Member):
    """An acceptor: it votes for a proposal unless it has promised to refuse its ballot."""

    role = "acceptor"


class _MemberWithClient(Member):
    """A member that callers can ask, through a client of its own."""

    def __init__(self, node: Node, network: Network) -> None:
        super().__init__(node, network)
        self._network = network
        self._decided = network._decided  # noqa: SLF001
        self._client = Client(network(), network.cluster, node=self.name)

    def stop(self) -> None:
        """Stop the actor and its client; idempotent."""
        self._client.close()
        super().stop()


class Proposer(_MemberWithClient):
    """A proposer: it gets a value chosen, its own or an earlier one."""

    role = "proposer"

    def propose(self, value: Any, *, timeout: float | timedelta = 10.0) -> Decision:
        """Propose a JSON value, and return the value that was chosen. `mine` of the result says whether it is this one.

        Raises NotDoneError if the proposal failed, mostly for lack of a quorum, and OutcomeUnknownError if the value
        may still be chosen.
        """
        decision = self._client.decide(_DECREE, value, timeout=timeout)
        self._decided.set()
        return decision


class Learner(_MemberWithClient):
    """A learner: it knows the chosen value once a quorum of acceptors has voted for it."""

    role = "learner"

    def value(self, *, timeout: float | timedelta = 0.0) -> Any:
        """Return the chosen value. Raises UndecidedError if this learner knows none within `timeout` seconds.

        No timeout is needed once a propose() on the same network object has returned: a learner that started late or
        lost messages then catches up first. If it cannot reach a quorum, it gives up after one to five seconds.
        """
        return self.decision(timeout=timeout).value

    def decision(self, *, timeout: float | timedelta = 0.0) -> Decision:
        """Return the chosen value with its ballot. Raises UndecidedError as value() does."""
        budget = TimeBudget(timeout)
        decision = self._catch_up() if self._decided.is_set() else None
        if decision is None:
            decision = self._client.learned(_DECREE, timeout=budget.left)
        if decision is None:
            hint = ": one was chosen, but no quorum of acceptors has confirmed it" if self._decided.is_set() else ""
            raise UndecidedError(f"learner {self.name} knows of no chosen value{hint}")
        return decision

    def _catch_up(self) -> Decision | None:
        """Learn a value that is known to be chosen. Return None if no quorum answers."""
        # While a client waits, the learner asks the acceptors for their votes.
        decision = self._client.learned(_DECREE, timeout=_CATCH_UP_SECONDS)
        acceptors = self._node.config.members
        is_quorum_running = 2 * sum(name in self._roles for name in acceptors) > len(acceptors)
        if decision is not None or not is_quorum_running:
            return decision
        # If a voter has stopped, the remaining votes may prove nothing. A new ballot then chooses the same value again
        # ("Paxos Made Simple", section 2.3). Its proposer has a new name, so that no ballot is used twice.
        with Proposer.start(self._network, f"recovery-{secrets.token_hex(4)}", acceptors) as proposer:
            budget = TimeBudget(_RECOVERY_SECONDS)
            with suppress(NotDoneError):
                proposer._client.decision(_DECREE, timeout=budget.left)  # noqa: SLF001
            return self._client.learned(_DECREE, timeout=budget.left)
