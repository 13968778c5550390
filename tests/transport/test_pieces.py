"""Joined pieces are never altered or invented, and take bounded memory."""

import struct
import tracemalloc
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redpaxos.testing.inbox import Inbox
from redpaxos.transport import pieces
from redpaxos.transport.base import MAX_PAYLOAD_BYTES
from redpaxos.transport.pieces import Joiner, SizeCheck, split

CHANNEL = "redpaxos:{demo.0}:n2:from:n1"
MARK = b"\xc1piece1\x00"


def joined(arrivals):
    inbox = Inbox()
    receive = Joiner().joining(inbox.deliver)
    for channel, payload in arrivals:
        receive(channel, payload)
    return inbox.payloads


@given(st.lists(st.integers(0, 6000), max_size=8), st.integers(1024, 2000), st.integers())
def test_exactly_the_frames_without_a_lost_piece_arrive(sizes, limit, seed):
    random = Random(seed)
    arrivals, complete = [], set()
    for frame in map(random.randbytes, sizes):
        copies = {piece: random.choice((0, 1, 1, 1, 2, 3)) for piece in split(frame, limit)}
        assert max(map(len, copies)) <= limit
        arrivals += [(CHANNEL, piece) for piece, count in copies.items() for _ in range(count)]
        if all(copies.values()):
            complete.add(frame)
    random.shuffle(arrivals)
    assert set(joined(arrivals)) == complete


NUMBERS = st.sampled_from([0, 1, 2, 3, 2**32 - 1])


@given(st.lists(st.tuples(NUMBERS, NUMBERS, st.binary(max_size=4), st.integers(0, 60))))
def test_malformed_pieces_of_another_sender_harm_no_frame(noise):
    frame = bytes(range(250)) * 6
    first, last = split(frame, 1024)
    malformed = [(first[:24] + struct.pack("!II", index, count) + body)[:end] for index, count, body, end in noise]
    assert joined([(CHANNEL, first), *((CHANNEL + "0", each) for each in malformed), (CHANNEL, last)])[-1] == frame


@pytest.mark.parametrize("size", [1, 5000])
@pytest.mark.parametrize("frame_count", [1, 3000])
def test_incomplete_frames_take_bounded_memory(monkeypatch, size, frame_count):
    monkeypatch.setattr(pieces, "KEPT_BYTES", 100_000)
    inbox = Inbox()
    receive = Joiner().joining(inbox.deliver)
    tracemalloc.start()
    try:
        for index in range(3000):
            receive(CHANNEL, MARK + struct.pack("!8xQII", index % frame_count, index, 2**32 - 1) + bytes(size))
        kept = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, pieces.__file__)])
    finally:
        tracemalloc.stop()
    assert sum(trace.size for trace in kept.traces) <= pieces.KEPT_BYTES
    for piece in split(bytes(30_000), 1024):
        receive(CHANNEL, piece)
    assert inbox.payloads == [bytes(30_000)]


@pytest.mark.parametrize(("size", "count"), [(MAX_PAYLOAD_BYTES, 1), (MAX_PAYLOAD_BYTES + 1, 0)])
def test_the_smallest_pieces_carry_the_largest_frame_and_no_more(size, count):
    assert len(joined((CHANNEL, piece) for piece in split(bytes(size), pieces.MIN_LIMIT_BYTES))) == count


def test_a_json_channel_has_no_pieces_even_in_a_cluster_named_from():
    channel = "redpaxos:from:propose"
    parts = list(split(bytes(2000), 1024))
    assert joined((channel, part) for part in parts) == parts
    assert SizeCheck().rejection(channel, bytes(2000), 1024)
