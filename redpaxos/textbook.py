"""Start the proposers, acceptors and learners of textbook Paxos by hand, as Pykka actors.

Each actor is a real node with a single role, on a network of your choice. propose() decides one value, once, and
append() adds to a log. An actor's state is in memory unless you pass `data_dir`.

Start all acceptors first. They vote only after they have contacted each other, which shows that none of them has
forgotten an earlier vote. From then on any majority is enough. If they share a network object, the last start() waits
for that contact.

start() returns an ActorRef. You can also call the actor's methods on it directly, which runs them on your thread.

A name is a string or a number. A number gets the first letter of its role, so acceptor 1 is a1, and proposer 1 is p1.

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
...     _ = actor.stop()
"""

import math
import re
import secrets
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, Self

from msgspec.structs import replace

from redpaxos.actors.storage.base import StorageError
from redpaxos.actors.storage.memory import MemoryStorage
from redpaxos.actors.textbook.interception import Interceptor
from redpaxos.actors.textbook.member import Member
from redpaxos.actors.textbook.messages import Accept, Accepted, Decided, Message, Nack, Prepare, Promise
from redpaxos.actors.textbook.roles import Acceptor, Learner, Proposer
from redpaxos.actors.textbook.runtime import Directory
from redpaxos.channels.names import Channels
from redpaxos.client import Client
from redpaxos.decisions import Decision
from redpaxos.errors import AddressError, NodeFailedError, NotDoneError, OutcomeUnknownError, UndecidedError
from redpaxos.iteration import Iteration
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.paxos.effects import ACCEPTORS
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.groups import decree_group
from redpaxos.rpc.futures import TimeBudget
from redpaxos.support.durations import to_seconds
from redpaxos.tracing.decoder import EventDecoder
from redpaxos.tracing.events import EventKind, ProtocolEvent, draw_events
from redpaxos.tracing.listener import Listener
from redpaxos.transport.base import Transport, TransportUrlError
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from redpaxos.transport.open import open_transport
from redpaxos.variables import warn_of_unknown_variables

__all__ = [
    "Accept",
    "Accepted",
    "Acceptor",
    "Decided",
    "Learner",
    "Member",
    "Message",
    "Nack",
    "Network",
    "Prepare",
    "Promise",
    "Proposer",
    "Recording",
    "memory_network",
    "redis_network",
]

_DECREE = "value"
"""The name under which the actors decide their one value."""
# A recording ends after this long without an event, or at the latest after _ENDING_SECONDS.
_QUIET_SECONDS = 0.1
_ENDING_SECONDS = 2.0
# How long a learner that has missed the decision waits for the acceptors' votes, and then for a new ballot.
_CATCH_UP_SECONDS = 1.0
_RECOVERY_SECONDS = 4.0
# How long start() waits for an actor to subscribe, and for the acceptors to meet. The network may prevent either.
_START_SECONDS = 5.0
_REPORT_SECONDS = 10.0
_POLL_SECONDS = 0.005
# How often a wait for the decision checks whether it is still wanted.
_FOLLOW_SECONDS = 10.0
# The prefix of generated cluster names.
_PRIVATE_PREFIX = "textbook-"
# The advice in a client's errors, up to the address in parentheses.
_STATUS_ADVICE = re.compile(r"redpaxos status shows[^(]*[^( ]")


@dataclass(frozen=True)
class Network:
    """A network of members; each call returns one more endpoint.

    Members of two networks never receive each other's messages, even on one server, unless both are given the same
    `cluster`.
    """

    connect: Callable[[], Transport]
    cluster: str = field(default_factory=lambda: f"{_PRIVATE_PREFIX}{secrets.token_hex(6)}")
    secret: bytes = field(default=b"", repr=False)
    # The node of each running member, by name.
    _nodes: dict[str, Node] = field(default_factory=dict, init=False, repr=False, compare=False)
    # Set once a propose() has returned, so learners know to wait. They get the value itself only from messages.
    _decided: threading.Event = field(default_factory=threading.Event, init=False, repr=False, compare=False)
    # Set once the log may be in use. The nodes elect a leader for it even if it is not, and on_receive() is spared
    # those messages, which would confuse a study of one value.
    _uses_log: threading.Event = field(default_factory=threading.Event, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        warn_of_unknown_variables()
        if not self.cluster.startswith(_PRIVATE_PREFIX):
            self._uses_log.set()

    def __call__(self) -> Transport:
        return self.connect()

    def record(self) -> "Recording":
        """Record the protocol from now on, as `redpaxos trace` shows it.

        Call stop() on the result when done, or use it in a `with`.
        """
        return Recording(self)

    def make_node(self, role: str, name: str, acceptors: Sequence[str], data_dir: Directory | None) -> Node:
        """Create a member's node without starting it. Raises AddressError if an argument is invalid."""
        try:
            config = NodeConfig(name, self.cluster, tuple(acceptors), (role,), self.secret).checked()
            stores = _MemoryStores(config) if data_dir is None else disk_stores(Path(data_dir), config)
            return _MemberNode(config, self(), stores)
        except (ConfigurationError, TransportUrlError) as error:
            raise AddressError(str(error)) from error

    def make_runtime(self, node: Node) -> "_Runtime":
        """Return the runtime of a member with this node."""
        return _Runtime(node, self)


class Recording:
    """The messages that the actors of a network have sent to decide their value. print() shows one line for each.

    `network.record()` creates one. Its events have the fields of `redpaxos trace -o json`, but "from" and "to" are
    named `source` and `target`.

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
        decoder = EventDecoder(network.cluster, network.secret)
        self._listener = Listener(self._transport, Channels(network.cluster), decoder)
        # An acceptor gets a column even if it is so slow that the others decide without it. One that starts later is
        # added when it announces itself.
        nodes = network._nodes.copy()  # noqa: SLF001
        decoder.audiences[ACCEPTORS].update(name for name in nodes if Acceptor.role in nodes[name].config.roles)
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
        """Record the events of the next frame, and return whether there was one."""
        events = self._listener.take(timeout)
        # The nodes also make internal decisions, such as the cluster's id, which the recording omits.
        self._events += [event for event in events or () if event.group == decree_group(_DECREE)]
        return events is not None


def memory_network() -> Network:
    """Return a network inside this process."""
    hub = MemoryHub()
    return Network(lambda: MemoryTransport(hub))


def redis_network(client: Any, *, cluster: str | None = None, secret: bytes = b"") -> Network:
    """Return a network over the server of a URL, or of a `redis.Redis` or `fakeredis.FakeRedis` client.

    With a `cluster` name, it includes the actors and nodes of other processes that use this name and `secret`.
    Its actors then also receive the messages of the log in on_receive().

    >>> import fakeredis
    >>> network = redis_network(fakeredis.FakeRedis())
    >>> Acceptor.start(network, "a1", acceptors=["a1"]).stop()
    True
    """
    connect = partial(open_transport, client)
    return Network(connect, secret=secret) if cluster is None else Network(connect, cluster, secret)


class _MemoryStores:
    """Opens a node's in-memory store, which keeps its contents across a restart after a membership change."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._store: MemoryStorage | None = None

    def __call__(self, name: str) -> MemoryStorage:
        former = self._store
        self._store = MemoryStorage(self._config.cluster, self._config.name) if former is None else former.reopened()
        return self._store


class _MemberNode(Node):
    """A node that can forward its Paxos messages and its failure to a textbook actor."""

    _interceptor: Interceptor | None = None

    def intercept(self, interceptor: Interceptor) -> None:
        """Attach the textbook actor's interceptor. Call this before start()."""
        self._interceptor = interceptor
        self._make_incarnation = partial(self._make_incarnation, make_cycle=interceptor.make_cycle)

    def _announce(self, failure: BaseException) -> None:
        super()._announce(failure)
        if self._interceptor is not None and self.last_failure is not None:
            self._interceptor.fail(self.last_failure)


class _Runtime:
    """A member's node, and its client unless it is an acceptor; see actors/textbook/runtime.py."""

    _client: Client

    def __init__(self, node: Node, network: Network) -> None:
        self.name = node.config.name
        self._node = node
        self._network = network
        self._nodes = network._nodes  # noqa: SLF001
        self._decided = network._decided  # noqa: SLF001
        self._uses_log = network._uses_log  # noqa: SLF001
        self._held = ExitStack()
        self._is_closing = threading.Event()

    def start(self, interceptor: Interceptor | None = None) -> None:
        node = self._node
        network = self._network
        if interceptor is not None and isinstance(node, _MemberNode):
            interceptor.diverts_log = self._uses_log
            node.intercept(interceptor)
            self._held.callback(interceptor.join)
        self._held.callback(node.release_stores)
        self._held.callback(node.stop)
        try:
            node.start()
        except ConfigurationError as error:
            raise AddressError(str(error)) from error
        except StorageError as error:
            raise NodeFailedError(f"actor {self.name} cannot start: {error}") from error
        self._nodes[self.name] = node
        self._held.callback(self._nodes.pop, self.name, None)
        _wait_until(lambda: node.is_ready or node.failure is not None)
        if Acceptor.role in node.config.roles:
            _wait_until(self._is_admission_over)
        else:
            client = Client(network(), network.cluster, secret=network.secret, node=self.name)
            self._client = self._held.enter_context(client)

    def _is_admission_over(self) -> bool:
        """Return whether all acceptors may vote, or one of them does not run on this network object."""
        for name in self._node.config.members:
            node = self._nodes.get(name)
            if node is None or node.failure is not None:
                return True
        with suppress(KeyError, TimeoutError):  # An acceptor has stopped just now.
            reports = [self._nodes[name].reports(_START_SECONDS) for name in self._node.config.members]
            return all(each and each[0].get("admitted") for each in reports)
        return False

    def close(self) -> None:
        self._is_closing.set()
        self._held.close()

    def report(self) -> dict[str, Any]:
        reports = self._node.reports(_REPORT_SECONDS)
        if not reports:
            raise NotDoneError(f"actor {self.name} is not running")
        return reports[0]

    def decide(self, value: Any, request_id: str | None, timeout: float | timedelta) -> Decision:
        with self._naming_missing_acceptors():
            decision = self._client.decide(_DECREE, value, id=request_id, timeout=timeout)
        self._decided.set()
        return decision

    def append(self, value: Any, request_id: str | None, timeout: float | timedelta) -> Decision:
        self._uses_log.set()
        with self._naming_missing_acceptors():
            return self._client.propose(value, id=request_id, timeout=timeout)

    @contextmanager
    def _naming_missing_acceptors(self) -> Iterator[None]:
        """Replace an error's advice to run `redpaxos status`, unless the user has named the cluster."""
        try:
            yield
        except (NotDoneError, OutcomeUnknownError) as error:
            if self._network.cluster.startswith(_PRIVATE_PREFIX):
                missing = ", ".join(name for name in self._node.config.members if name not in self._nodes)
                advice = f"these acceptors are not running: {missing}"
                if not missing:
                    advice = "all acceptors are running, so check their on_receive(), and `admitted` in their report()"
                error.args = (_STATUS_ADVICE.sub(lambda _: advice, error.args[0]), *error.args[1:])
            raise

    def follow_decision(self, is_wanted: Callable[[], bool]) -> Iterator[Decision]:
        decision = None
        while decision is None:
            try:
                decision = self.decision(_FOLLOW_SECONDS)
            except (UndecidedError, NotDoneError):  # The feed outlasts an outage of the network.
                if self._is_closing.wait(_POLL_SECONDS) or not is_wanted():
                    return
        yield replace(decision, revision=0)

    def follow_log(self, from_revision: int | None) -> Iteration[Decision]:
        return self._client.log(from_revision, follow=True, node=self.name, timeout=math.inf)

    def decision(self, timeout: float | timedelta) -> Decision:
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
        is_quorum_running = 2 * sum(name in self._nodes for name in acceptors) > len(acceptors)
        if decision is not None or not is_quorum_running:
            return decision
        # If a voter has stopped, the remaining votes may prove nothing. A new ballot then chooses the same value again
        # ("Paxos Made Simple", section 2.3). Its proposer has a new name, so that no ballot is used twice.
        node = self._network.make_node(Proposer.role, f"recovery-{secrets.token_hex(4)}", acceptors, None)
        with closing(_Runtime(node, self._network)) as proposer:
            proposer.start()
            budget = TimeBudget(_RECOVERY_SECONDS)
            with suppress(NotDoneError):
                proposer._client.decision(_DECREE, timeout=budget.left)  # noqa: SLF001
            return self._client.learned(_DECREE, timeout=budget.left)


def _wait_until(condition: Callable[[], bool]) -> None:
    """Wait until the condition holds, or until the startup timeout."""
    deadline = time.monotonic() + _START_SECONDS
    while not condition() and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
