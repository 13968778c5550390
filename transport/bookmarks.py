"""Put a *bookmark* among the payloads of a channel, at the same place for every subscriber.

That needs a transport whose attribute `has_one_order` is true: all its subscribers receive the payloads of all channels
in one order. The attribute may become false when the transport connects, and learns what its server is.

A bookmark travels on a heartbeat channel, because an ACL may not let a subscriber publish on the marked one.
"""

from redpaxos.transport.base import Deliver, Transport
from redpaxos.transport.channel_names import HEARTBEAT_PREFIX

_BOOKMARK_BYTES = 128


class Bookmark(bytes):
    """A delivered bookmark. Its first byte begins no text in UTF-8, so no parser takes it for a published payload."""

    __slots__ = ()

    @property
    def name(self) -> bytes:
        """What the bookmark's sender has published."""
        return self[1:]


def bookmark_channel(channel: str) -> str:
    """Return the channel that carries the bookmarks of this channel."""
    return f"{HEARTBEAT_PREFIX}marks:{channel}"


def as_bookmark(payload: bytes) -> Bookmark:
    """Return a bookmark as it is delivered. Every login may publish a bookmark, so its size is limited."""
    return Bookmark(b"\xff" + payload[:_BOOKMARK_BYTES])


def subscribe_to_bookmarks(transport: Transport, channel: str, deliver: Deliver) -> None:
    """Deliver the bookmarks of a channel as if they were published on that channel."""
    transport.subscribe(bookmark_channel(channel), lambda _, payload: deliver(channel, as_bookmark(payload)))
