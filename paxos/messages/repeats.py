"""Send a periodic frame that says nothing new as a few bytes, and restore it at the receiver.

In an idle cluster, each heartbeat and each echo differs from an earlier one only in its number. So the sender publishes
a *repeat*, which names that earlier frame, its *original*, by a digest. The receiver makes the whole envelope from the
original, and only then checks it. So the checks and the roles get what they would get without repeats.

A receiver that lacks the original, because it has just started or a frame was lost, asks for it. The sender then sends
its last message again at once, as a new original.

A repeat has nine bytes, so most of the idle traffic is the names of channels. Two thirds of that traffic are the
leader's heartbeats, which go to six actors in a cluster of three.
"""

from hashlib import blake2b

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.paxos.messages.codec import (
    DIGEST_BYTES,
    FLAGS,
    MAX_DISTANCE,
    SHORT_FLAGS,
    AskOriginal,
    Codec,
    Envelope,
    Repeat,
)
from redpaxos.paxos.messages.wire import AskReport, Echo, Heartbeat, WireMessage
from redpaxos.paxos.releases import REPEAT_RELEASE

PERIODIC = frozenset((Heartbeat, Echo, AskReport))
"""The messages whose frames may be repeated. An actor sends AskReport to itself, to test that it may publish."""

# A busy cluster makes a new original of each heartbeat, so only so many are kept. A forgotten one costs a question.
_ORIGINAL_COUNT = 256
# No periodic frame of a node is larger. Anyone may publish a larger one, which must not fill the memory.
_ORIGINAL_BYTES = 1024


def _may_repeat(envelope: Envelope) -> bool:
    """Return whether this is a node's frame of one periodic message, in a release that has repeats."""
    if envelope.release < REPEAT_RELEASE or not envelope.store_id or len(envelope.messages) != 1:
        return False
    return type(envelope.messages[0].message) in PERIODIC


def _digest(frame: bytes, channel: str) -> bytes:
    """Return the name of an original. Equal frames on two channels get different names."""
    return blake2b(channel.encode(errors="replace") + frame, digest_size=DIGEST_BYTES).digest()


class _Original(Struct, frozen=True, gc=False):
    """A frame that was sent whole."""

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
    """Encodes the periodic frames of one actor, as repeats where it can."""

    def __init__(self, codec: Codec) -> None:
        self._codec = codec
        # By the channel, and the envelope without its number.
        self._originals: dict[tuple[str, Envelope], _Original] = {}
        # By the channel. Each of these channels has an original.
        self._last_repeats: dict[str, LastRepeat] = {}

    def encode(self, envelope: Envelope, channel: str, target: str) -> bytes:
        """Return a repeat if the envelope was sent on this channel lately under another number, else a whole frame."""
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

    def forget(self, question: AskOriginal) -> LastRepeat | None:
        """Forget all originals of the channel on which a receiver lacks one, and return that channel's last repeat.

        Return None if the original is not this actor's, or is forgotten. So many questions for it get one answer.
        """
        channels = [each.channel for each in self._originals.values() if each.digest == question.digest]
        if not channels:
            return None
        channel = channels[0]
        self._originals = {key: each for key, each in self._originals.items() if each.channel != channel}
        return self._last_repeats.pop(channel, None)


class FrameReader:
    """Decodes frames of any kind, and keeps the latest that their senders may repeat."""

    def __init__(self, codec: Codec, original_count: int = _ORIGINAL_COUNT) -> None:
        self._codec = codec
        self._original_count = original_count
        # By the channel and the digest, oldest first. With the channel in the key, no sender repeats another's frame.
        self._originals: dict[tuple[str, bytes], Envelope] = {}

    def read(self, frame: bytes, channel: str) -> Envelope | Repeat | AskOriginal:
        """Return the envelope that a frame has or repeats, a repeat whose original is unknown, or a question for one.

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
        """Keep the envelope of a whole frame, if that may be repeated."""
        if not _may_repeat(envelope) or len(frame) > _ORIGINAL_BYTES:
            return
        self._originals[channel, _digest(frame, channel)] = envelope
        if len(self._originals) > self._original_count:
            del self._originals[next(iter(self._originals))]
