"""Scripts, and the embedded Redis that runs them."""

import asyncio
import hashlib
import os
import signal
import sys
import threading
import time

import pytest
import redis

from redpaxos.gateway import limits
from redpaxos.gateway.commands import ARITIES, KEY_FINDERS
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.embedded_redis.batches import EmbeddedRedis
from redpaxos.gateway.embedded_redis.computation import Computation, Instruction
from tests.helpers.cluster import eventually
from tests.helpers.servers import find_server

pytestmark = pytest.mark.server

GET = "return redis.call('get', ARGV[1])"


@pytest.fixture
def server(redis_server):
    with redis.Redis.from_url(redis_server.unix_url) as client:
        yield client.execute_command


def test_the_table_has_the_arities_and_keys_that_the_server_has(server):
    for name, find_keys in KEY_FINDERS.items():
        (described,) = server("COMMAND", "INFO", name).values()
        arity, first_key = described["arity"], described["first_key_pos"]
        # WITHSCORE came with Redis 7.2.
        assert ARITIES[name] == (-3 if name in (b"ZRANK", b"ZREVRANK") else arity), name
        count = arity if arity > 0 else 7
        words = [name, *(b"2" if place < 3 else b"k%d" % place for place in range(1, count))]
        if find_keys(words):
            assert sorted(find_keys(words)) == sorted(map(str.encode, server("COMMAND GETKEYS", *words))), name
        else:
            assert first_key == 0, name


def test_a_loaded_script_runs_at_every_gateway_and_an_evaluated_one_at_its_own(gateway, other_gateway, python):
    one, other = gateway.redis(), other_gateway.redis()
    sha = one.script_load("return 7")
    assert other.script_exists(sha, "0" * 40, "x") == [True, False, False]
    assert other.evalsha(sha.upper(), 0) == 7
    assert 86_000 < python.kv.ttl(f"redis/script/{sha}") <= 86_401
    assert one.eval("return 8", 0) == one.evalsha("c2db959528781f82a78b455e9842f46a02a43b61", 0) == 8
    assert gateway.raw()("SCRIPT", "LOAD", "return (").startswith(b"-ERR Error compiling")


@pytest.mark.parametrize(("script", "replies"), [("return 'twice'", b"$5\r\ntwice\r\n" * 2), ("return (", b"-ERR")])
def test_evalsha_finds_the_script_of_an_earlier_eval_in_the_same_multi(gateway, script, replies):
    client, sha = gateway.raw(), hashlib.sha1(script.encode(), usedforsecurity=False).hexdigest()
    client("MULTI"), client("EVAL", script, 0), client("EVALSHA", sha, 0)
    assert client("EXEC").startswith(b"*2\r\n" + replies)
    assert gateway.redis().script_exists(sha) == [replies != b"-ERR"]


def test_a_gateway_evicts_the_least_recently_used_script(gateway, monkeypatch):
    monkeypatch.setattr(limits, "KNOWN_SCRIPT_BYTES", 500)  # Room for two.
    client, scripts = gateway.redis(), [b"return 'old'", b"return 'middle'", b"return 'new'"]
    for script in scripts:
        client.eval(script, 0)
    shas = [hashlib.sha1(script, usedforsecurity=False).hexdigest() for script in scripts]
    assert client.script_exists(*shas) == [False, True, True]


def test_a_script_that_does_not_compile_stays_unknown_in_any_multi(gateway):
    client, sha = gateway.raw(), hashlib.sha1(b"return (", usedforsecurity=False).hexdigest()
    client("MULTI"), client("EVAL", "return (", 0), client("EVALSHA", sha, 0)
    assert client("EXEC").endswith(b"\r\n-NOSCRIPT No matching script. Please use EVAL.\r\n")
    client("WATCH", "key"), client("SET", "key", "changed"), client("MULTI"), client("EVAL", "return (", 0)
    assert client("EXEC") == b"*-1\r\n"
    assert client("SCRIPT", "EXISTS", sha) == b"*1\r\n:0\r\n"
    assert client("EVALSHA", sha, 0).startswith(b"-NOSCRIPT")


@pytest.mark.parametrize(("declared", "used"), [("a", "b"), ("*", "b"), ("[b]", "b"), ("a b", "a_b"), ("a b", "a\tb")])
def test_an_undeclared_key_is_an_error_and_never_looks_absent(gateway, declared, used):
    client = gateway.raw()
    client("MSET", declared, 1, used, 2)
    assert client("EVAL", GET, 1, declared, declared) == b"$1\r\n1\r\n"
    assert b"only its declared keys" in client("EVAL", GET, 1, declared, used)


def test_in_a_transaction_a_script_has_only_its_own_keys(gateway):
    client = gateway.raw()
    client("MULTI"), client("EVAL", GET, 1, "a", "a"), client("EVAL", GET, 0, "a")
    assert client("EXEC").startswith(b"-ERR a script may use only its declared keys")


@pytest.mark.parametrize("forbidden", ["'set', KEYS[1] .. ':1', 1", "'rpush', KEYS[1], 1"])
def test_a_script_that_the_gateway_stops_halfway_leaves_no_lock_without_its_ttl(gateway, python, forbidden):
    script = f"redis.call('hset', KEYS[1], 'me', 1) redis.call({forbidden}) redis.call('expire', KEYS[1], 30)"
    assert b"so nothing was changed" in gateway.raw()("EVAL", script, 1, "job")
    assert list(python.kv.items()) == []


@pytest.mark.parametrize("command", ["'keys', '*'", "'select', 0", "'flushall'", "'lpush', KEYS[1], 1", "'info'"])
def test_a_script_has_only_the_commands_for_data(gateway, command):
    assert gateway.raw()("EVAL", f"return redis.call({command})", 1, "a").startswith(b"-")


def test_what_a_script_wrote_before_its_error_stays_as_in_redis(gateway):
    client = gateway.raw()
    assert client("EVAL", "redis.call('set', KEYS[1], 1) error('no')", 1, "a").startswith(b"-")
    assert client("GET", "a") == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_an_endless_script_is_stopped_and_the_commands_beside_it_are_done_once(gateway, python):
    """The script runs for half a second, perhaps twice."""
    endless, *counters = (gateway.raw() for _ in range(4))
    counters[0]("GET", "n")
    endless.send("EVAL", "redis.call('set', KEYS[1], 1) while true do end", 1, "half")
    for counter in counters:
        counter.send("INCR", "n")
    assert b"was stopped, and has changed nothing" in endless.read()
    assert sorted(counter.read() for counter in counters) == [b":1\r\n", b":2\r\n", b":3\r\n"]
    assert [item.key for item in python.kv.items()] == ["redis/0/n"]


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(
            "return #string.rep('x', 300 * 2^20)" if sys.platform == "linux" else "while true do end",
            marks=pytest.mark.slow,
        ),
        "return string.rep('x', 9 * 2^20)",
        "for i = 1, 65 do redis.call('publish', 'news', i) end",
        "redis.call('set', 'a\\0b', 1)",
    ],
    ids=["memory", "result", "messages", "a key that the ACL cannot tell apart"],
)
def test_a_script_beyond_a_limit_changes_nothing(gateway, python, script):
    client = gateway.raw()
    assert client("EVAL", script, 1, "a b").startswith(b"-ERR")
    assert client("EVAL", "return redis.call('exists', 'a\\0b')", 1, "a b") == b":0\r\n"
    assert list(python.kv.items()) == []


def test_an_embedded_redis_that_is_killed_is_replaced_and_none_outlives_its_gateway(start_gateway):
    gateway = start_gateway()
    client = gateway.raw()
    assert client("INCR", "killed") == b":1\r\n"
    first = gateway.calculator_pid()
    os.kill(first, signal.SIGKILL)
    assert client("INCR", "killed") == b":2\r\n"
    second = gateway.calculator_pid()
    gateway.close()
    for pid in (first, second):
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


def test_multi_cannot_multiply_a_large_script_by_its_sha(gateway):
    client = gateway.raw()
    sha = gateway.redis().script_load("return 1 --" + "x" * 900_000)
    client("MULTI")
    for _ in range(10):
        client("EVALSHA", sha, 0)
    assert client("EXEC").startswith(b"-ERR the scripts of one MULTI may have at most")


def test_a_pause_of_the_gateway_does_not_count_against_a_script():
    """The gateway stalls for longer than the script timeout, just before its watchdog runs."""

    async def main():
        loop, counts = asyncio.get_running_loop(), GatewayCounts()
        embedded_redis = EmbeddedRedis(find_server(), counts)
        await embedded_redis.start()

        def compute():
            computation = Computation([Instruction([b"EVAL", b"return 1", b"0"], [])], {}, protocol=2)
            return embedded_redis.compute(computation, time.monotonic() + 60)

        try:
            await compute()
            second = loop.create_task(compute())
            loop.call_soon(threading.Event().wait, 2 * limits.SCRIPT_SECONDS)
            threading.Event().wait(0.05)  # Makes the watchdog due.
            assert (await second).replies == [b":1\r\n"]
        finally:
            embedded_redis.close()
        assert counts.calculator_restarts == 0

    asyncio.run(main())


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("step", "reason"),
    [
        ("redis.pcall('del', KEYS[1] .. ':1')", b"'job:1'"),
        ("pcall(redis.call, 'get', 'other')", b"'other'"),
        ("redis.pcall('rpush', KEYS[1], 1)", b"'rpush'"),
        ("redis.pcall('setrange', KEYS[1], 3000000, 'x')", b"a string may have at most"),
    ],
)
def test_a_script_that_catches_a_refusal_changes_nothing(gateway, python, protocol, step, reason):
    client = gateway.raw()
    client("HELLO", protocol)
    assert b"maximum allowed size" in client("SETRANGE", "job", 3_000_000, "x")
    assert reason in client("EVAL", f"redis.call('set', KEYS[1], 1) {step} return 1", 1, "job")
    assert list(python.kv.items()) == []
    assert (
        client("EVAL", "redis.pcall('incrby', KEYS[1], 'x') return redis.call('incr', KEYS[1])", 1, "job") == b":1\r\n"
    )


@pytest.mark.slow
@pytest.mark.needs("Linux")
def test_a_script_that_runs_out_of_memory_changes_nothing(gateway, python, monkeypatch):
    """It fills the memory of the embedded Redis."""
    monkeypatch.setattr(limits, "SCRIPT_SECONDS", 60)
    script = "redis.call('set', KEYS[1], 1) local s = 'x' for i = 1, 10 do s = s..s..s..s..s..s..s..s end"
    reply = gateway.raw()("EVAL", script, 1, "job")
    assert reply.startswith(b"-ERR")
    assert list(python.kv.items()) == [], reply


def test_a_loaded_script_is_renewed_by_each_gateway_that_uses_it(gateway, other_gateway, python, monkeypatch):
    monkeypatch.setattr("redpaxos.gateway.data.scripts._RENEWAL_SECONDS", 0)
    sha = gateway.redis().script_load("return 'used'")
    for client in (gateway.redis(), other_gateway.redis()):
        python.kv.put(f"redis/script/{sha}", "return 'used'", ttl=600)
        assert client.evalsha(sha, 0) == b"used"
        eventually(lambda: python.kv.ttl(f"redis/script/{sha}") > 86_000)
