"""Receive a cluster's frames from a transport. The listener changes nothing in the cluster.

An idle cluster sends its heartbeats and heartbeat responses as *repeats*. A repeat is a short frame that refers to an
earlier frame, its *original*. A listener that needs these messages asks the nodes for the originals. Any other listener
only subscribes, and is invisible to the nodes. If an ACL forbids the request, heartbeats can take half a minute to
appear, and their responses a minute and a half.

The transport's thread only queues frames, and the reader's thread decodes them. A slow reader therefore loses frames
here, where they are counted, and never fills the server's buffers.
"""

import queue
import threading
import time
from contextlib import suppress

from redpaxos.channels.names import CLIENT_PREFIX, LEARNER_SUFFIX, OTHER_ACCEPTORS, Channels
from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, LEARNERS, THRIFTY_SUFFIX
from redpaxos.protocol.errors import MalformedError
from redpaxos.tracing.decoder import EventDecoder
from redpaxos.tracing.events import ProtocolEvent
from redpaxos.transport.base import Transport, TransportError

WAITING_BYTES = 32 * 1024 * 1024
# The memory that a waiting frame takes besides its channel and content, so that empty frames count too.
_FRAME_OVERHEAD_BYTES = 200
_NAME = f"{CLIENT_PREFIX}trace"


class Listener:
    """Subscribes to the messages between the nodes of a cluster. One thread consumes the events."""

    def __init__(self, transport: Transport, channels: Channels, decoder: EventDecoder, *, asks: bool = False) -> None:
        """Start listening; the caller closes the transport. With `asks`, request the originals of repeats.

        Raises TransportError if the server refuses the subscriptions.
        """
        self.decoder = decoder
        self.dropped_count = 0  # Frames dropped because the queue was full.
        self.refusals: dict[str, str] = {}  # The first error message for each kind of invalid frame.
        self._transport = transport
        self._channels = channels
        self._asks = asks
        self._frames: queue.SimpleQueue[tuple[float, str, bytes]] = queue.SimpleQueue()
        self._waiting_bytes = 0
        self._lock = threading.Lock()
        # The nodes whose channels have a subscription of their own; None if one pattern covers all.
        self._followed: set[str] | None = None
        try:
            transport.subscribe(channels.everything(), self._deliver)
        except TransportError:
            # A server without PSUBSCRIBE offers only the channels of one target at a time. A node's own channels are
            # subscribed to only once it has been seen, so its first messages may be missed silently.
            self._followed = set()
            self._follow(ACCEPTORS, LEARNERS, EVERYONE)

    def take(self, timeout: float) -> list[ProtocolEvent] | None:
        """Return the possibly empty list of events in the next frame, or None on timeout."""
        try:
            received_at, channel, frame = self._frames.get(timeout=timeout)
        except queue.Empty:
            return None
        with self._lock:
            self._waiting_bytes -= _size(channel, frame)
        try:
            events = self.decoder.decode(received_at, channel, frame)
        except MalformedError as error:
            self.refusals.setdefault(error.kind, str(error))
            return []
        self._follow_new_nodes()
        self._ask_for_missing()
        return events

    def _ask_for_missing(self) -> None:
        """Request the original of the last frame, if that frame was a repeat that the decoder could not read."""
        if not self._asks or self.decoder.missing is None:
            return
        node, request = self.decoder.missing
        channel = self._channels.outgoing(node, _NAME)
        with suppress(TransportError):  # The next repeat makes the listener ask again.
            self._transport.publish(channel, self.decoder.codec.encode_short(request, channel))

    def _follow_new_nodes(self) -> None:
        """Subscribe to the channels of each newly seen node, unless a pattern covers them."""
        if self._followed is None:
            return
        for node in self.decoder.audiences[EVERYONE] - self._followed:
            self._followed.add(node)
            # Messages to the node and to its proposer or learner, and then its proposals to the other acceptors.
            self._follow(node, node + LEARNER_SUFFIX)
            self._transport.subscribe(self._channels.outgoing(OTHER_ACCEPTORS, node), self._deliver)
            # A leader sends a single proposal only to its thrifty quorum, on one channel per acceptor.
            for other in self._followed - {node}:
                self._transport.subscribe(self._channels.outgoing(other + THRIFTY_SUFFIX, node), self._deliver)
                self._transport.subscribe(self._channels.outgoing(node + THRIFTY_SUFFIX, other), self._deliver)

    def _follow(self, *targets: str) -> None:
        for target in targets:
            self._transport.subscribe(self._channels.incoming(target), self._deliver)

    def _deliver(self, channel: str, frame: bytes) -> None:
        """Queue a frame between nodes for the reader, or count it as dropped if the queue is full."""
        # A channel is named `redpaxos:{CLUSTER.0}:TARGET:from:SENDER`. Client frames contain no Paxos steps.
        is_to_or_from_client = f"}}:{CLIENT_PREFIX}" in channel or f":from:{CLIENT_PREFIX}" in channel
        if is_to_or_from_client:
            return
        with self._lock:
            if self._waiting_bytes + _size(channel, frame) > WAITING_BYTES:
                self.dropped_count += 1
                return
            self._waiting_bytes += _size(channel, frame)
        self._frames.put((time.time(), channel, frame))


def _size(channel: str, frame: bytes) -> int:
    return len(channel) + len(frame) + _FRAME_OVERHEAD_BYTES
