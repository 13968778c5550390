"""The packed encoding of a slot's value, whose actions can be executed without decompressing it. Since release 16.

    header | skeleton | index | packs

The *skeleton* is an ordinary encoded batch, in which each value of a command is replaced by a *reference*: its offset
and size among all values. So the code for an unpacked slot also works on a skeleton, and the values are filled in last.
A *pack* is a zstd frame with consecutive values. Reading one entry decompresses only its pack.

The packed bytes are the chosen value. Only the first proposer compresses them, and nobody packs a value again while it
can still become a vote. So nothing depends on the version of zstd.
"""

import struct
from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate, pairwise
from typing import cast
lazy from compression import zstd

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.ballot import Slot
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.values import PACKED_LABELS, Action, Append, Batch, Command, Entry, unpacked_size

# The label, the unpacked size, the number of values, and the sizes of the skeleton and of the index.
_HEADER = struct.Struct(">2sIIII")
_REFERENCE = struct.Struct(">II")
# A pack's values have at most this size, unless it has only one. Larger packs compress better, but slow each read.
_PACK_BYTES = 12 * 1024
# Higher levels take longer, and gain nothing on packs of this size.
_LEVEL = 1
# A batch is packed if its values have this size, and their first pack shrinks to this share.
_LEAST_BYTES = 8 * 1024
_LARGEST_SHARE = 7 / 8

SKELETON_START = _HEADER.size
"""The offset of the skeleton in a packed value."""


class PackIndex(Struct, frozen=True, array_like=True, gc=False):
    """Where each pack begins, and where the last one ends. A store keeps this in outlines (storage/outline.py)."""

    # Among the slot's values, and among the compressed bytes.
    value_offsets: list[Slot]
    pack_offsets: list[Slot]

    def moved(self, offset: int) -> PackIndex:
        """Return the index for packs that begin at this offset."""
        return PackIndex(self.value_offsets, [offset + each for each in self.pack_offsets])


_encode = msgspec.msgpack.Encoder().encode
_decode_index = msgspec.msgpack.Decoder(PackIndex).decode


def require_zstd(purpose: str) -> None:
    """Raise ConfigurationError if this Python cannot decompress slots, which it must do for this purpose."""
    try:
        import compression.zstd  # noqa: F401
    except ImportError as error:
        raise ConfigurationError(
            f"{purpose} needs the module compression.zstd, because the log is compressed, "
            "but this Python was built without it: use a Python that was built with libzstd"
        ) from error


# ---- writing ---------------------------------------------------------------------------------------------------------


def is_worth_packing(actions: Sequence[Action]) -> bool:
    """Return whether these actions have enough values, and a sample of them compresses well."""
    values = _values_in(actions) if len(actions) > 1 or Append in map(type, actions) else ()
    offsets = list(accumulate(map(len, values), initial=0))
    if len(values) < 2 or offsets[-1] < _LEAST_BYTES:
        return False
    count = bisect_right(offsets, _PACK_BYTES, 2) - 1
    sample = b"".join(values[:count])[:_PACK_BYTES]
    return len(zstd.compress(sample, _LEVEL)) + _REFERENCE.size * count <= _LARGEST_SHARE * len(sample)


def pack(batch: Batch) -> bytes:
    """Return the packed value of a batch."""
    values = _values_in(batch.actions)
    sizes = list(map(len, values))
    offsets = list(accumulate(sizes, initial=0))
    references = map(_REFERENCE.pack, offsets, sizes, strict=False)
    skeleton = _encode(replace(batch, actions=tuple(_with_values(batch.actions, references))))
    cuts = [0]
    while (first := cuts[-1]) < len(values):
        cuts.append(bisect_right(offsets, offsets[first] + _PACK_BYTES, first + 2) - 1)
    parameter = zstd.CompressionParameter
    compressor = zstd.ZstdCompressor(options={parameter.compression_level: _LEVEL, parameter.checksum_flag: True})
    packs = [compressor.compress(b"".join(values[first:end]), compressor.FLUSH_FRAME) for first, end in pairwise(cuts)]
    index = _encode(PackIndex([offsets[cut] for cut in cuts], list(accumulate(map(len, packs), initial=0))))
    size = _HEADER.size + len(skeleton) + len(index) + offsets[-1]
    header = _HEADER.pack(PACKED_LABELS[0], size, len(values), len(skeleton), len(index))
    return b"".join((header, skeleton, index, *packs))


def _values_in(actions: Iterable[Action]) -> list[bytes]:
    values: list[bytes] = []
    for action in actions:
        if type(action) is Append:
            values += action.values
        elif type(action) is Command:
            values.append(action.value)
    return values


def _with_values(actions: Iterable[Action], values: Iterable[bytes]) -> list[Action]:
    """Return the actions with these values in place of those of their commands."""
    take = iter(values).__next__
    changed: list[Action] = []
    for action in actions:
        if type(action) is Append:
            own = (take(),) if len(action.values) == 1 else tuple([take() for _ in action.values])
            changed.append(replace(action, values=own))
        elif type(action) is Command:
            changed.append(replace(action, value=take()))
        else:
            changed.append(action)
    return changed


# ---- reading ---------------------------------------------------------------------------------------------------------


def is_packed(value: bytes) -> bool:
    """Return whether a slot's value is packed."""
    return value.startswith(PACKED_LABELS)


def skeleton_of(value: bytes) -> bytes:
    """Return the skeleton of a packed value, or any other value as it is."""
    if not is_packed(value) or len(value) < _HEADER.size:
        return value
    return value[SKELETON_START : SKELETON_START + _HEADER.unpack_from(value)[3]]


def value_count(value: bytes) -> int:
    """Return how many values the commands of a packed slot have, including those that became no entry.

    The result is 0 for any other value.
    """
    count: int = _HEADER.unpack_from(value)[2] if is_packed(value) and len(value) >= _HEADER.size else 0
    return min(count, len(value))


def referenced_size(reference: bytes) -> int:
    """Return the size of the value for which a skeleton has this reference."""
    size: int = _REFERENCE.unpack(reference)[1]
    return size


def index_of(value: bytes, slot: int) -> PackIndex:
    """Return the index of a packed value, with offsets in that value. Raise DamagedValueError if it is invalid."""
    try:
        _, _, _, skeleton_bytes, index_bytes = _HEADER.unpack_from(value)
        start = SKELETON_START + skeleton_bytes
        index = _decode_index(value[start : start + index_bytes])
    except (struct.error, msgspec.MsgspecError) as error:
        raise _damaged(slot) from error
    offsets = index.value_offsets
    is_complete = offsets[:1] == [0] and offsets == sorted(offsets) and len(offsets) == len(index.pack_offsets)
    if not is_complete or not offsets[-1] <= unpacked_size(value) <= FRAME_BYTES:
        raise _damaged(slot)
    return index.moved(start + index_bytes)


class Packs:
    """Fills in the values of one packed slot. All methods raise DamagedValueError if a pack is invalid.

    `read` returns the bytes between two offsets of the index.
    """

    def __init__(self, slot: int, index: PackIndex, read: Callable[[int, int], bytes]) -> None:
        require_zstd("reading a slot")
        self._slot = slot
        self._index = index
        self._read = read

    def values(self, references: Sequence[bytes]) -> list[bytes]:
        """Return the values for these references. If they are in order, each pack is decompressed at most once."""
        if not {_REFERENCE.size}.issuperset(map(len, references)):
            raise _damaged(self._slot)
        values = []
        content = b""
        start = 0
        end = 0
        # References that overlap could otherwise take any amount of memory.
        left_bytes = self._index.value_offsets[-1]
        for offset, size in _REFERENCE.iter_unpack(b"".join(references)):
            if size and not start <= offset < end:
                start, content = self._pack_at(offset)
                end = start + len(content)
            value = content[offset - start : offset - start + size]
            left_bytes -= size
            if len(value) != size or left_bytes < 0:
                raise _damaged(self._slot)
            values.append(value)
        return values

    def actions[A: Action](self, skeletons: Sequence[A]) -> list[A]:
        """Return these actions of the skeleton with their values."""
        return cast("list[A]", _with_values(skeletons, self.values(_values_in(skeletons))))

    def entries(self, skeletons: Sequence[Entry]) -> list[Entry]:
        """Return these entries, which were made from the skeleton, with their values."""
        values = self.values([entry.value for entry in skeletons])
        return [replace(entry, value=value) for entry, value in zip(skeletons, values, strict=True)]

    def _pack_at(self, offset: int) -> tuple[int, bytes]:
        """Return the offset at which the pack with this offset begins, and its content."""
        offsets = self._index.value_offsets
        number = bisect_right(offsets, offset, 1, len(offsets) - 1) - 1
        if offset >= offsets[-1]:
            raise _damaged(self._slot)
        size = offsets[number + 1] - offsets[number]
        decompressor = zstd.ZstdDecompressor()
        try:
            # Whatever a frame claims, it never expands beyond the size in the index.
            content = decompressor.decompress(self._read(*self._index.pack_offsets[number : number + 2]), size + 1)
        except zstd.ZstdError as error:
            raise _damaged(self._slot) from error
        if len(content) != size or not decompressor.eof:
            raise _damaged(self._slot)
        return offsets[number], content


def packs_of(value: bytes, slot: int) -> Packs | None:
    """Return the packs of a slot's value, or None if it is not packed. Raise DamagedValueError if they are invalid."""
    return Packs(slot, index_of(value, slot), lambda start, end: value[start:end]) if is_packed(value) else None


def _damaged(slot: int) -> DamagedValueError:
    return DamagedValueError(Damage("learned", LOG, slot))
