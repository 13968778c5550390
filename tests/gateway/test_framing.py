"""Neither the gateway nor its clients ever mistake one command's output for the reply to another."""

import asyncio
import time

import pytest

from redpaxos.gateway import resp
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.embedded_redis.batches import EmbeddedRedis
from redpaxos.gateway.embedded_redis.computation import Computation, Instruction, Loaded
from redpaxos.gateway.embedded_redis.framing import Exchange, single_reply
from redpaxos.gateway.embedded_redis.process import EmbeddedRedisProcess
from redpaxos.gateway.refusals import RefusalError
from tests.gateway.gateways import DEADLINE_SECONDS, encoded
from tests.helpers.servers import find_server

# In an error these look like further replies, like the start of one, or like nothing in the protocol.
TEXTS = [b"a\r\n:1", b"a\r\n:1\r\n+OK", b"a\r\n$9999\r\nb", b"a\r\n*99\r\n+b", b"a\r\n\r\nb", b"a\n:1", b"a\r:1"]


def bad_shebang(text):
    """Return a script that does not compile, and whose error quotes the text."""
    return b'#!lua "%b"\nreturn 1' % text.replace(b"\r", rb"\r").replace(b"\n", rb"\n")


def failing_commands():
    """Yield commands whose errors quote line breaks. Which of them a server sanitizes depends on its version."""
    for text in TEXTS:
        yield [b"EVAL", bad_shebang(text), b"0"]
        for script in (b"error(ARGV[1])", b"assert(false, ARGV[1])", b"return {err = ARGV[1]}"):
            yield [b"EVAL", script, b"0", text]


def is_one_error(reply):
    return reply.startswith(b"-") and reply.endswith(b"\r\n") and len(reply.splitlines()) == 1


def delimiter_of(exchange):
    return resp.bulk(exchange.request.split()[-1])


@pytest.mark.parametrize("size", [1, 7, 40, 10_000])
def test_each_command_gets_its_own_output_however_the_bytes_are_cut(size):
    earlier = delimiter_of(Exchange([encoded("PING")]))
    outputs = [*(b"-%b\r\n" % text for text in TEXTS), b"", b"*3\r\n:1\r\n", b"$32\r\n", earlier, b"+cut", b":0\r\n"]
    exchange = Exchange([encoded("PING")] * len(outputs))
    data = b"".join(output + delimiter_of(exchange) for output in outputs)
    for start in range(0, len(data), size):
        assert not exchange.is_complete
        exchange.feed(data[start : start + size])
    assert exchange.is_complete
    assert exchange.outputs == outputs


@pytest.mark.parametrize("delimiter_count", [0, 1])
def test_output_after_the_last_delimiter_is_an_error(delimiter_count):
    exchange = Exchange([encoded("PING")])
    exchange.feed(b"+PONG\r\n" + delimiter_of(exchange))
    with pytest.raises(resp.ProtocolError, match="belongs to no command"):
        exchange.feed(b":1\r\n" + delimiter_of(exchange) * delimiter_count)


def test_a_well_formed_reply_is_unchanged():
    values = [b"-\r\n", b"+\r\n", b":-1\r\n", b"$-1\r\n", b"*-1\r\n", b"_\r\n", b"#t\r\n", b",-inf\r\n", b"(12\r\n"]
    values += [b"=5\r\ntxt:\n\r\n", b"%1\r\n:1\r\n~0\r\n", b"*1\r\n" * 1500 + b"$0\r\n\r\n", *map(resp.bulk, TEXTS)]
    for reply in (*values, resp.array(values)):
        assert single_reply(reply) == reply


def test_an_error_keeps_its_whole_text_on_one_line():
    assert single_reply(b"-ERR a\r\n$9\nb\rc\r\n") == b"-ERR a  $9 b c\r\n"


@pytest.mark.parametrize(
    "output",
    [
        *(b"*2\r\n-%b\r\n:2\r\n" % text for text in TEXTS),
        *(b"+%b\r\n" % text for text in TEXTS),
        *(b"", b"+OK", b"*2\r\n:1\r\n", b"%1\r\n:1\r\n", b"$5\r\na\r\n", b"$1\r\nabc", b":x\r\n", b">1\r\n:1\r\n"),
    ],
)
def test_any_other_malformed_output_is_rejected(output):
    with pytest.raises(RefusalError, match="malformed reply"):
        single_reply(output)


@pytest.mark.server
@pytest.mark.parametrize("protocol", [2, 3])
def test_a_held_lock_stays_held_in_a_batch_with_failing_scripts(protocol):
    counts = GatewayCounts()
    held = {b"lock": Loaded(b"holder", float("inf"))}
    computations = []
    for words in failing_commands():
        computations.append(Computation([Instruction(words, [])], {}, protocol))
        computations.append(Computation([Instruction([b"SETNX", b"lock", b"other"], [b"lock"])], held, protocol))

    async def main():
        embedded_redis = EmbeddedRedis(find_server(), counts)
        await embedded_redis.start()
        deadline = time.monotonic() + DEADLINE_SECONDS
        try:  # All but the first are queued while the embedded Redis is busy, so they share a batch.
            return await asyncio.gather(*(embedded_redis.compute(each, deadline) for each in computations))
        finally:
            embedded_redis.close()

    results = asyncio.run(main())
    for failed, locked in zip(results[::2], results[1::2], strict=True):
        assert is_one_error(*failed.replies)
        assert locked == ([b":0\r\n"], [], [])
    assert counts.calculator_restarts == 0


@pytest.mark.server
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.slow
def test_a_pipeline_gets_one_reply_for_each_command(gateway, protocol):
    client = gateway.raw()
    client("HELLO", protocol)
    commands = list(failing_commands())
    for text in TEXTS:
        commands += [["SCRIPT", "LOAD", bad_shebang(text)], ["EXPIRE", "key", 1, text], ["EVAL", "return 1", 1, text]]
        commands += [[text], ["SCRIPT", text], ["CLIENT", text], ["HELLO", protocol, text]]
    for words in commands:
        client.socket.sendall(encoded(*words) + encoded("ECHO", "next"))
        assert is_one_error(client.read()), words
        assert client.read() == resp.bulk(b"next"), words


@pytest.mark.server
@pytest.mark.parametrize("protocol", [2, 3])
def test_exec_has_one_element_for_each_command(gateway, protocol):
    client = gateway.redis(protocol=protocol)
    client.set("lock", "holder")
    transaction = client.pipeline()
    commands = list(failing_commands())
    for words in commands:
        transaction.execute_command(*words).setnx("lock", "other").incr("count")
        transaction.eval("return {{err = ARGV[1]}, {ok = ARGV[1]}, 7}", 0, words[-1])
    replies = transaction.execute(raise_on_error=False)
    assert all(isinstance(reply, Exception) for reply in replies[::4])
    assert replies[1::4] == [False] * len(commands)
    assert replies[2::4] == list(range(1, len(commands) + 1))
    assert [reply[2:] for reply in replies[3::4]] == [[7]] * len(commands)
    assert client.mget("lock", "count") == [b"holder", b"%d" % len(commands)]


@pytest.mark.server
@pytest.mark.parametrize("nested", [b"-a\r\n:1\r\n", b"-a\r\n$9999\r\n", b"-a\n:1\r\n", b""])
def test_a_malformed_array_fails_its_whole_transaction_and_nothing_else(gateway, monkeypatch, nested):
    """The servers under test sanitize nested errors, so this alters their output on its way to the gateway."""
    receive = EmbeddedRedisProcess._receive  # noqa: SLF001
    monkeypatch.setattr(
        EmbeddedRedisProcess, "_receive", lambda *args: receive(*args).replace(b"-NESTED x\r\n", nested)
    )
    client, restarts = gateway.raw(), gateway.counts.calculator_restarts
    client("MULTI"), client("SET", "key", 1), client("EVAL", "return {{err = 'NESTED x'}, 2}", 0)
    reply = client("EXEC")
    assert is_one_error(reply)
    assert b"malformed reply, so nothing was changed" in reply
    assert client("EXISTS", "key") == b":0\r\n"
    assert gateway.counts.calculator_restarts == restarts
