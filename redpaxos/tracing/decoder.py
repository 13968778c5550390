"""Turn a cluster's frames into events. It has no thread and no clock.

From release 4 on, a node hands its proposals to its own acceptor and gets the answers without the transport. The decoder infers them from
the node's next step: a promise when the node leads with the ballot, and a vote when it says that the value is chosen. Once that acceptor
has promised a higher ballot, only the votes that it reports with the promise are inferred.
"""

from collections.abc import Iterator
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from redpaxos.channels.names import OTHER_ACCEPTORS, Channels, check_name
from redpaxos.channels.sequence_numbers import DuplicateFilter
from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.effects import ACCEPTORS, BROADCAST_TARGETS, EVERYONE, LEARNERS, PARTNER_SUFFIX
from redpaxos.paxos.errors import ConfigurationError, MalformedError
from redpaxos.paxos.messages.codec import Codec, Envelope, Letter, Secret
from redpaxos.paxos.messages.reads import ConfirmLeader, LeaderConfirmed
from redpaxos.paxos.messages.wire import Accept, Accepted, Decided, Echo, Heartbeat, Nack, Prepare, Promise
from redpaxos.paxos.storage.releases import HAND_OVER_RELEASE
from redpaxos.text import printable, shortened
from redpaxos.tracing.events import ProtocolEvent, ReportedVote
from redpaxos.tracing.ladder import DescribeOperation, describe_value

K = TypeVar("K")
V = TypeVar("V")

_VALUE_CHARACTERS = 100
# Without a secret anyone may publish under any name, so everything that is remembered has a limit.
_NODE_COUNT = 64
_REMEMBERED_COUNT = 20_000


class EventDecoder:
    """Decodes the frames of one cluster, in the order in which they were heard."""

    def __init__(self, cluster: str, secret: Secret = b"", cluster_id: str = "", operation: DescribeOperation | None = None) -> None:
        """With `cluster_id`, frames of other clusters of this name are refused. `operation` describes a state machine's operation."""
        self.audiences: dict[str, set[str]] = {name: set() for name in BROADCAST_TARGETS}  # The nodes that were heard.
        self._codec = Codec(cluster, secret)
        self._cluster_id = cluster_id
        self._operation = operation
        self._duplicates = DuplicateFilter()
        # The own acceptor's answers that were not heard, by group, ballot and slot. The slot of a promise is None.
        self._unheard: dict[tuple[str, Ballot, int | None], ProtocolEvent] = {}
        # The highest promise that was heard, by group and acceptor.
        self._promised: dict[tuple[str, str], Ballot] = {}

    def decode(self, time: float, channel: str, frame: bytes) -> list[ProtocolEvent]:
        """Return the events in a frame. Raises MalformedError if the cluster's nodes would refuse it too."""
        envelope = self._codec.decode(frame, channel)
        target = _target(channel, envelope.source)
        if self._cluster_id and envelope.cluster_id not in ("", self._cluster_id):
            raise MalformedError("other cluster", f"its id is {envelope.cluster_id}, expected {self._cluster_id}")
        if not (envelope.store and envelope.sequence):
            return []  # Clients have no store, and no message of Paxos is without a number.
        if not self._duplicates.is_fresh(f"{channel} {envelope.store_id}", envelope.incarnation, envelope.sequence):
            return []
        self._note_node(envelope.source, ACCEPTORS if envelope.store == "acceptor" or _is_handed_over(target) else LEARNERS)
        heard = (self._event(time, envelope.source, target.partition("/")[0], letter) for letter in envelope.letters)
        return [each for event in heard if event is not None for each in (*self._infer(event, envelope, target), event)]

    def _note_node(self, node: str, audience: str) -> None:
        if len(self.audiences[EVERYONE]) < _NODE_COUNT:
            self.audiences[audience].add(node)
            self.audiences[EVERYONE].add(node)

    def _event(self, time: float, source: str, target: str, letter: Letter) -> ProtocolEvent | None:
        event = partial(ProtocolEvent, time, source=source, target=target, group=letter.group)
        match letter.message:
            case Prepare(ballot, first_slot):
                return event("prepare", ballot=ballot, slot=first_slot)
            case Promise(ballot, first_slot, _, votes):
                reported = tuple(ReportedVote(vote.slot, vote.ballot, self._text(vote.value)) for vote in votes)
                return event("promise", ballot=ballot, slot=first_slot, votes=reported)
            case Accept(ballot, slot, value) | Decided(ballot, slot, value) as message:
                return event("accept" if isinstance(message, Accept) else "chosen", ballot=ballot, slot=slot, value=self._text(value))
            case Accepted(ballot, first_slot, last_slot):
                return event("accepted", ballot=ballot, slot=first_slot, last_slot=last_slot)
            case Nack(ballot, promised):
                return event("refused", ballot=ballot, promised=promised)
            case Heartbeat(ballot) | Echo(ballot) as message:
                return event("heartbeat" if isinstance(message, Heartbeat) else "echo", ballot=ballot)
            case ConfirmLeader(ballot) | LeaderConfirmed(ballot) as message:
                return event("confirm" if isinstance(message, ConfirmLeader) else "confirmed", ballot=ballot)
            case _:
                return None

    def _text(self, value: bytes) -> str:
        return printable(shortened(describe_value(value, self._operation), _VALUE_CHARACTERS))

    def _infer(self, event: ProtocolEvent, envelope: Envelope, target: str) -> Iterator[ProtocolEvent]:
        """Yield the answers of the sender's own acceptor that this event shows, and remember those that it asks for."""
        node, group, ballot = event.source, event.group, event.ballot
        answer = partial(ProtocolEvent, source=node, target=node, group=group, ballot=ballot, slot=event.slot, inferred=True)
        if event.kind in ("promise", "accepted", "refused"):
            _remember(self._promised, (group, node), max(event.promised or ballot, self._promised.get((group, node), ZERO)))
            for vote in event.votes:
                if (own := self._unheard.pop((group, vote.ballot, vote.slot), None) if vote.ballot.node == node else None) is not None:
                    yield replace(own, time=event.time)
            if node == ballot.node:
                self._unheard.pop((group, ballot, None), None)
        elif event.kind == "prepare" and event.target == ACCEPTORS and envelope.release >= HAND_OVER_RELEASE:
            _remember(self._unheard, (group, ballot, None), answer(event.time, "promise"))
        elif event.kind in ("accept", "heartbeat"):
            yield from self._take_unheard(event, None)
            if _is_handed_over(target):
                _remember(self._unheard, (group, ballot, event.slot), answer(event.time, "accepted", last_slot=event.slot))
        elif event.kind == "chosen":
            yield from self._take_unheard(event, event.slot)

    def _take_unheard(self, event: ProtocolEvent, slot: int | None) -> Iterator[ProtocolEvent]:
        answer = self._unheard.pop((event.group, event.ballot, slot), None)
        has_acceptor = event.source in self.audiences[ACCEPTORS]
        if answer is not None and has_acceptor and self._promised.get((event.group, event.source), ZERO) <= event.ballot:
            yield replace(answer, time=event.time)


def _is_handed_over(target: str) -> bool:
    """Return whether the sender's own acceptor has got the frame's messages too, without the transport."""
    return target == OTHER_ACCEPTORS or target.endswith(PARTNER_SUFFIX)


def _target(channel: str, source: str) -> str:
    """Return the target that a channel names. Raises MalformedError unless the channel is one of this sender, with valid names."""
    target = channel.partition(":from:")[0].rpartition(":")[2]
    try:
        for name in {source, target.partition("/")[0]} - (BROADCAST_TARGETS - {source}):
            check_name("node", name)
    except ConfigurationError as error:
        raise MalformedError("forged", "the frame's channel has a name that no node can have") from error
    if source != Channels.sender(channel):
        raise MalformedError("forged", "the frame names another sender than its channel")
    return target


def _remember(memory: dict[K, V], key: K, value: V) -> None:
    memory[key] = value
    if len(memory) > _REMEMBERED_COUNT:
        del memory[next(iter(memory))]
