"""The codec: a frame that does not decode is refused as a whole, with a kind to count it by."""

import hmac

import msgspec
import pytest

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.codec import (
    FRAME_BYTES,
    LATEST_WIRE_VERSION,
    WIRE_VERSION,
    Codec,
    Envelope,
    GroupMessage,
)
from redpaxos.protocol.messages.wire import Accept, AskChosen, AskReport, Prepare
from tests.helpers.node_context import FIRST

SECRET = b"open sesame"
MESSAGES = (GroupMessage(LOG, Prepare(FIRST, 0)), GroupMessage(decree_group("colour"), AskReport()))
HEADER = b"rp" + bytes((WIRE_VERSION, 0))
ENVELOPE = Envelope("demo", "p1", "log", "store-1", 3, 14, MESSAGES)


def refusal_of(codec: Codec, frame: bytes) -> MalformedError:
    """Return the error for a frame that is refused."""
    with pytest.raises(MalformedError) as refused:
        codec.decode(frame)
    return refused.value


def kind_of(codec: Codec, frame: bytes) -> str:
    """Return the kind of that error."""
    return refusal_of(codec, frame).kind


@pytest.mark.parametrize("secret", [b"", SECRET])
def test_an_envelope_is_unchanged_after_encoding_and_decoding(secret: bytes) -> None:
    codec = Codec("demo", secret)
    assert codec.decode(codec.encode(ENVELOPE)) == ENVELOPE


@pytest.mark.parametrize("value", [b"", b"null", b"0", b"\x00", b"x" * 1_000_000])
def test_any_bytes_may_be_a_value(value: bytes) -> None:
    group_message = GroupMessage(LOG, Accept(FIRST, 0, value, 0))
    envelope = Envelope("demo", "p1", "log", "store-1", 1, 1, (group_message,))
    assert Codec("demo").decode(Codec("demo").encode(envelope)).messages == (group_message,)


@pytest.mark.parametrize("frame", [b"", b"r", b"rp", b"rp\x09", b"PING", b"{}", b"\x00" * 100])
def test_bytes_without_a_frames_header_are_refused(frame: bytes) -> None:
    assert kind_of(Codec("demo"), frame) == "not a frame"


def test_a_frame_that_is_too_large_is_refused_undecoded() -> None:
    assert kind_of(Codec("demo"), bytes(FRAME_BYTES)) == "not a frame"
    assert kind_of(Codec("demo"), bytes(FRAME_BYTES + 1)) == "too large"
    assert kind_of(Codec("demo"), bytes(100 * 1024 * 1024)) == "too large"


@pytest.mark.parametrize(("secret", "is_signed"), [(b"", 0), (SECRET, 1)])
def test_a_frame_begins_with_its_version_and_whether_it_is_signed(secret: bytes, is_signed: int) -> None:
    assert Codec("demo", secret).encode(ENVELOPE)[:4] == b"rp" + bytes((WIRE_VERSION, is_signed))


def test_another_wire_version_is_refused() -> None:
    frame = bytearray(Codec("demo").encode(ENVELOPE))
    frame[2] = LATEST_WIRE_VERSION + 1
    assert kind_of(Codec("demo"), bytes(frame)) == "wire version"


def test_another_cluster_is_refused() -> None:
    envelope = msgspec.structs.replace(ENVELOPE, cluster="other")
    assert kind_of(Codec("demo"), Codec("other").encode(envelope)) == "other cluster"


@pytest.mark.parametrize("body", [b"", b"\xc0", b"\x97", b"\xff", b"\x90", b"\x97\xa4demo\xa1\xff", b"\x91" * 5000])
def test_a_frame_whose_envelope_does_not_decode_is_refused(body: bytes) -> None:
    assert kind_of(Codec("demo"), HEADER + body) == "undecodable"


def test_a_frame_that_claims_billions_of_messages_is_refused_immediately() -> None:
    body = b"\x97\xa4demo\xa2p1\xa0\xa0\x01\x01\xdd\xff\xff\xff\xff"
    assert kind_of(Codec("demo"), HEADER + body) == "undecodable"


@pytest.mark.parametrize(
    "group_message",
    [
        GroupMessage(LOG, AskChosen(-1)),
        GroupMessage(LOG, AskChosen(2**62)),
        GroupMessage(LOG, Prepare(Ballot(2**62, "p1"), 0)),
        GroupMessage(LOG, Prepare(Ballot(-1, "p1"), 0)),
        GroupMessage(LOG, Prepare(Ballot(1, "x" * 65), 0)),
        GroupMessage("", AskChosen(0)),
        GroupMessage("x" * 257, AskChosen(0)),
    ],
)
def test_numbers_and_names_out_of_bounds_are_refused(group_message: GroupMessage) -> None:
    frame = Codec("demo").encode(Envelope("demo", "p1", "log", "store-1", 1, 1, (group_message,)))
    assert kind_of(Codec("demo"), frame) == "undecodable"


def test_a_message_with_an_unknown_tag_is_refused() -> None:
    body = msgspec.msgpack.encode(["demo", "p1", "log", "store-1", 1, 1, [[LOG, [99, 1]]]])
    assert kind_of(Codec("demo"), HEADER + body) == "undecodable"


# ---- signatures ------------------------------------------------------------------------------------------------------


def test_a_signed_frame_with_any_changed_bit_is_refused() -> None:
    codec = Codec("demo", SECRET)
    frame = codec.encode(ENVELOPE)
    for index in range(4, len(frame)):
        changed = bytearray(frame)
        changed[index] ^= 1
        assert kind_of(codec, bytes(changed)) == "signature"


def test_a_frame_signed_with_another_secret_is_refused() -> None:
    assert kind_of(Codec("demo", SECRET), Codec("demo", b"other").encode(ENVELOPE)) == "signature"


def test_a_second_secret_is_accepted_but_signs_nothing() -> None:
    both = Codec("demo", (SECRET, b"second\n"))
    assert both.encode(ENVELOPE) == Codec("demo", SECRET).encode(ENVELOPE)
    assert both.decode(Codec("demo", b"second").encode(ENVELOPE)) == ENVELOPE
    assert kind_of(both, Codec("demo", b"third").encode(ENVELOPE)) == "signature"
    assert kind_of(both, Codec("demo", b"second").encode(ENVELOPE, "another channel")) == "signature"
    assert kind_of(both, Codec("demo").encode(ENVELOPE)) == "signature"


def test_without_a_second_secret_the_empty_key_is_not_accepted() -> None:
    # HMAC pads a key with zeros, so this key signs like the empty key.
    assert kind_of(Codec("demo", SECRET), Codec("demo", b"\0").encode(ENVELOPE)) == "signature"


def test_a_frame_of_the_first_secret_costs_one_tag(monkeypatch: pytest.MonkeyPatch) -> None:
    both, digest, keys = Codec("demo", (SECRET, b"second")), hmac.digest, []
    frame = both.encode(ENVELOPE)
    monkeypatch.setattr(hmac, "digest", lambda key, *rest: keys.append(key) or digest(key, *rest))
    assert (both.decode(frame), keys) == (ENVELOPE, [SECRET])


def test_the_lines_of_a_secret_are_one_key() -> None:
    for line in (b"one", b"two"):
        assert kind_of(Codec("demo", b"one\ntwo\n"), Codec("demo", line).encode(ENVELOPE)) == "signature"


def test_a_signed_frame_is_accepted_on_its_own_channel_only() -> None:
    codec = Codec("demo", SECRET)
    frame = codec.encode(ENVELOPE, "one channel")
    assert codec.decode(frame, "one channel") == ENVELOPE
    with pytest.raises(MalformedError, match="signature"):
        codec.decode(frame, "another")


def test_signed_nodes_refuse_unsigned_frames_and_unsigned_nodes_signed_ones() -> None:
    signed, unsigned = Codec("demo", SECRET), Codec("demo")
    assert str(refusal_of(signed, unsigned.encode(ENVELOPE))) == "signature: expected a signed frame; check the secret"
    assert (
        str(refusal_of(unsigned, signed.encode(ENVELOPE))) == "signature: expected an unsigned frame; check the secret"
    )


def test_a_signed_frame_that_ends_in_its_tag_is_refused() -> None:
    codec = Codec("demo", SECRET)
    assert kind_of(codec, codec.encode(ENVELOPE)[:10]) == "signature"
    assert kind_of(codec, codec.encode(ENVELOPE)[:20]) == "signature"


def test_the_wire_version_follows_from_the_release_and_cannot_be_changed_on_the_way() -> None:
    codec, envelope = Codec("demo", SECRET), msgspec.structs.replace(ENVELOPE, release=2)
    frame = codec.encode(envelope)
    assert (frame[2], codec.decode(frame)) == (11, envelope)
    assert kind_of(codec, frame[:2] + bytes((10,)) + frame[3:]) == "undecodable"


@pytest.mark.parametrize("secret", [b"", b"secret"])
def test_garbage_with_a_valid_header_and_signature_is_undecodable(secret) -> None:
    codec = Codec("demo", secret)
    with pytest.raises(MalformedError) as raised:
        codec.decode(codec.frame(b"garbage", 1, "channel"), "channel")
    assert raised.value.kind == "undecodable"
