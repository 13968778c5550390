"""The parts that need no server: the parser, the patterns, the stored form, the guesses and the passwords."""

import asyncio
from types import SimpleNamespace

import pytest

from redpaxos.errors import NotDoneError
from redpaxos.gateway import limits
from redpaxos.gateway.contents import STRING, Contents, from_value
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.commits import Commits
from redpaxos.gateway.data.drafts import AtomicUnit
from redpaxos.gateway.data.guesses import ABSENT, Guesses, KeyGuess
from redpaxos.gateway.passwords import make_hash, verify_password
from redpaxos.gateway.patterns import Glob
from redpaxos.gateway.refusals import RefusalError
from redpaxos.gateway.resp import ProtocolError, ReplySplitter, RequestParser
from redpaxos.kv import Item, TimeLeft
from tests.gateway.gateways import encoded
from tests.helpers.stopwatch import within


def parsed(pieces, *, skips=True):
    parser, found = RequestParser(most_bytes=100, skips=skips), []
    for piece in pieces:
        parser.buffer += piece
        while True:
            try:
                words = parser.next_request()
            except ProtocolError:
                raise
            except RefusalError:
                words = "too large"
            if words is None:
                break
            found.append(words)
        assert len(parser.buffer) <= 110
    return found


def cut(data, size):
    return [data[start : start + size] for start in range(0, len(data), size)]


@pytest.mark.parametrize("size", [1, 2, 7, 10_000])
def test_requests_are_the_same_however_the_bytes_are_cut_and_a_large_one_is_skipped(size):
    stream = encoded("SET", "", "\r\n*1") + b"\r\n*0\r\n" + encoded("SET", "x" * 500, "y") + b"PING  a\n"
    stream += encoded(*"x" * 30) + encoded("GET", "a")
    expected = [[b"SET", b"", b"\r\n*1"], "too large", [b"PING", b"a"], "too large", [b"GET", b"a"]]
    assert parsed(cut(stream, size)) == expected


@pytest.mark.parametrize(
    "data",
    [
        b"*1\r\n*1\r\n",
        b"*1\r\n:1\r\n",
        b"*x\r\n",
        b"*1\r\n$-1\r\n",
        b"*1\r\n$1\r\nab\r\n",
        b"*1\r\n$999999999999\r\n",
        b"*" + b"1" * 20,
        b"x" * limits.INLINE_BYTES,
        b"SET a 'b c'\r\n",
        b"POST / HTTP/1.1\r\n",
    ],
    ids=lambda data: repr(data[:20]),
)
def test_invalid_bytes_are_a_protocol_error(data):
    with pytest.raises(ProtocolError):
        parsed([data])


@pytest.mark.parametrize("data", [b"*1\r\n$200\r\n", b"*1000\r\n"])
def test_before_the_login_a_large_request_fails_as_soon_as_it_is_announced(data):
    with pytest.raises(ProtocolError, match="before authentication"):
        parsed([data], skips=False)


@pytest.mark.parametrize("size", [1, 5, 100_000])
def test_replies_are_split_at_any_depth(size):
    replies = [
        b"$-1\r\n",
        b"*-1\r\n",
        b"%1\r\n$2\r\n\r\n\r\n~2\r\n,1.5\r\n_\r\n",
        b"*1\r\n" * 1500 + b"*0\r\n",
        b"-E\r\n",
    ]
    splitter = ReplySplitter()
    assert [reply for piece in cut(b"".join(replies), size) for reply in splitter.feed(piece)] == replies


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        (b"a*b*c", [b"abc", b"a\nbbcc"], [b"acb", b"abcd"]),
        (b"h?[a-c][^x]", [b"h.by"], [b"hby", b"h.dy", b"h.bx"]),
        (rb"\*[\]][c-a]", [b"*]b"], [b"a]b"]),
        (b"a.[]", [], [b"a.", b"a.]"]),
        (b"a[bc", [b"ab"], [b"a[bc"]),
        (b"a\\", [b"a\\"], [b"a"]),
    ],
)
def test_patterns_match_as_in_redis(pattern, matching, others):
    assert list(filter(Glob(pattern).matches, matching + others)) == matching


def test_a_pattern_with_many_stars_is_quick():
    with within(2):
        assert not Glob(b"a*" * 100 + b"b").matches(b"a" * 1000)


@pytest.mark.parametrize(
    "rest", [b"", b"list:\x90", b"set:\x90", b"hash:\x91", b"zset:\x91\x92\xc4\x00\xcb\x7f\xf8" + bytes(6)]
)
def test_a_marked_value_that_no_gateway_has_written_is_a_string(rest):
    assert from_value(b"\xffredpaxos:" + rest) == Contents(STRING, [b"\xffredpaxos:" + rest])


def test_the_key_cache_stays_within_its_limit_and_evicts_the_oldest():
    guesses, large = Guesses(), KeyGuess(1, bytes(1024 * 1024))
    for number in range(100):
        guesses.note(str(number), large)
    kept = [number for number in range(100) if guesses.of([str(number)]) != {str(number): ABSENT}]
    assert kept == list(range(69, 100))


def test_a_ttl_does_not_rise_by_the_commit_delay_but_does_after_a_stall():
    guesses = Guesses()
    guesses.note("k", KeyGuess(1, ends_at=10))
    assert [guesses.learn("k", KeyGuess(1, ends_at=reported)).ends_at for reported in (10.1, 9, 12)] == [10, 9, 12]


def test_a_hash_has_its_own_salt_and_one_of_this_release_stays_valid():
    assert make_hash(b"two", cost=10) != make_hash(b"two", cost=10)
    kept = "scrypt:10:77893e85a51ab1fc09f39369de000090:bbec805ab87d683bdccc9d7e7b1d2be5ef1f494d7a913eee7b5a4c7e7ccdf46f"
    assert (verify_password(b"two", kept), verify_password(b"one", kept)) == (True, False)


def test_a_command_does_not_share_a_read_that_began_before_it():
    async def run():
        reads = asyncio.Queue()

        async def read(caller, keys):
            answer = asyncio.get_running_loop().create_future()
            reads.put_nowait(answer)
            return await answer

        commits = Commits(SimpleNamespace(read=read), SimpleNamespace(flush=lambda: None), GatewayCounts())
        fence = AtomicUnit.of_fence(Caller.of_gateway(), b"lock", b"me")
        early = asyncio.create_task(commits.run(Caller.of_gateway(), [fence]))
        stale_answer = await reads.get()
        late = asyncio.create_task(commits.run(Caller.of_gateway(), [fence]))
        stale_answer.set_result([TimeLeft((Item("lock", b"me", 7, 7, 1),), 7, ttl=1.0)])
        assert await early == [[b":7\r\n"]]
        reads.get_nowait().set_result([TimeLeft((), 8)])
        assert await late == [[b"$-1\r\n"]]

    asyncio.run(run())


def test_no_step_begins_once_the_connection_has_closed():
    """The store also withdraws a write that has not left yet, but the client's thread may be quicker than that."""

    async def run():
        caller = Caller.of_gateway()
        caller.gone.set_result(None)
        with pytest.raises(NotDoneError, match="has closed"):
            caller.seconds_left()

    asyncio.run(run())
