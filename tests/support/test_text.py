"""Text is read in common encodings, and invalid text is rejected with the reason."""

import pytest

from redpaxos.support.text import decode_text, has_byte_order_mark, trimmed


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_same_text_is_read_from_each_encoding(encoding):
    content = "grün 😀".encode(encoding)
    assert decode_text(content) == "grün 😀"
    assert has_byte_order_mark(content) == (encoding != "utf-8")


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("grün".encode("utf-16-le"), "NUL bytes, like UTF-16 without a byte order mark"),
        (b"one\ntw\xf6", "line 2 is not UTF-8"),
    ],
)
def test_content_that_cannot_be_read_is_refused_with_the_cause(content, cause):
    with pytest.raises(ValueError, match=cause):
        decode_text(content)


def test_a_byte_order_mark_and_a_carriage_return_at_the_ends_are_stripped():
    assert trimmed("\ufeffone\r\ntwo\r") == "one\r\ntwo"
