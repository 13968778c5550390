"""Send an unchanged periodic frame as a few bytes, and reconstruct it at the receiver.

In an idle cluster, each heartbeat and heartbeat response differs from an earlier one only in its sequence number. So
the sender publishes a *repeat*, which refers to that earlier frame, its *original*, by a digest. The receiver rebuilds
the whole envelope from the original before validating the envelope. So the checks and the roles see the same input as
without repeats.

A receiver may lack the original, because the receiver has just started or a frame was lost. It then requests the
original. The sender immediately resends its last message as a new original.

A repeat has nine bytes, so most of the idle traffic consists of channel names. Two thirds of that traffic are the
leader's heartbeats, which go to six event loops in a cluster of three.
"""

from hashlib import blake2b

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.messages.codec import (
    DIGEST_BYTES,
    FLAGS,
    MAX_DISTANCE,
    SHORT_FLAGS,
    AskOriginal,
    Codec,
    Envelope,
    Repeat,
)
from redpaxos.protocol.messages.wire import AskReport, Echo, Heartbeat, WireMessage

PERIODIC = frozenset((Heartbeat, Echo, AskReport))
"""The messages whose frames may be repeated. An event loop sends AskReport to itself, to test that it may publish."""

# In a busy cluster every heartbeat is a new original, so the cache is bounded. A miss costs one request.
_ORIGINAL_COUNT = 256
# No periodic frame of a node is larger. Anyone may publish a larger one, which must not fill the memory.
_ORIGINAL_BYTES = 1024


def _may_repeat(envelope: Envelope) -> bool:
    """Return whether this is a node's envelope with one periodic message, from a cluster that has an id.

    A new node takes a repeat without its original for a sign of a bootstrapped cluster, and then founds none.
    """
    if not envelope.store_id or not envelope.cluster_id or len(envelope.messages) != 1:
        return False
    return type(envelope.messages[0].message) in PERIODIC


def _digest(frame: bytes, channel: str) -> bytes:
    """Return the digest that identifies an original. Equal frames on two channels get different digests."""
    return blake2b(channel.encode(errors="replace") + frame, digest_size=DIGEST_BYTES).digest()


class _Original(Struct, frozen=True, gc=False):
    """A frame that was sent in full."""

    channel: str
    digest: bytes
    sequence: int


class LastRepeat(Struct, frozen=True, gc=False):
    """The latest repeat on a channel: its number, and the message that it stands for."""

    channel: str
    sequence: int
    target: str
    message: WireMessage


class SentOriginals:
    """Encodes the periodic frames of one event loop, as repeats where it can."""

    def __init__(self, codec: Codec) -> None:
        self._codec = codec
        # Keyed by the channel and the envelope without its sequence number.
        self._originals: dict[tuple[str, Envelope], _Original] = {}
        # Keyed by channel. Each of these channels has an original.
        self._last_repeats: dict[str, LastRepeat] = {}

    def encode(self, envelope: Envelope, channel: str, target: str) -> bytes:
        """Return a repeat if the same envelope was recently sent on this channel, and otherwise a full frame.

        Envelopes that differ only in their sequence number count as the same.
        """
        if not _may_repeat(envelope):
            return self._codec.encode(envelope, channel)
        key = (channel, replace(envelope, sequence=0))
        original = self._originals.get(key)
        if original is not None and envelope.sequence <= original.sequence + MAX_DISTANCE:
            message = envelope.messages[0].message
            self._last_repeats[channel] = LastRepeat(channel, envelope.sequence, target, message)
            return self._codec.encode_short(Repeat(original.digest, envelope.sequence - original.sequence), channel)
        if len(self._originals) >= _ORIGINAL_COUNT:
            self._originals.clear()
            self._last_repeats.clear()
        frame = self._codec.encode(envelope, channel)
        self._originals[key] = _Original(channel, _digest(frame, channel), envelope.sequence)
        return frame

    def forget(self, request: AskOriginal) -> LastRepeat | None:
        """Forget all originals on the channel of the requested original, and return that channel's last repeat.

        Return None if the original is not this event loop's or is already forgotten, so that repeated requests get only
        one reply.
        """
        channels = [each.channel for each in self._originals.values() if each.digest == request.digest]
        if not channels:
            return None
        channel = channels[0]
        self._originals = {key: each for key, each in self._originals.items() if each.channel != channel}
        return self._last_repeats.pop(channel, None)


class FrameReader:
    """Decodes frames of any kind, and caches the latest ones that their senders may repeat."""

    def __init__(self, codec: Codec, original_count: int = _ORIGINAL_COUNT) -> None:
        self._codec = codec
        self._original_count = original_count
        # Keyed by channel and digest, oldest first. Including the channel stops a sender from repeating another's
        # frame.
        self._originals: dict[tuple[str, bytes], Envelope] = {}

    def read(self, frame: bytes, channel: str) -> Envelope | Repeat | AskOriginal:
        """Return the frame's envelope, or a Repeat whose original is unknown, or an AskOriginal.

        Raises MalformedError as the codec does.
        """
        if frame[FLAGS] not in SHORT_FLAGS:
            envelope = self._codec.decode(frame, channel)
            self.keep(frame, channel, envelope)
            return envelope
        content = self._codec.decode_short(frame, channel)
        original = self._originals.get((channel, content.digest))
        if isinstance(content, AskOriginal) or original is None:
            return content
        return replace(original, sequence=original.sequence + content.distance)

    def keep(self, frame: bytes, channel: str, envelope: Envelope) -> None:
        """Cache the envelope of a full frame, if it may be repeated."""
        if not _may_repeat(envelope) or len(frame) > _ORIGINAL_BYTES:
            return
        self._originals[channel, _digest(frame, channel)] = envelope
        if len(self._originals) > self._original_count:
            del self._originals[next(iter(self._originals))]
