"""Commands that share a connection share their commits, and keep their order and their own outcomes."""

import asyncio
import socket
import time
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.gateway import limits
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.commits import Commits
from redpaxos.gateway.data.drafts import AtomicUnit
from redpaxos.gateway.data.key_locks import KeyLock
from redpaxos.gateway.data.ordering import OrderedStore
from redpaxos.gateway.data.store import LoopStore
from tests.gateway.pipelines import NIL, OK, ONE, ZERO, ask, codes, send
from tests.helpers.cluster import eventually

pytestmark = pytest.mark.server


@pytest.fixture(autouse=True)
def _whole_groups(monkeypatch):
    monkeypatch.setattr(limits, "GROUP_SECONDS", 30)


@pytest.fixture
def before_transaction(monkeypatch):
    """Call a function with each transaction that a gateway is about to send."""
    transact = LoopStore.transact

    def install(hook):
        async def hooked(store, caller, transaction):
            hook(transaction)
            return await transact(store, caller, transaction)

        monkeypatch.setattr(LoopStore, "transact", hooked)

    return install


def test_a_pipeline_takes_few_commits_in_its_order_also_after_a_wrong_guess(gateway, python):
    python.kv.put("redis/0/n3", b"7")
    assert ask(gateway.raw(), *(f"INCR n{n}" for n in range(200))) == [ONE] * 3 + [b":8\r\n"] + [ONE] * 196
    by_key = {item.key: item.revision for item in python.kv.ls("redis/0/").items}
    revisions = [by_key[f"redis/0/n{n}"] for n in range(200)]
    assert revisions == sorted(revisions)
    assert len(set(revisions)) < 10


def test_a_command_sees_the_value_ttl_and_token_of_those_before_it(gateway, other_gateway, python):
    replies = ask(gateway.raw(), "GET a", "GET a", "SET a 1 EX 600", "INCR a", "MULTI", "INCR a", "EXEC", "FENCE a 3")
    token = b":%d\r\n" % python.kv.get("redis/0/a").revision
    assert replies == [NIL, NIL, OK, b":2\r\n", OK, b"+QUEUED\r\n", b"*1\r\n:3\r\n", token]
    assert 500 < other_gateway.redis().ttl("a") <= 600


@pytest.mark.parametrize(
    "bad",
    [
        "NONSENSE",
        "HSET a b c",
        "SETRANGE a 1500000 x",
        ("EVAL", "redis.call('incr', KEYS[1]) redis.call('get', 'undeclared')", 1, "a"),
        pytest.param(("EVAL", "while true do end", 0), marks=pytest.mark.slow),
    ],
)
def test_an_error_affects_no_other_command(gateway, bad):
    client = gateway.raw()
    first, error, *rest = ask(client, "INCR a", bad, "INCR a", "MULTI")
    assert (first, error[:1], rest, client("EXEC")) == (ONE, b"-", [b":2\r\n", OK], b"*0\r\n")


def test_a_write_that_the_store_rejects_affects_no_other(gateway, before_transaction):
    def reject(transaction):
        if "redis/0/bad" in repr(transaction.then):
            raise RejectedError("no room")

    before_transaction(reject)
    assert codes(ask(gateway.raw(), "INCR a", "INCR bad", "INCR a")) == [b":1", b"-ERR", b":2"]


@pytest.mark.parametrize("requests", [("INCR u", "GET v", "INCR w"), ("LOCK u me 9", "RENEW v no 9", "UNLOCK v me")])
def test_an_unknown_group_is_not_repeated_and_each_of_its_writes_is_unknown(gateway, before_transaction, requests):
    client, sent = gateway.raw(), []

    def lose(transaction):
        if transaction.conditions:
            sent.append(transaction)
            raise OutcomeUnknownError("no answer", "")

    client("LOCK", "v", "me", 600_000)
    before_transaction(lose)
    assert codes(ask(client, *requests, "PING")) == [b"-UNKNOWN", b"-TRYAGAIN", b"-UNKNOWN", b"+PONG"]
    assert len(sent) == 1


def test_after_an_unknown_write_the_next_waits_until_it_can_rule_that_one_out(python, monkeypatch):
    async def run():
        events, may_end = [], asyncio.Event()

        async def execute(_store, _caller, command):
            if command == "lost":
                raise OutcomeUnknownError("no answer", "")
            if command == "earlier":
                await may_end.wait()
            events.append(command)

        async def end():
            may_end.set()

        monkeypatch.setattr(LoopStore, "execute", execute)
        store = OrderedStore(python)
        writes = [store.execute(Caller.of_gateway(), each) for each in ("earlier", "lost", "later")]
        await asyncio.gather(*writes, end(), return_exceptions=True)
        assert events == ["earlier", "later"]

    asyncio.run(run())


def test_a_busy_key_does_not_fail_its_group(gateway, python, before_transaction):
    before_transaction(lambda _: python.kv.put("redis/0/hot", b"1"))
    assert ask(gateway.raw(), "INCR a", "EXISTS hot", "INCR b") == [ONE] * 3


@pytest.mark.slow
def test_lock_commands_share_their_commits(gateway, python):
    client = gateway.raw()
    tokens = ask(client, *(f"LOCK job{n} me 600000" for n in range(100)))
    assert len({int(token[1:]) for token in tokens}) < 10
    requests = ["LOCK job0 you 9", "UNLOCK job0 you", "LOCK job0 you 9 600000", "RENEW job0 me 600000"]
    requests += ["LOCK job1 me 9", "RENEW job2 me x", "UNLOCK job3 me", "UNLOCK job3 me"]
    assert codes(ask(client, *requests)) == codes([NIL, ZERO, b"-TRYAGAIN", ONE, tokens[1], b"-ERR", ONE, ZERO])
    assert ask(client, *(f"UNLOCK job{n} me" for n in range(100))) == [ONE] * 3 + [ZERO] + [ONE] * 96
    assert list(python.kv.items()) == []


@pytest.mark.slow
def test_a_grouped_lock_that_loses_a_race_is_not_granted(gateway, other_gateway, python, before_transaction):
    contender = other_gateway.raw()
    before_transaction(lambda transaction: "late" in repr(transaction) and contender("LOCK", "a", "rival", 600_000))
    lost, granted = ask(gateway.raw(), "LOCK a late 600000", "LOCK b late 600000")
    assert (lost, granted[:1]) == (NIL, b":")
    assert [claim.holder for claim in python.lock("a").claims()] == ["rival"]


def test_a_command_behind_a_waiting_lock_ends_the_wait(gateway, python):
    client = gateway.raw()
    client("LOCK", "job", "holder", 600_000)
    client.send("LOCK", "job", "waiter", 600_000, 600_000)
    eventually(lambda: len(python.lock("job").claims()) == 2)
    assert client("RENEW", "job", "holder", 600_000).startswith(b"-TRYAGAIN LOCK stopped waiting")
    assert client.read() == ONE
    assert len(python.lock("job").claims()) == 1


def test_a_client_that_half_closes_gets_its_replies(gateway, monkeypatch):
    monkeypatch.setattr(limits, "CLOSED_SECONDS", 30)
    client = gateway.raw()
    client.socket.sendall(b"INCR a\r\nSELECT 1\r\nINCR a\r\nINCR unfinished")
    client.socket.shutdown(socket.SHUT_WR)
    assert list(iter(client.read, b"")) == [ONE, OK, ONE]


@pytest.mark.slow
def test_after_a_slow_command_a_closed_connection_only_releases(gateway, python, monkeypatch):
    monkeypatch.setattr(limits, "CLOSED_SECONDS", 0)
    client = gateway.raw()
    ask(client, "SET a me", "ZADD z 1 me 2 you", "LOCK job me 600000")
    release = ("EVAL", "return redis.call('del', KEYS[1])", 1, "a")
    send(client, ("EVAL", "while true do end", 0), "SELECT 0", "INCR n", release, "ZREM z me", "UNLOCK job me")
    client.close()
    eventually(lambda: not python.lock("job").claims())
    assert (gateway.redis().keys(), gateway.redis().zrange("z", 0, -1)) == ([b"z"], [b"you"])


def test_the_losers_of_a_race_leave_the_queue_immediately():
    async def run():
        queues, deadline = {}, time.monotonic() + 30
        winner, *losers, release = (KeyLock(queues) for _ in range(100))
        assert [each.take(["k"]) for each in (winner, *losers, release)] == [True] + [False] * 99
        waits = asyncio.gather(
            *(each.wait(deadline, lambda: True) for each in losers), release.wait(deadline, lambda: False)
        )
        await asyncio.sleep(0)
        winner.leave()
        assert list(queues["k"]) == [release]
        await waits
        release.leave()
        assert queues == {}

    asyncio.run(run())


def test_a_shared_read_that_times_out_fails_no_command_with_time_left(monkeypatch):
    monkeypatch.setattr(limits, "ANSWER_SECONDS", 600)

    async def run():
        old, new = (replace(Caller.of_gateway(), began_at=time.monotonic() - age) for age in (2, 1))

        async def read(caller, _keys):
            if caller.deadline == old.deadline:
                raise NotDoneError("timed out")
            return [SimpleNamespace(items=(), more=False)]

        commits = Commits(SimpleNamespace(read=read), SimpleNamespace(flush=lambda: None), GatewayCounts())
        runs = [commits.run(caller, [AtomicUnit.of_fence(caller, b"k", b"me")]) for caller in (old, new)]
        return await asyncio.gather(*runs, return_exceptions=True)

    failed, answered = asyncio.run(run())
    assert (type(failed), answered) == (NotDoneError, [[NIL]])


@pytest.mark.parametrize("cycle", ["LOCK k {0} 600000,UNLOCK k {0}", "SET k {0} NX,FENCE k {0},DEL k"])
def test_successive_holders_in_one_pipeline_get_rising_tokens(gateway, cycle):
    client, length = gateway.raw(), len(cycle.split(","))
    replies = ask(client, *(request for owner in "abcd" for request in cycle.format(owner).split(",")))
    tokens = [int(reply[1:]) for reply in replies[length - 2 :: length]]
    assert tokens == sorted(set(tokens))
    assert replies[length - 1 :: length] == [ONE] * 4


def test_a_denied_script_is_not_blamed_on_the_scripts_after_it(gateway):
    good, bad = "return redis.call('incr', KEYS[1])", "redis.call('incr', KEYS[1]) redis.pcall('get', ARGV[1])"
    client = gateway.raw()
    replies = ask(client, ("EVAL", bad, 1, "a", "x"), ("EVAL", good, 1, "b"), ("EVAL", bad, 1, "c", "y"))
    assert [reply.split()[-1] for reply in replies] == [b"'x'", b":1", b"'y'"]
    assert client("EVAL", good, 1, "a") == ONE
