"""Data commands: their replies, their stored form, and TTLs."""

import asyncio
import math
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from redpaxos.errors import NotDoneError
from redpaxos.gateway import limits
from redpaxos.kv import Expiring, Put
from redpaxos.protocol.messages.keys import SetQuota
from tests.helpers.cluster import eventually

pytestmark = [pytest.mark.slow, pytest.mark.server]

OK = b"+OK\r\n"


@pytest.fixture(autouse=True)
def _long_time_limit(monkeypatch):
    """On a busy machine, a command on large keys can exceed the time limit, which test_scripts.py covers."""
    monkeypatch.setattr(limits, "SCRIPT_SECONDS", 60)


def test_python_reads_a_string_as_it_is_and_a_client_reads_what_python_wrote(gateway, python):
    client = gateway.redis(db=3)
    client.set("colour", b"bl\xffue")
    assert python.kv.get("redis/3/colour").value == b"bl\xffue"
    python.kv.put("redis/3/colour", "red")
    assert client.get("colour") == b"red"
    assert gateway.redis().get("colour") is None


def test_the_stored_form_of_each_type_never_changes(gateway, python):
    client = gateway.redis()
    client.hset("hash", mapping={"b": 2, "a": 1})
    client.sadd("set", 10, 9, "x")
    client.zadd("zset", {"b": 0.1, "a": "inf", "c": "-0"})
    client.set("string", b"\xffredpaxos:set:\x91\xc4\x01a")
    client.script_load("return 1")
    assert {item.key: item.value for item in python.kv.items()} == {
        "redis/0/hash": b"\xffredpaxos:hash:\x92\x92\xc4\x01a\xc4\x011\x92\xc4\x01b\xc4\x012",
        "redis/0/set": b"\xffredpaxos:set:\x93\xc4\x0210\xc4\x019\xc4\x01x",
        "redis/0/zset": b"\xffredpaxos:zset:\x93\x92\xc4\x01a\xcb\x7f\xf0\0\0\0\0\0\0"
        b"\x92\xc4\x01b\xcb\x3f\xb9\x99\x99\x99\x99\x99\x9a\x92\xc4\x01c\xcb\0\0\0\0\0\0\0\0",
        "redis/0/string": b"\xffredpaxos:string:\xffredpaxos:set:\x91\xc4\x01a",
        "redis/script/e0e1f9fabfc9d4800c877a703b823ac0578ff8db": b"return 1",
    }


def test_another_gateway_reads_every_type(gateway, other_gateway):
    one, other = gateway.redis(), other_gateway.redis()
    one.hset("hash", mapping={"a": b"\r\n", "": ""})
    one.sadd("set", 1, "x")
    one.zadd("zset", {"a": 0.1, "b": "-inf"})
    one.set("string", b"\xffredpaxos:hash:")
    assert other.hgetall("hash") == {b"a": b"\r\n", b"": b""}
    assert set(other.smembers("set")) == {b"1", b"x"}
    assert [other.zscore("zset", member) for member in "ab"] == [0.1, -math.inf]
    assert other.get("string") == b"\xffredpaxos:hash:"


def test_each_connection_gets_its_own_version_of_the_protocol(gateway):
    old, new = gateway.raw(), gateway.raw()
    assert new("HELLO", 3).startswith(b"%7\r\n")
    old("ZADD", "z", 1.5, "a")
    for _ in range(2):
        assert old("ZRANGE", "z", 0, -1, "WITHSCORES") == b"*2\r\n$1\r\na\r\n$3\r\n1.5\r\n"
        assert new("ZRANGE", "z", 0, -1, "WITHSCORES") == b"*1\r\n*2\r\n$1\r\na\r\n,1.5\r\n"
        assert (old("GET", "none"), new("GET", "none")) == (b"$-1\r\n", b"_\r\n")
    assert new("HELLO", 4).startswith(b"-NOPROTO")


def test_a_pipeline_is_answered_in_order(gateway):
    client = gateway.raw()
    client.socket.sendall(b"INCR n\r\nPING\r\n" * 40)
    assert [client.read() for _ in range(80)][::2] == [b":%d\r\n" % (count + 1) for count in range(40)]


def test_no_increment_is_lost_or_doubled_at_two_gateways(gateway, other_gateway):
    def count(client):
        return [client("INCR", "n") for _ in range(5)]

    with ThreadPoolExecutor(6) as pool:
        replies = [
            reply for each in pool.map(count, [at.raw() for at in (gateway, other_gateway) * 3]) for reply in each
        ]
    assert sorted(int(reply[1:]) for reply in replies) == list(range(1, 31))


def test_a_free_lock_costs_two_writes_and_polling_a_held_one_costs_none(gateway, python):
    lock = gateway.redis().lock("job", timeout=60)
    assert lock.acquire()
    lock.release()
    wrong_guesses = gateway.counts.wrong_guesses
    assert lock.acquire()
    revision = python.kv.ls(limit=0).revision
    assert not any(gateway.redis().lock("job", timeout=60).acquire(blocking=False) for _ in range(10))
    lock.release()
    assert python.kv.ls(limit=0).revision == revision + 1
    assert gateway.counts.wrong_guesses == wrong_guesses


def test_an_error_caused_by_a_wrong_guess_is_not_returned(gateway, python):
    client = gateway.raw()
    client("SADD", "key", "a")
    python.kv.put("redis/0/key", "7")
    assert client("INCR", "key") == b":8\r\n"
    assert client("SADD", "key", "a").startswith(b"-WRONGTYPE")


@pytest.mark.parametrize(
    ("words", "seconds"),
    [
        (("INCR", "k"), 600),
        (("SET", "k", 2, "KEEPTTL"), 600),
        (("SET", "k", 2), math.inf),
        (("PERSIST", "k"), math.inf),
        (("EXPIRE", "k", 90), 90),
        (("EXPIRE", "k", 90, "GT"), 600),
        (("GETEX", "k", "PX", 90_000), 90),
        (("EVAL", "redis.call('pexpire', KEYS[1], redis.call('pttl', KEYS[1]) + 100000)", 1, "k"), 700),
        (("EXPIRE", "k", -1), None),
    ],
)
def test_a_write_keeps_sets_or_clears_the_ttl_as_redis_does(gateway, python, words, seconds):
    python.kv.put("redis/0/k", "1", ttl=600)
    assert not gateway.raw()(*words).startswith(b"-")
    left = python.kv.ttl("redis/0/k")
    assert left == seconds or seconds - 30 < left < seconds + 1


@pytest.mark.parametrize(
    "words", [("PTTL", "k"), ("EVAL", "redis.call('pexpire', KEYS[1], redis.call('pttl', KEYS[1]) + 9)", 1, "k")]
)
def test_a_ttl_that_paused_without_a_leader_is_reported_and_extended_in_full(gateway, python, words):
    client, guesses = gateway.raw(), gateway.port.parts.commits._guesses  # noqa: SLF001
    client("SET", "k", 1, "EX", 600)
    (guess,) = guesses.of(["redis/0/k"]).values()
    guesses.note("redis/0/k", guess._replace(ends_at=guess.ends_at - 590, timed_at=guess.timed_at - 590))
    reply = client(*words)
    assert reply == b"$-1\r\n" or int(reply[1:]) > 500_000
    assert python.kv.ttl("redis/0/k") > 500


@pytest.mark.parametrize(
    "script",
    [
        "redis.call('incr', KEYS[1]) return redis.call('pttl', KEYS[1])",
        "redis.call('set', KEYS[2], 1, 'px', redis.call('pttl', KEYS[1])) return redis.call('pttl', KEYS[2])",
    ],
)
def test_a_write_that_only_reads_an_outdated_ttl_gets_the_actual_one(gateway, script):
    client, guesses = gateway.raw(), gateway.port.parts.commits._guesses  # noqa: SLF001
    client("SET", "k", 1, "EX", 600), client("DEL", "copy")
    (guess,) = guesses.of(["redis/0/k"]).values()
    guesses.note("redis/0/k", guess._replace(ends_at=guess.ends_at - 590, timed_at=guess.timed_at - 590))
    assert int(client("EVAL", script, 2, "k", "copy")[1:]) > 500_000


def test_a_delayed_response_does_not_make_a_later_pttl_too_high(gateway, python, monkeypatch):
    client, store = gateway.raw(), gateway.port.parts.store
    read = store.read

    async def read_slowly(caller, keys):
        results = await read(caller, keys)
        await asyncio.sleep(0.3)
        return results

    monkeypatch.setattr(store, "read", read_slowly)
    python.kv.put("redis/0/k", "1", ttl=600)
    client("PTTL", "k")
    left = python.kv.ttl("redis/0/k")
    assert int(client("PTTL", "k")[1:]) <= left * 1000 + 1


def test_an_overdue_key_exists_until_the_store_expires_it(gateway, python):
    """Its TTL in the embedded Redis is a millisecond, which the script outlasts."""
    client = gateway.raw()
    slow = "local n = 0 for i = 1, 500000 do n = n + i end return redis.call('get', KEYS[1])"
    revision = python.kv.ls(limit=0).revision
    python.kv.submit(Expiring(Put("redis/0/k", b"1"), 0.001)).result()
    eventually(lambda: client("EVAL", slow, 1, "k") == b"$-1\r\n")
    assert python.kv.get("redis/0/k") is None
    assert python.kv.ls(limit=0).revision == revision + 2


def test_fence_gives_a_token_only_to_the_owner(gateway, other_gateway, python):
    one, other = gateway.raw(), other_gateway.raw()
    for words in (("SET", "a", "me"), ("HSET", "b", "me", "you"), ("SADD", "c", "me"), ("ZADD", "d", 1, "me")):
        one(*words)
        assert other("FENCE", words[1], "me") == b":%d\r\n" % python.kv.get(f"redis/0/{words[1]}").revision
        assert other("FENCE", words[1], "you") == b"$-1\r\n"
    assert other("FENCE", "none", "") == b"$-1\r\n"


def test_multi_is_one_revision_and_an_error_in_it_stops_no_other_command(gateway, python):
    client = gateway.raw()
    assert client("MULTI") == OK
    for words in (("SET", "a", "x"), ("INCR", "a"), ("EVALSHA", "0" * 40, 0), ("UNWATCH",), ("INCR", "b")):
        assert client(*words) == b"+QUEUED\r\n"
    lines = client("EXEC").split(b"\r\n")
    assert [line.split()[0] for line in lines[:-1]] == [b"*5", b"+OK", b"-ERR", b"-NOSCRIPT", b"+OK", b":1"]
    assert len({item.revision for item in python.kv.items()}) == 1


@pytest.mark.parametrize("words", [("GET",), ("LPUSH", "a", 1), ("KEYS", "*"), ("GET", b"\xff")])
def test_a_command_that_cannot_be_queued_aborts_the_transaction(gateway, words):
    client = gateway.raw()
    client("MULTI"), client("SET", "a", 1)
    assert client(*words).startswith(b"-ERR")
    assert client("EXEC").startswith(b"-EXECABORT")
    assert client("EXISTS", "a") == b":0\r\n"


def test_watch_sees_a_write_of_the_same_value_at_another_gateway(gateway, other_gateway):
    one, other = gateway.raw(), other_gateway.raw()
    one("SET", "a", 1)
    for is_disturbed, reply in ((True, b"*-1\r\n"), (False, b"*1\r\n:1\r\n")):
        one("WATCH", "a", "absent")
        if is_disturbed:
            other("SET", "a", 1)
        one("MULTI"), one("INCR", "b")
        assert one("EXEC") == reply


def test_exec_does_nothing_after_a_watch_that_has_failed(gateway, monkeypatch):
    """In Redis WATCH does not fail, so libraries send what follows without looking at its reply."""

    async def fail(caller, keys):
        raise NotDoneError("no leader")

    client = gateway.raw()
    with monkeypatch.context() as patch:
        patch.setattr(gateway.port.parts.store, "read", fail)
        assert client("WATCH", "job").startswith(b"-TRYAGAIN")
    assert client("WATCH", "other") == OK
    for reply in (b"*-1\r\n", b"*1\r\n:1\r\n"):
        client("MULTI"), client("INCR", "job")
        assert client("EXEC") == reply


@pytest.mark.parametrize("others", [[], ["elsewhere"]], ids=["alone", "with another key"])
@pytest.mark.parametrize(("key", "reply"), [("a", b"*-1\r\n"), ("ab", b"*1\r\n:1\r\n")])
def test_watch_sees_a_missing_key_that_was_created_and_deleted(gateway, python, others, key, reply):
    client = gateway.raw()
    client("SET", "a", 1), client("DEL", "a"), client("WATCH", "a", *others)
    python.kv.put(f"redis/0/{key}", "read by the client")
    python.kv.delete(f"redis/0/{key}")
    client("MULTI"), client("INCR", "b")
    assert client("EXEC") == reply


def test_scan_continues_at_any_gateway_and_finds_each_key_once(gateway, other_gateway, python):
    names = {f"k{number}".encode() for number in range(2100)}
    for written in [python.kv.submit(Put(f"redis/0/{name.decode()}", b"")) for name in names]:
        written.result()
    one, other = gateway.redis(), other_gateway.redis()
    one.sadd("ks", 1), gateway.redis(db=1).set("k", 1)
    found, cursor = [], 0
    for client in [one, other] * 11:
        cursor, page = client.scan(cursor, match="k[0-9]*")
        found += page
    assert (cursor, sorted(found)) == (0, sorted(names))
    assert list(one.scan_iter(_type="set")) == [b"ks"]
    assert one.keys("k209?") == sorted(name for name in names if name.startswith(b"k209") and len(name) == 5)
    assert gateway.raw()("SCAN", 999_999).startswith(b"-ERR invalid cursor")
    assert one.flushdb()
    assert (one.keys(), gateway.redis(db=1).keys()) == ([], [b"k"])
    assert one.flushall()
    assert {item.key.rpartition("/")[0] for item in python.kv.items()} == {"redis/cursor"}


def test_a_scan_whose_count_lacks_its_number_is_a_syntax_error(gateway):
    client = gateway.raw()
    client("HSET", "h", "count", "1")
    assert client("HSCAN", "h", 0, "count") == b"-ERR syntax error\r\n"
    assert client("HSCAN", "h", 0, "match", "match", "count") == b"-ERR syntax error\r\n"
    assert gateway.redis().hscan("h", match="count") == (0, {b"count": b"1"})


def test_a_scan_of_a_large_hash_ends_in_one_call(gateway):
    client = gateway.redis()
    client.hset("h", mapping=dict.fromkeys(range(600), ""))
    cursor, fields = client.hscan("h", count=10)
    assert (cursor, len(fields)) == (0, 600)


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (("BLPOP", "a", 1), b"the only blocking command"),
        (("RPUSH", "a", 1), b"lists are not supported"),
        (("XADD", "a", "*", 1, 1), b"streams are not supported"),
        (("SPOP", "a"), b"random results are not supported"),
        (("HEXPIRE", "a", 1), b"not on hash fields"),
        (("FCALL", "f", 0), b"functions are not supported"),
        (("CLUSTER", "SLOTS"), b"Redis Cluster and Sentinel are not supported"),
        (("CONFIG", "GET", "dir"), b"options of redpaxos gateway run"),
        (("CLIENT", "TRACKING", "ON"), b"client tracking"),
        (("NO\r\nSUCH",), b"unknown command"),
        (("SET", b"\xff", 1), b"must be UTF-8"),
        (("SET", "a\0", 1), b"must not contain a zero byte"),
        (("SET", "k" * 1001, 1), b"at most 1000 bytes"),
        (("SET", "a", 1, "EX", 10**10), b"at most 100 years"),
        (("SET", "a", b"x" * limits.COMMAND_BYTES), b"a command may have at most"),
        (("SETRANGE", "a", 1_500_000, "x"), b"bytes"),
        (("SADD", "a", *range(limits.ELEMENT_COUNT + 1)), b"at most 10000 elements"),
        (("DEL", *range(129)), b"at most 128 keys"),
        (("SELECT", 16), b"out of range"),
        (("SELECT", "01"), b"not an integer"),
        (("HELLO", "AUTH", "a", "b"), b"not an integer"),
        (("WAIT", 0, -1), b"negative"),
        (("SUBSCRIBE", "__keyspace@0__:a"), b"no keyspace notifications"),
    ],
    ids=lambda value: str(value[0])[:10] if isinstance(value, tuple) else "",
)
def test_a_refusal_names_its_reason_changes_nothing_and_keeps_the_connection(gateway, python, words, reason):
    client = gateway.raw()
    reply = client(*words)
    assert reply.startswith(b"-ERR ")
    assert reason in reply
    assert client("PING") == b"+PONG\r\n"
    assert list(python.kv.items()) == []


def test_keys_that_are_too_large_together_are_refused_and_never_look_absent(gateway, python):
    for name in "abc":
        python.kv.put(f"redis/0/{name}", b"x" * 800_000)
    client = gateway.raw()
    assert b"bytes in total" in client("EXISTS", "a", "b", "c")
    assert client("EXISTS", "a", "c") == b":2\r\n"


@pytest.mark.parametrize("quota_bytes", [0, 1], ids=["with room", "at the quota"])
@pytest.mark.parametrize(("pattern", "left_count"), [("old:*", 0), ("*[^7]", 30)])
def test_scan_and_del_clear_keys_page_by_page(gateway, other_gateway, python, *, quota_bytes, pattern, left_count):
    one, other = gateway.redis(), other_gateway.redis()
    for first in range(3):
        one.mset({f"old:{number}": "" for number in range(first, 300, 3)})
    python.kv.call(SetQuota(quota_bytes), 30)
    try:
        cursor = 0
        for client in (one, other, one):
            cursor, names = client.scan(cursor, match=pattern, count=1000)
            assert client.delete(*names) == len(names)
    finally:
        python.kv.call(SetQuota(0), 30)
    assert (cursor, len(one.keys())) == (0, left_count)
    for unknown in (python.kv.ls(limit=0).revision, "9" * 20):
        assert gateway.raw()("SCAN", unknown).startswith(b"-ERR invalid cursor")


@pytest.mark.parametrize("words", [("PEXPIREAT", "k"), ("SET", "k", 1, "PXAT"), ("GETEX", "k", "PXAT")])
def test_pexpiretime_returns_the_date_that_was_set(gateway, monkeypatch, words):
    monkeypatch.setattr("redpaxos.gateway.embedded_redis.computation._DATE_TOLERANCE_MILLISECONDS", 60_000)
    client, date = gateway.raw(), int(time.time() * 1000) + 600_000
    client("SET", "k", 1), client(*words, date)
    for _ in range(5):
        assert client("PEXPIRETIME", "k") == b":%d\r\n" % date
        assert client("EVAL", "return redis.call('pexpiretime', KEYS[1])", 1, "k") == b":%d\r\n" % date
        assert client("PEXPIREAT", "k", date, "GT") == client("PEXPIREAT", "k", date, "LT") == b":0\r\n"
        client("INCR", "k")
