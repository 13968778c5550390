"""What a waiting or failed command means for the commands behind it."""

import socket

import pytest
import redis

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.gateway import limits
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.serving import pipelines, unanswered
from tests.gateway.gateways import write_users
from tests.gateway.pipelines import NIL, OK, ONE, ZERO, ask, codes, send
from tests.helpers.cluster import eventually

pytestmark = [pytest.mark.slow, pytest.mark.server]

WAIT = "LOCK job waiter 600000 600000"
TRYAGAIN, UNKNOWN = b"-TRYAGAIN", b"-UNKNOWN"
WRITES = [
    ["INCR n"],
    [("EVAL", "return redis.call('incr', KEYS[1])", 1, "n")],
    ["MULTI", "INCR n", "EXEC"],
    ["PING", "GET n", "LOCK inner waiter 600000", "INCR n", "UNLOCK inner waiter"],
]


@pytest.fixture(autouse=True)
def _no_timing(monkeypatch):
    monkeypatch.setattr(limits, "GROUP_SECONDS", 30)
    monkeypatch.setattr(pipelines, "_LOOK_SECONDS", 0)


@pytest.fixture
def holder(gateway):
    client = gateway.raw()
    client("LOCK", "job", "holder", 600_000)
    return client


@pytest.fixture
def fail_next(monkeypatch):
    """Make the next transactions fail with these errors."""
    transact, errors = LoopStore.transact, []

    async def failing(store, caller, transaction):
        if errors:
            raise errors.pop(0)
        return await transact(store, caller, transaction)

    monkeypatch.setattr(LoopStore, "transact", failing)
    return lambda *more: errors.extend(more)


def await_waiter(python):
    eventually(lambda: len(python.lock("job").claims()) == 2)


def read(client, count):
    return [client.read() for _ in range(count)]


@pytest.mark.parametrize("writes", WRITES)
@pytest.mark.parametrize("is_pooled", [False, True])
def test_a_pipeline_waits_for_its_lock(gateway, python, holder, writes, is_pooled):
    """A pool may give the waiter the connection on which the holder took the lock."""
    client = holder if is_pooled else gateway.raw()
    send(client, WAIT, *writes, "UNLOCK job waiter")
    await_waiter(python)
    assert ask(gateway.raw(), "SET n 10", "UNLOCK job holder") == [OK, ONE]
    assert read(client, len(writes) + 2)[-1] == ONE
    assert python.kv.get("redis/0/n").value == b"11"


@pytest.mark.parametrize("is_inline", [False, True])
def test_a_write_that_arrives_during_the_wait_waits_too(gateway, python, holder, is_inline):
    client = gateway.raw()
    client.socket.sendall(f"{WAIT}\n".encode()) if is_inline else send(client, WAIT)
    await_waiter(python)
    client.socket.sendall(b"GET n\n") if is_inline else send(client, "INCR n")
    assert (holder("SET", "n", 10), holder("UNLOCK", "job", "holder")) == (OK, ONE)
    assert read(client, 2)[1] == (b"$2\r\n10\r\n" if is_inline else b":11\r\n")


@pytest.mark.parametrize("writes", WRITES)
def test_the_writes_behind_a_lock_that_times_out_are_refused(gateway, python, holder, writes):
    client = gateway.raw()
    first, *replies, last = ask(client, "LOCK job waiter 600000 1", *writes, "UNLOCK job waiter")
    assert (first, codes(replies).count(TRYAGAIN), last) == (NIL, 1, ZERO)
    assert client("INCR", "n") == ONE


@pytest.mark.parametrize("arguments", ["0 2000", "9000 -1", "9000 1.5", "9000 2000 extra"])
@pytest.mark.parametrize("writes", WRITES)
def test_the_writes_behind_an_invalid_lock_fail_without_asking_for_a_retry(gateway, arguments, writes):
    client = gateway.raw()
    first, *replies = ask(client, f"LOCK job me {arguments}", *writes, "UNLOCK job me")
    (error,) = [reply for reply in replies if reply.startswith(b"-")]
    assert codes([first, error]) == [b"-ERR", b"-EXECABORT" if "EXEC" in writes else b"-ERR"]
    assert error.endswith(first.removeprefix(b"-ERR"))
    assert client("INCR", "n") == ONE


def test_the_writes_behind_a_forbidden_lock_fail_without_asking_for_a_retry(start_gateway, holder, tmp_path):
    users = write_users(tmp_path / "users.toml", default={"password": "one", "keys": [""], "locks": ["job"]})
    client = start_gateway(users_file=users).raw()
    client("AUTH", "one")
    assert codes(ask(client, "LOCK other me 9000 2000", "INCR n")) == [b"-NOPERM", b"-ERR"]
    assert codes(ask(client, "LOCK job me 9000 1", "INCR n")) == codes([NIL, TRYAGAIN])
    assert client("INCR", "n") == ONE


def test_a_lock_inside_multi_aborts_the_transaction_and_says_why(gateway):
    client = gateway.redis()
    pipeline = client.pipeline().execute_command("LOCK", "job", "me", 9000, 2000).incr("n")
    with pytest.raises(redis.ResponseError, match=r"refuses LOCK after MULTI.*transaction=False"):
        pipeline.execute_command("UNLOCK", "job", "me").execute()
    replies = ask(gateway.raw(), "MULTI", "LOCK job me 9000 2000", "INCR n", "EXEC", "INCR n")
    assert codes(replies) == [b"+OK", b"-ERR", b"+QUEUED", b"-EXECABORT", b"-ERR"]
    assert client.get("n") is None


def test_no_write_of_a_pipeline_beyond_the_read_ahead_runs_without_its_lock(gateway, python, holder, monkeypatch):
    monkeypatch.setattr(unanswered, "_PAUSE_SECONDS", 30)
    replies = ask(gateway.raw(), "LOCK job waiter 600000 50", *[("SET", "n", bytes(50_000))] * 20)
    assert codes(replies) == codes([NIL]) + [TRYAGAIN] * 20


def test_a_script_that_closes_its_end_writes_nothing_without_the_lock(gateway, python, holder):
    client = gateway.raw()
    client.socket.sendall(f"{WAIT}\nINCR n\nUNLOCK job waiter\n".encode())
    client.socket.shutdown(socket.SHUT_WR)
    assert codes(iter(client.read, b"")) == [TRYAGAIN, TRYAGAIN, b":0"]
    assert python.kv.get("redis/0/n") is None


@pytest.mark.parametrize("request_", ["RENEW job holder 600000", "UNLOCK job holder", "INCR other"])
def test_a_holder_overtakes_a_waiting_pipeline_whose_writes_are_refused(python, holder, request_):
    send(holder, WAIT, "INCR n", "UNLOCK job waiter")
    await_waiter(python)
    send(holder, request_)
    assert codes(read(holder, 4)) == [TRYAGAIN, TRYAGAIN, b":0", b":1"]
    assert python.kv.get("redis/0/n") is None


def test_the_renewal_of_a_librarys_lock_ends_the_wait(gateway, python, holder):
    client = gateway.raw()
    client("SET", "mutex", "me", "NX", "PX", 600_000)
    send(client, WAIT)
    await_waiter(python)
    send(client, ("EVAL", "return redis.call('pexpire', KEYS[1], 600000)", 1, "mutex"))
    assert codes(read(client, 2)) == [TRYAGAIN, b":1"]


def test_a_large_write_that_redis_py_sends_separately_waits_for_its_lock(gateway, python, holder, monkeypatch):
    monkeypatch.setattr(unanswered, "_PAUSE_SECONDS", 600)
    client = gateway.raw()
    client("SET", "mutex", "me", "NX", "PX", 600_000)  # A pool has lent the connection to a lock library before.
    send(client, WAIT)
    await_waiter(python)
    send(client, ("SET", "n", bytes(7000)))
    assert (holder("SET", "n", 10), holder("UNLOCK", "job", "holder")) == (OK, ONE)
    token, written = read(client, 2)
    assert (token[:1], written, python.kv.get("redis/0/n").value) == (b":", OK, bytes(7000))


def test_a_later_ping_ends_the_wait(gateway, python, holder):
    client = gateway.raw()
    send(client, WAIT)
    await_waiter(python)
    send(client, "PING")
    assert codes(read(client, 2)) == [TRYAGAIN, b"+PONG"]


def test_a_renewal_does_not_wait_for_each_of_many_waiters(python, holder):
    first_slot = python.end_slot()
    waits = [f"LOCK job waiter{n} 600000 600000" for n in range(200)]
    assert codes(ask(holder, *waits, "RENEW job holder 600000")) == [TRYAGAIN] * 200 + [b":1"]
    assert python.end_slot() - first_slot < 50


@pytest.mark.parametrize(
    "rest",
    [
        [f"INCR n{n}" for n in range(300)],
        ["INCR n", "PING", "INCR n"],
        ["SELECT 0", "MULTI", "INCR n", "EXEC", "MULTI", "INCR n", "EXEC"],
        ["LOCK a me 600000", "LOCK b me 600000", "FLUSHDB", "INCR n"],
    ],
)
def test_nothing_behind_tryagain_takes_effect(gateway, python, fail_next, monkeypatch, rest):
    monkeypatch.setattr(unanswered, "_PAUSE_SECONDS", 0)
    client = gateway.raw()
    fail_next(NotDoneError("no leader"))
    replies = codes(ask(client, "INCR first", *rest))
    assert (replies[0], replies[-1], list(python.kv.items())) == (TRYAGAIN, TRYAGAIN, [])
    assert not any(reply.startswith(b"-") for reply in ask(client, "INCR first", *rest))


def test_a_renewal_behind_tryagain_runs(holder, fail_next):
    fail_next(NotDoneError("no leader"))
    assert codes(ask(holder, "INCR n", "RENEW job holder 600000")) == [TRYAGAIN, b":1"]


def test_a_pipeline_that_has_not_arrived_whole_gets_no_tryagain(gateway, fail_next):
    client = gateway.raw()
    fail_next(NotDoneError("no leader"))
    client.socket.sendall(b"INCR a\r\nINCR b")
    assert codes([client.read()]) == [UNKNOWN]


def test_a_write_that_arrives_after_its_lock_was_refused_does_not_run(gateway, holder, fail_next, monkeypatch):
    monkeypatch.setattr(unanswered, "_PAUSE_SECONDS", 0)
    client = gateway.raw()
    fail_next(NotDoneError("no leader"))
    client.socket.sendall(f"INCR a\r\n{WAIT}\r\nINCR n".encode())
    assert codes(read(client, 2)) == [UNKNOWN, UNKNOWN]
    client.socket.sendall(b"\r\nUNLOCK job waiter\r\n")
    assert codes(read(client, 2)) == [TRYAGAIN, b":0"]
    assert client("INCR", "n") == ONE


@pytest.mark.parametrize("requests", [("GET v", "INCR u"), ("INCR u", "GET v"), ("INCR u", "SELECT 0", "INCR w")])
def test_a_pipeline_with_an_unknown_write_neither_begins_nor_ends_with_tryagain(gateway, fail_next, requests):
    fail_next(OutcomeUnknownError("no answer", ""), NotDoneError("no leader"))
    replies = codes(ask(gateway.raw(), *requests))
    assert (replies[0], replies[-1]) == (UNKNOWN, UNKNOWN)


@pytest.mark.parametrize("seconds", [0, 2])
def test_a_gateway_that_stops_answers_a_whole_pipeline(start_gateway, python, monkeypatch, seconds):
    monkeypatch.setattr(limits, "DRAIN_SECONDS", seconds)
    gateway = start_gateway()
    client = gateway.raw()
    send(client, *["INCR n", "SELECT 0"] * 200)
    replies = [client.read()]
    gateway.stop()
    replies += iter(client.read, b"")
    assert len(replies) == 400
    assert sum(reply.startswith(b":") for reply in replies) == int(python.kv.get("redis/0/n").value)
