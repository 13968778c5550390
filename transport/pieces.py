"""Split a frame that exceeds a transport's `max_payload_bytes` into pieces, and join them again.

A lost piece loses its frame, which the protocol then resends. Pieces are not signed: the joined frame is. JSON messages
are never split, because other programs read them.
"""

import logging
import math
import os
import struct
import time
from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from redpaxos.transport.base import MAX_PAYLOAD_BYTES, Deliver, PayloadTooLargeError

_log = logging.getLogger(__name__)

MIN_LIMIT_BYTES = 1024
LARGE_FRAME_BYTES = 8 * 1024 * 1024 + 128 * 1024
"""The size that tests a transport. The settings allow frames of just over 8 MiB."""
KEPT_BYTES = 64 * 1024 * 1024
"""The memory for the incomplete frames of one transport."""

_MARK = b"\xc1piece1\x00"  # MessagePack never uses 0xc1.
_HEADER = struct.Struct("!8s16sII")  # The mark, the frame's id, the piece's index, and the number of pieces.
# What a piece may cost besides its content and its channel's name.
_OVERHEAD_BYTES = 768
_LOG_PAUSE_SECONDS = 60.0


def limit_faults(limit: object) -> Iterator[str]:
    """Yield what is wrong with a value of `max_payload_bytes`. None means no limit."""
    if limit is not None and not (isinstance(limit, int) and limit >= MIN_LIMIT_BYTES):
        yield f"its max_payload_bytes must be an integer of at least {MIN_LIMIT_BYTES}, found {limit!r:.40}"


def split(payload: bytes, limit_bytes: int) -> Iterator[bytes]:
    """Yield pieces of at most `limit_bytes`, or the payload itself if it fits or the limit is 0."""
    if not limit_bytes or len(payload) <= limit_bytes:
        yield payload
        return
    starts = range(0, len(payload), limit_bytes - _HEADER.size)
    frame_id = os.urandom(16)
    for index, start in enumerate(starts):
        yield _HEADER.pack(_MARK, frame_id, index, len(starts)) + payload[start : start + starts.step]


def can_split(channel: str, payload: bytes) -> bool:
    """Return whether the receivers would join the pieces of this payload."""
    return _is_internal(channel) and len(payload) <= MAX_PAYLOAD_BYTES


def _is_internal(channel: str) -> bool:
    """Return whether only redpaxos reads this channel. A JSON channel has no brace before the cluster's name."""
    return channel.startswith("redpaxos:{")


class SizeCheck:
    """Counts and logs the payloads that can be sent neither whole nor in pieces."""

    def __init__(self) -> None:
        self.rejected_count = 0
        self._logged_at = -math.inf

    def rejection(self, channel: str, payload: bytes, limit_bytes: int) -> PayloadTooLargeError | None:
        """Return the error for such a payload, or None if it can be sent."""
        size = len(payload)
        if size <= limit_bytes or can_split(channel, payload):
            return None
        limit = (
            f"the limit is {MAX_PAYLOAD_BYTES}" if size > MAX_PAYLOAD_BYTES else f"max_payload_bytes is {limit_bytes}"
        )
        reason = f"dropped a payload of {size} bytes on {channel!r}: {limit}"
        self.rejected_count += 1
        if time.monotonic() - self._logged_at >= _LOG_PAUSE_SECONDS:
            self._logged_at = time.monotonic()
            _log.warning("%s", reason, extra={"event": "payload_dropped"})
        return PayloadTooLargeError(reason)


@dataclass(slots=True)
class _Incomplete:
    pieces: dict[int, bytes] = field(default_factory=dict)
    payload_bytes: int = 0
    kept_bytes: int = 0


class Joiner:
    """Joins the pieces that one transport receives, which may be lost, repeated and reordered.

    Only one delivery may run at a time. When memory runs out, the frame that has waited longest for a piece is dropped.
    """

    def __init__(self) -> None:
        self._frames: OrderedDict[object, _Incomplete] = OrderedDict()
        self._kept_bytes = 0

    def joining(self, deliver: Deliver) -> Deliver:
        """Return a subscriber that passes only whole payloads to `deliver`."""
        return partial(self._receive, object(), deliver)

    def _receive(self, subscription: object, deliver: Deliver, channel: str, payload: bytes) -> None:
        if not (payload.startswith(_MARK) and len(payload) > _HEADER.size and _is_internal(channel)):
            deliver(channel, payload)
            return
        _, frame_id, index, count = _HEADER.unpack_from(payload)
        if index >= count:
            return
        # The channel names the sender, so no sender can add a piece to another's frame.
        key = (subscription, channel, frame_id, count)
        frame = self._frames.setdefault(key, _Incomplete())
        if index in frame.pieces:
            return
        self._frames.move_to_end(key)
        frame.pieces[index] = payload[_HEADER.size :]
        frame.payload_bytes += len(payload) - _HEADER.size
        cost_bytes = len(payload) + len(channel) + _OVERHEAD_BYTES
        frame.kept_bytes += cost_bytes
        self._kept_bytes += cost_bytes
        if frame.payload_bytes > MAX_PAYLOAD_BYTES:
            self._drop(key)
        elif len(frame.pieces) == count:
            self._drop(key)
            deliver(channel, b"".join([frame.pieces[number] for number in range(count)]))
        while self._kept_bytes > KEPT_BYTES:
            self._drop(next(iter(self._frames)))

    def _drop(self, key: object) -> None:
        self._kept_bytes -= self._frames.pop(key).kept_bytes
