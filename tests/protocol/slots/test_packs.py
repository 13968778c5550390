"""A packed value decodes to the batch that was packed, and never to more than it states."""

import random
import sys
from compression import zstd

import pytest
from msgspec.msgpack import encode

from redpaxos.protocol.errors import ConfigurationError, InvariantViolation
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.slots.batch import decode_batch, decode_skeleton, decode_stored, encode_batch, has_damaged_pack
from redpaxos.protocol.slots.packed_entries import PackedValues
from redpaxos.protocol.slots.packs import (
    index_of,
    is_packed,
    is_worth_packing,
    pack,
    packs_of,
    require_zstd,
    value_count,
)
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.values import PACKED_LABELS, Append, Batch, Command, DigestRequest, Part, unpacked_size
from tests.helpers.node_context import FIRST
from tests.helpers.packs import order, orders

ACTIONS = (
    *orders(100),
    Command("plain", b"1"),
    Append("list", (order(1), b"", order(2) * 200), True, 7, "plain", (Part("a", 1, 4), Part("b", 2)), 5, 6),
    DigestRequest(),
)
BATCH = Batch(FIRST, ACTIONS, 3, 4)


def reference(offset, size):
    return offset.to_bytes(4) + size.to_bytes(4)


def forged(*references, content=b"12345", offsets=(0, 5), frame=None, size=1000):
    """Return a packed value with one pack, and a command for each reference."""
    frame = zstd.compress(content) if frame is None else frame
    skeleton = encode_batch(FIRST, tuple(Command("", each) for each in references))
    index = encode((offsets, (0, len(frame))))
    header = b"".join(number.to_bytes(4) for number in (size, len(references), len(skeleton), len(index)))
    return PACKED_LABELS[0] + header + skeleton + index + frame


def test_every_kind_of_action_survives_and_the_size_is_that_of_the_unpacked_value():
    value, plain = pack(BATCH), encode_batch(FIRST, ACTIONS, 3, 4)
    assert (decode_batch(value), is_packed(value), is_packed(plain)) == (BATCH, True, False)
    assert 3 * len(value) < len(plain) <= unpacked_size(value) < 1.02 * len(plain)
    assert (value_count(value), value_count(plain), unpacked_size(plain)) == (104, 0, len(plain))
    assert not has_damaged_pack(value)
    assert not has_damaged_pack(plain)


def test_one_value_needs_only_its_pack():
    value = pack(BATCH)
    offsets = index_of(value, 0).pack_offsets
    only_first = value[: offsets[1]] + bytes(len(value) - offsets[1])
    references = [action.values[0] for action in decode_skeleton(only_first).actions[:100]]
    values = PackedValues(references, packs_of(only_first, 0))
    assert (len(values), values[0], values[1:3]) == (100, order(0), [order(1), order(2)])
    with pytest.raises(DamagedValueError):
        values[99]


def test_only_many_values_that_compress_are_worth_packing():
    rng = random.Random(1)
    assert is_worth_packing(orders(100))
    assert is_worth_packing([Append("", tuple(map(order, range(100))))])
    assert not is_worth_packing(orders(10))
    assert not is_worth_packing([Command("", order(1) * 1000)])
    assert not is_worth_packing([Command("", rng.randbytes(1000)) for _ in range(100)])
    # References would be longer than these values.
    assert not is_worth_packing([Command("", b"%d" % number) for number in range(5000)])


def test_a_forged_value_is_valid_unless_it_is_changed():
    assert decode_batch(forged(reference(0, 2), reference(2, 3))).actions == (Command("", b"12"), Command("", b"345"))


DAMAGED = {
    "a short header": PACKED_LABELS[0] + b"123",
    "no index": forged(reference(0, 5), offsets="text"),
    "an index that goes backwards": forged(reference(0, 5), offsets=(5, 0)),
    "more values than it states": forged(reference(0, 5), offsets=(0, 5000)),
    "more than a frame": forged(reference(0, 5), size=FRAME_BYTES + 1),
    "a short reference": forged(b"123"),
    "a reference beyond the end": forged(reference(5, 1)),
    "a reference across the end": forged(reference(4, 2)),
    "references that overlap": forged(reference(0, 5), reference(0, 5)),
    "no zstd": forged(reference(0, 5), frame=b"something else"),
    "a short pack": forged(reference(0, 2), content=b"1234"),
    "a pack that expands too far": forged(reference(0, 5), content=bytes(10_000_000)),
    "a flipped bit": pack(BATCH)[:-1] + bytes([pack(BATCH)[-1] ^ 1]),
}


@pytest.mark.parametrize("name", DAMAGED)
def test_an_invalid_pack_is_damage_to_its_row(name):
    with pytest.raises(DamagedValueError) as caught:
        decode_stored(DAMAGED[name], 7)
    assert caught.value.damage == Damage("learned", LOG, 7)
    assert has_damaged_pack(DAMAGED[name])
    with pytest.raises(InvariantViolation, match="invalid pack"):
        decode_batch(DAMAGED[name])


def test_a_python_without_zstd_gets_the_reason(monkeypatch):
    monkeypatch.setitem(sys.modules, "compression.zstd", None)
    with pytest.raises(ConfigurationError, match=r"a node needs the module compression\.zstd"):
        require_zstd("a node")
