"""The wire format: a frame holds an envelope, and the envelope holds messages.

- A frame is one payload on a channel. Its header is `r`, `p`, the wire version, and 1 if it is signed. A signed frame
  continues with a 16-byte tag, computed from the channel and the envelope. The rest is the envelope in MessagePack.
- An envelope names its sender and holds messages, each tagged with its group, so groups can share a frame.
- A *short frame* has a `Repeat` or an `AskOriginal` in place of the envelope (repeats.py). The last byte of its header
  is higher by 2 or by 4, and its fields follow each other without MessagePack.

Everything is typed and bounded. A frame that does not decode is rejected as a whole.
"""

import hashlib
import hmac
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from redpaxos.protocol.ballot import NodeName, Slot, StoreId
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import GroupName
from redpaxos.protocol.messages.wire import WireMessage
from redpaxos.protocol.store.formats import KNOWN_RELEASES, RELEASE, wire_version
from redpaxos.protocol.store.records import Mark

WIRE_VERSION = wire_version(1)
"""The version that every node accepts, and with which every client begins."""
LATEST_WIRE_VERSION = wire_version(RELEASE)
FRAME_BYTES = 16 * 1024 * 1024

type Secret = bytes | tuple[bytes, bytes]
"""The key that signs frames, or empty for none.

During key rotation it is a pair: the signing key, and a second key that is only accepted.
"""

_MAGIC = b"rp"
_HEADER_BYTES = 4
_TAG_BYTES = 16

DIGEST_BYTES = 4
MAX_DISTANCE = 255
"""A repeat's distance is encoded in one byte."""
_RELEASE_OF_SHORT = 5  # The release in the header of every short frame.
_REPEAT_FLAG = 2
_ASK_FLAG = 4
FLAGS = slice(3, 4)
SHORT_FLAGS = frozenset(bytes((flag + signed,)) for flag in (_REPEAT_FLAG, _ASK_FLAG) for signed in (0, 1))
"""A frame is short if `frame[FLAGS]` is in this set. The test runs for every frame, so it avoids a function call."""


class GroupMessage(Struct, frozen=True, array_like=True, gc=False):
    """A message and the group that it belongs to."""

    group: GroupName
    message: WireMessage


class Envelope(Struct, frozen=True, array_like=True, gc=False):
    """Messages from one sender. On each channel the sender numbers its envelopes 1, 2, 3 … within an incarnation."""

    cluster: Annotated[str, Meta(max_length=64)]
    source: NodeName
    # The sender's store, and its random id, by which nodes notice that a disk was replaced.
    # Both are empty for a client.
    store: Annotated[str, Meta(max_length=16)]
    store_id: Annotated[str, Meta(max_length=64)]
    incarnation: Slot
    sequence: Slot
    messages: tuple[GroupMessage, ...]
    # The sender's membership, as Quorum.fingerprint; empty for a client.
    quorum: Annotated[str, Meta(max_length=16)] = ""
    # The store that an acceptor replies to. Any other store of that node ignores the envelope.
    addressee: StoreId = ""
    # The release that the sender uses. The header repeats it as the wire version, but is not signed.
    release: Slot = 1
    # To a node: the highest cluster version that the sender supports. To a client: the cluster version, which the
    # client may use.
    offer: Slot = 1
    # The id of the sender's cluster (protocol/store/cluster_id.py); empty if the sender knows none.
    cluster_id: Annotated[str, Meta(max_length=16)] = ""
    # Between nodes: the sender's write position, which identifies its last synced write, and how often it has recorded
    # the positions of others (paxos/rollback_detection/detector.py).
    mark: Mark | None = None
    record_count: Slot = 0


class Repeat(Struct, frozen=True, gc=False):
    """Stands for the earlier frame with this digest, with its sequence number increased by `distance`."""

    digest: bytes
    distance: int


class AskOriginal(Struct, frozen=True, gc=False):
    """The receiver of a repeat reports to the sender that it lacks the frame with this digest."""

    digest: bytes


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Envelope)


class Codec:
    """Encodes and decodes the frames of one cluster. With a secret it signs them with HMAC-SHA256."""

    def __init__(self, cluster: str, secret: Secret = b"") -> None:
        self._cluster = cluster
        keys = secret if isinstance(secret, tuple) else (secret, b"")
        # Strip the trailing newline that editors add to a secret file, regardless of who read the file. A secret of
        # only newlines is kept as it is, because an empty one would turn signing off.
        self._secret, self._second_secret = (key.rstrip(b"\r\n") or key for key in keys)
        signed = 1 if self._secret else 0
        self._headers = {release: _header(release, signed) for release in KNOWN_RELEASES}
        # A frame is accepted only with one of these headers. So a node with a secret rejects unsigned frames.
        self._releases = {header: release for release, header in self._headers.items()}
        self._repeat_header = _header(_RELEASE_OF_SHORT, signed + _REPEAT_FLAG)
        self._ask_header = _header(_RELEASE_OF_SHORT, signed + _ASK_FLAG)

    def encode(self, envelope: Envelope, channel: str = "") -> bytes:
        """Return the frame of this envelope. A signed frame is valid on this channel only."""
        header = self._headers[envelope.release]
        body = _encoder.encode(envelope)
        if self._secret:
            return header + _tag(self._secret, channel, body) + body
        return header + body

    def frame(self, body: bytes, release: int, channel: str = "") -> bytes:
        """Wrap arbitrary bytes in a valid header and signature. The simulator uses this to test the body's decoder."""
        tag = _tag(self._secret, channel, body) if self._secret else b""
        return self._headers[release] + tag + body

    def decode(self, frame: bytes, channel: str = "") -> Envelope:
        """Return the envelope in a frame that arrived on this channel.

        Raises MalformedError if the cluster, version or signature is wrong.
        """
        release = self._releases.get(frame[:_HEADER_BYTES])
        if release is None or len(frame) > FRAME_BYTES:
            raise self._rejection(frame)
        body = self._verified(frame, channel) if self._secret else frame[_HEADER_BYTES:]
        try:
            envelope = _decoder.decode(body)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise MalformedError("undecodable", str(error)) from error
        if envelope.cluster != self._cluster:
            raise MalformedError("other cluster", f"{envelope.cluster!r}, expected {self._cluster!r}")
        # A signature does not cover the header, so the header has to agree with the envelope.
        if envelope.release != release:
            raise MalformedError(
                "undecodable", f"an envelope of release {envelope.release} in a frame of wire version {frame[2]}"
            )
        return envelope

    def encode_short(self, content: Repeat | AskOriginal, channel: str) -> bytes:
        """Return a short frame. A signed one is valid on this channel only."""
        if isinstance(content, Repeat):
            header = self._repeat_header
            body = content.digest + bytes((content.distance,))
        else:
            header = self._ask_header
            body = content.digest
        if self._secret:
            return header + _tag(self._secret, channel, body) + body
        return header + body

    def decode_short(self, frame: bytes, channel: str) -> Repeat | AskOriginal:
        """Return the content of a short frame. Raises MalformedError if its version, signature or length is wrong."""
        header = frame[:_HEADER_BYTES]
        if header not in (self._repeat_header, self._ask_header):
            raise self._rejection(frame)
        body = self._verified(frame, channel) if self._secret else frame[_HEADER_BYTES:]
        # A signature does not cover the header, so the header has to agree with the length.
        if header == self._repeat_header and len(body) == DIGEST_BYTES + 1:
            return Repeat(body[:DIGEST_BYTES], body[DIGEST_BYTES])
        if header == self._ask_header and len(body) == DIGEST_BYTES:
            return AskOriginal(body)
        raise MalformedError("undecodable", f"a short frame of {len(frame)} bytes")

    def _rejection(self, frame: bytes) -> MalformedError:
        """Return the error for a frame that is too large or has the wrong header."""
        if len(frame) > FRAME_BYTES:
            return MalformedError("too large", f"{len(frame)} bytes, at most {FRAME_BYTES} are allowed")
        # The header has the two magic bytes, the wire version at index 2, and then whether the frame is signed.
        if frame[:2] != _MAGIC or len(frame) < _HEADER_BYTES:
            return MalformedError("not a frame", f"{len(frame)} bytes without a frame's header")
        if not WIRE_VERSION <= frame[2] <= LATEST_WIRE_VERSION:
            return MalformedError(
                "wire version", f"{frame[2]}, expected {WIRE_VERSION} to {LATEST_WIRE_VERSION}: upgrade the older side"
            )
        return MalformedError(
            "signature", f"expected {'a signed' if self._secret else 'an unsigned'} frame; check the secret"
        )

    def _verified(self, frame: bytes, channel: str) -> bytes:
        """Return the body of a signed frame. Raises MalformedError if its tag matches no accepted secret."""
        tag = frame[_HEADER_BYTES : _HEADER_BYTES + _TAG_BYTES]
        body = frame[_HEADER_BYTES + _TAG_BYTES :]
        if hmac.compare_digest(tag, _tag(self._secret, channel, body)):
            return body
        # Only a frame that does not match the first secret costs a second check.
        if self._second_secret and hmac.compare_digest(tag, _tag(self._second_secret, channel, body)):
            return body
        raise MalformedError(
            "signature", "invalid signature: the sender has a different secret, or the frame was changed"
        )


def _header(release: int, flags: int) -> bytes:
    return _MAGIC + bytes((wire_version(release), flags))


def _tag(secret: bytes, channel: str, body: bytes) -> bytes:
    """Return the tag of a frame's channel and body. This relies on channel names containing no zero byte.

    The tag covers the channel. Otherwise an attacker could replay the frame on another channel, where its sequence
    number is still new.
    """
    return hmac.digest(secret, b"%b\0%b" % (channel.encode(), body), hashlib.sha256)[:_TAG_BYTES]
