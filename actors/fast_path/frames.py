"""Select the payloads that may skip the cycle."""

from redpaxos.actors.fast_path.known_senders import KnownSenders
from redpaxos.actors.outgoing.outbox import Outbox
from redpaxos.actors.timers import Timers
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.errors import MalformedError
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.codec import Envelope
from redpaxos.paxos.messages.local import Message

# Up to this size the replica executes a value at once, and the leader's own acceptor syncs it soon.
_FRAME_BYTES = 4000


class FastPath:
    """Decodes a payload that arrived alone, and passes its one message to a subclass."""

    def __init__(self, wiring: Wiring, known_senders: KnownSenders, outbox: Outbox, timers: Timers) -> None:
        self._wiring = wiring
        self._node = wiring.context.node
        self._decode = wiring.codec.decode
        self._known_senders = known_senders
        self._outbox = outbox
        self._timers = timers

    def offer(self, channel: str, payload: bytes) -> object:
        """Offer a payload that came alone to the fast path. Return a true value if the fast path has carried it out.

        The fast path takes only a small frame of a known sender with one message of the log, or a published proposal.
        """
        if len(payload) > _FRAME_BYTES:
            return False
        if channel not in self._known_senders:
            return self.take_json(channel, payload)
        try:
            envelope = self._decode(payload, channel)
        except MalformedError:
            return False  # A cycle gets the payload instead, and counts it as refused.
        # The answer to a frame of this node would have to be handed over, which only the leader's fast path does.
        if len(envelope.messages) != 1 or envelope.source == self._node:
            return False
        (group_message,) = envelope.messages
        return group_message.group == LOG and self.take(channel, envelope, group_message.message)

    def take(self, channel: str, envelope: Envelope, message: Message) -> object:
        """Carry out the one message of a frame without a cycle. To decline, return a false value and change nothing."""
        raise NotImplementedError

    def take_json(self, channel: str, payload: bytes) -> bool:
        """Propose a payload without a cycle, if it is a published proposal. To decline, return False."""
        return False
