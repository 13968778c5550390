"""Feed random streams of bytes to the parser of requests: valid ones, damaged ones and noise.

However a stream is cut, the parser has to find the same requests and the same errors. It raises only its own errors,
keeps no more than one request, and takes time in proportion to the bytes. In a valid stream it finds what was written.
"""

import random
import time
from itertools import pairwise

from redpaxos.gateway import limits
from redpaxos.gateway.refusals import RefusalError, error_reply
from redpaxos.gateway.resp import ProtocolError, RequestParser

_TOO_LARGE = "too large"
_WORD_OVERHEAD_BYTES = 6
# A hundred times what the parser needs, plus a second for garbage collection.
_SECONDS_A_BYTE = 0.0002
_SPARE_SECONDS = 1.0
_PIECES = [
    *(b"\r\n", b"\r", b"\n", b"*", b"$", b" ", b"\0", b"\xff", b"'", b"-", b"+", b"_", b"0", b"1", b"9", b"\xd9\xa1"),
    *(b"*0\r\n", b"*1\r\n", b"*-1\r\n", b"$0\r\n", b"$-1\r\n", b":1\r\n", b"%1\r\n", b"POST ", b"host:", b"PING"),
    *(b"*25000\r\n", b"*25001\r\n", b"$536870912\r\n", b"$536870913\r\n", b"0" * 12, b"9" * 20),
]


def check_stream(seed):
    """Draw one stream, and parse it whole and in pieces. Raises AssertionError, or what the parser should not raise."""
    drawn = random.Random(seed)
    is_large = drawn.random() < 0.0005
    most_bytes = limits.COMMAND_BYTES if is_large else drawn.choice([30, 100, 100, limits.LOGIN_COMMAND_BYTES])
    skips = drawn.random() < 0.7
    written = [_request(drawn, most_bytes) for _ in range(drawn.randint(1, 5))]
    stream = b"".join(data for data, _ in written)
    is_valid = drawn.random() < 0.3
    for _ in range(0 if is_valid else drawn.randint(1, 4)):
        stream = _damaged(drawn, stream)
    whole = _parsed([stream], most_bytes, skips)
    for pieces in (_cut_evenly(stream, 1 + len(stream) // 500), _cut_anywhere(drawn, stream)):
        assert _parsed(pieces, most_bytes, skips) == whole, f"{stream[:500]} depends on how it is cut"
    if is_valid:
        expected = [words for _, words in written if words]
        if _TOO_LARGE in expected and not skips:
            expected = expected[: expected.index(_TOO_LARGE) + 1]
        found = [each if isinstance(each, list) else _TOO_LARGE for each in whole]
        assert found == expected, f"{stream[:500]} is not read as it was written"


def _request(drawn, most_bytes):
    """Return the bytes of a valid request, and the parser's expected result."""
    if drawn.random() < 0.2:
        words = drawn.choices([b"PING", b"a", b"\xff", b"$1", b"x" * 1000], [9, 9, 9, 9, 1], k=drawn.randint(0, 4))
        return drawn.choice([b" ", b"\t "]).join(words) + drawn.choice([b"\n", b"\r\n"]), words
    has_many = drawn.random() < 0.1 and most_bytes != limits.LOGIN_COMMAND_BYTES
    count = min(most_bytes // _WORD_OVERHEAD_BYTES, limits.WORD_COUNT) + drawn.randint(-1, 1)
    words = [b""] * count if has_many else [_word(drawn) for _ in range(drawn.randint(0, 4))]
    if drawn.random() < 0.2:  # Just within the limit, or just beyond.
        words.append(b"x" * max(0, most_bytes - _size([*words, b""]) + drawn.randint(-1, 1)))
    data = b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
    return data, _TOO_LARGE if _size(words) > most_bytes or len(words) > limits.WORD_COUNT else words


def _word(drawn):
    return b"".join(drawn.choices(_PIECES, k=drawn.randint(0, 3)))


def _size(words):
    return sum(map(len, words)) + _WORD_OVERHEAD_BYTES * len(words)


def _damaged(drawn, stream):
    """Insert, delete or replace a few bytes."""
    start = drawn.randint(0, len(stream))
    end = start + drawn.choice([0, 0, 1, 1, 2, 7])
    others = [
        b"",
        drawn.choice(_PIECES),
        drawn.choice(_PIECES),
        drawn.randbytes(drawn.randint(1, 9)),
        stream[end:][:20],
    ]
    if drawn.random() < 0.03:  # A line that may never end.
        others = [drawn.choice([b"1", b"x", b" ", b"\r"]) * (limits.INLINE_BYTES * drawn.randint(1, 3) - 2)]
    return stream[:start] + drawn.choice(others) + stream[end:]


def _cut_evenly(stream, size):
    return [stream[start : start + size] for start in range(0, len(stream), size)]


def _cut_anywhere(drawn, stream):
    cuts = sorted(drawn.randint(0, len(stream)) for _ in range(drawn.randint(1, 8)))
    return [stream[start:end] for start, end in pairwise([0, *cuts, len(stream)])]


def _parsed(pieces, most_bytes, skips):
    """Return the requests in these pieces, with the reply to each error in its place."""
    parser = RequestParser(most_bytes=most_bytes, skips=skips)
    found = []
    began_at = time.thread_time()
    for piece in pieces:
        parser.buffer += piece
        if not _drain(parser, found):
            break
        assert _kept_bytes(parser) <= most_bytes + limits.INLINE_BYTES, "the parser keeps more than one request"
    allowed_seconds = _SPARE_SECONDS + _SECONDS_A_BYTE * sum(map(len, pieces))
    assert time.thread_time() - began_at < allowed_seconds, "the parser is slow"
    return found


def _drain(parser, found):
    """Consume all complete requests. Return False after an error that closes the connection."""
    for _ in range(len(parser.buffer) + 1):
        try:
            words = parser.next_request()
        except RefusalError as error:
            found.append(error_reply(error))
            assert found[-1].count(b"\n") == 1, "an error has several lines"
            if isinstance(error, ProtocolError):
                return False
        else:
            if words is None:
                return True
            assert words, "a request has no words"
            found.append(words)
    raise AssertionError("the parser finds more requests than there are bytes")


def _kept_bytes(parser):
    """Return the size of the buffer, and of the words of a request that is not complete."""
    return len(parser.buffer) + (_size(parser._words) if parser._missing_count else 0)  # noqa: SLF001
