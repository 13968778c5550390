"""Text is read as UTF-8, and other text is rejected with the reason."""

import pytest

from redpaxos.support.text import decode_text, has_byte_order_mark, trimmed


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_same_text_is_read_with_and_without_a_byte_order_mark(encoding):
    content = "grün 😀".encode(encoding)
    assert decode_text(content) == "grün 😀"
    assert has_byte_order_mark(content) == (encoding != "utf-8")


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("grün".encode("utf-16-le"), "NUL bytes, like UTF-16"),
        ("grün".encode("utf-16"), "NUL bytes, like UTF-16"),
        (b"\xef\xbb\xbf\n\n\xf6", "line 3 is not UTF-8"),
        (b"one\ntw\xf6", "line 2 is not UTF-8"),
    ],
)
def test_content_that_cannot_be_read_is_refused_with_the_cause(content, cause):
    with pytest.raises(ValueError, match=cause):
        decode_text(content)


def test_a_byte_order_mark_and_a_carriage_return_at_the_ends_are_stripped():
    assert trimmed("\ufeffone\r\ntwo\r") == "one\r\ntwo"
