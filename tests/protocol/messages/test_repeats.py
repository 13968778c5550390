"""Repeats: a few bytes replace a periodic frame, and the receiver reconstructs exactly the intended envelope."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import EVERYONE
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import MAX_DISTANCE, AskOriginal, Codec, Envelope, GroupMessage, Repeat
from redpaxos.protocol.messages.repeats import FrameReader, LastRepeat, SentOriginals
from redpaxos.protocol.messages.wire import Heartbeat, Probe
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Mark

CHANNEL = "everyone:from:n1"
HEARTBEAT = Heartbeat(Ballot(1, "n1"), 5)
ENVELOPE = Envelope(
    "c",
    "n1",
    "log",
    "id",
    7,
    1,
    (GroupMessage(LOG, HEARTBEAT),),
    release=RELEASE,
    mark=Mark(7, 1, b"ab"),
    cluster_id="0123456789abcdef",
)
REPEAT_BYTES = 9


class Link:
    """A sender and a receiver."""

    def __init__(self, secret=b""):
        self.codec = Codec("c", secret)
        self.sender = SentOriginals(self.codec)
        self.reader = FrameReader(self.codec)

    def send(self, number, channel=CHANNEL, **changes):
        """Return a frame, after checking that the receiver decodes it to the envelope that was sent."""
        envelope = replace(ENVELOPE, sequence=number, **changes)
        frame = self.sender.encode(envelope, channel, EVERYONE)
        assert self.reader.read(frame, channel) == envelope
        return frame

    def request_for(self, repeat):
        """Return the request that a newly started receiver sends for this repeat."""
        return AskOriginal(FrameReader(self.codec).read(repeat, CHANNEL).digest)


def test_a_frame_is_repeated_as_far_as_its_distance_fits_in_a_byte():
    link = Link()
    whole = [number for number in range(1, 600) if len(link.send(number)) > REPEAT_BYTES]
    assert whole == [1, 2 + MAX_DISTANCE, 3 + 2 * MAX_DISTANCE]


@pytest.mark.parametrize(
    "change",
    [
        {"mark": Mark(7, 2, b"abcd")},
        {"record_count": 1},
        {"offer": 6},
        {"messages": (GroupMessage(LOG, replace(HEARTBEAT, chosen_through=6)),)},
        {"channel": "n2:from:n1"},
    ],
)
def test_a_changed_frame_is_sent_in_full_and_both_may_be_repeated(change):
    link = Link()
    link.send(1)
    assert len(link.send(2, **change)) > REPEAT_BYTES
    assert len(link.send(3)) == len(link.send(4, **change)) == REPEAT_BYTES


@pytest.mark.parametrize(
    "kind",
    [
        {"store_id": ""},
        {"cluster_id": ""},
        {"messages": ENVELOPE.messages * 2},
        {"messages": (GroupMessage(LOG, Probe(1)),)},
    ],
    ids=["of a client", "before the bootstrap", "with two messages", "not periodic"],
)
def test_other_frames_are_never_repeated(kind):
    link = Link()
    assert len(link.send(1, **kind)) == len(link.send(2, **kind))


def test_a_repeat_means_nothing_on_another_senders_channel():
    link = Link()
    link.send(1)
    assert type(link.reader.read(link.send(2), "everyone:from:n2")) is Repeat


def test_a_request_for_an_original_makes_the_sender_forget_that_channel_and_is_answered_once():
    link = Link()
    link.send(1)
    link.send(1, "n2:from:n1")
    question = link.request_for(link.send(2))
    assert link.reader.read(link.codec.encode_short(question, CHANNEL), CHANNEL) == question
    assert link.sender.forget(question) == LastRepeat(CHANNEL, 2, EVERYONE, HEARTBEAT)
    assert len(link.send(3)) > REPEAT_BYTES
    assert link.sender.forget(question) is None
    assert len(link.send(2, "n2:from:n1")) == REPEAT_BYTES


def test_both_sides_keep_only_the_latest_originals():
    link = Link()
    link.send(1)
    repeat = link.send(2)
    for number in range(3, 300):
        link.send(number, "n2:from:n1", record_count=number)
    assert type(link.reader.read(repeat, CHANNEL)) is Repeat
    assert link.sender.forget(link.request_for(repeat)) is None


def test_a_receiver_keeps_no_large_frame():
    link = Link()
    large = replace(ENVELOPE, mark=Mark(7, 1, bytes(2000)))
    link.send(1, mark=large.mark)
    repeat = link.sender.encode(replace(large, sequence=2), CHANNEL, EVERYONE)
    assert type(link.reader.read(repeat, CHANNEL)) is Repeat


@pytest.mark.parametrize("content", [Repeat(b"abcd", 3), AskOriginal(b"abcd")])
def test_a_signed_short_frame_is_refused_after_any_change_and_on_any_other_channel(content):
    codec = Codec("c", b"secret")
    reader = FrameReader(codec)
    frame = codec.encode_short(content, CHANNEL)
    assert reader.read(frame, CHANNEL) == content
    changed = [
        frame[:place] + bytes((byte,)) + frame[place + 1 :]
        for place in range(len(frame))
        for byte in {*range(8), frame[place] ^ 1} - {frame[place]}
    ]
    for bad in (*changed, Codec("c").encode_short(content, CHANNEL)):
        with pytest.raises(MalformedError):
            reader.read(bad, CHANNEL)
    with pytest.raises(MalformedError):
        reader.read(frame, "everyone:from:n2")


@pytest.mark.parametrize("content", [Repeat(b"abcd", 3), AskOriginal(b"abcd")])
def test_a_short_frame_of_another_length_is_refused(content):
    codec = Codec("c")
    frame = codec.encode_short(content, CHANNEL)
    for bad in (frame + b"x", *(frame[:end] for end in range(len(frame)))):
        with pytest.raises(MalformedError):
            FrameReader(codec).read(bad, CHANNEL)
