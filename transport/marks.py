"""Put a *mark* among the payloads of a channel, at the same place for every subscriber.

That needs a transport whose attribute `has_one_order` is true: all its subscribers receive the payloads of all channels
in one order. The attribute may become false when the transport connects, and learns what its server is.

A mark travels on a heartbeat channel, because an ACL may not let a subscriber publish on the marked one.
"""

from redpaxos.transport.base import Deliver, Transport
from redpaxos.transport.channel_names import HEARTBEAT_PREFIX

_MARK_BYTES = 128


class Mark(bytes):
    """A delivered mark. Its first byte begins no text in UTF-8, so no parser takes it for a published payload."""

    __slots__ = ()

    @property
    def name(self) -> bytes:
        """What the mark's sender has published."""
        return self[1:]


def mark_channel(channel: str) -> str:
    """Return the channel that carries the marks of this channel."""
    return f"{HEARTBEAT_PREFIX}marks:{channel}"


def as_mark(payload: bytes) -> Mark:
    """Return a mark as it is delivered. Every login may publish a mark, so its size is limited."""
    return Mark(b"\xff" + payload[:_MARK_BYTES])


def subscribe_to_marks(transport: Transport, channel: str, deliver: Deliver) -> None:
    """Deliver the marks of a channel as if they were published on that channel."""
    transport.subscribe(mark_channel(channel), lambda _, payload: deliver(channel, as_mark(payload)))
