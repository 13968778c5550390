"""A pipeline has one deadline, which is shorter than the default timeout of the client's library."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from redpaxos.errors import OutcomeUnknownError
from redpaxos.gateway import limits
from redpaxos.gateway.data import caller as caller_module
from redpaxos.gateway.data import commits, locks
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.serving import deadlines, dispatcher, unanswered
from tests.gateway.pipelines import OK, ONE, ask, codes, send
from tests.helpers.cluster import eventually

pytestmark = pytest.mark.server

TRYAGAIN, UNKNOWN = b"-TRYAGAIN", b"-UNKNOWN"
SCALE = 100
"""The tests stretch every timeout by this factor and skip the waits, so that the machine's speed does not matter."""
FOREVER = float("inf")


class SlowCluster:
    """Delays the store's writes by advancing the gateway's clock."""

    def __init__(self):
        self.skipped = 0.0
        self.delays = []  # For the next writes, in unscaled seconds.
        self.later_delay = 0.0

    @property
    def seconds(self):
        """The total delay so far."""
        return self.skipped / SCALE

    def monotonic(self):
        return time.monotonic() + self.skipped

    def delay(self, caller):
        """Let the next delay pass, or as much of it as the caller's deadline allows."""
        left = caller.seconds_left(least=caller.write_seconds)
        delay = SCALE * (self.delays.pop(0) if self.delays else self.later_delay)
        self.skipped += min(delay, left)
        if delay > left:
            raise OutcomeUnknownError("no answer", "")


@pytest.fixture
def slow(monkeypatch):
    cluster, transact = SlowCluster(), LoopStore.transact

    async def delayed(store, caller, transaction):
        await asyncio.sleep(0)
        cluster.delay(caller)
        return await transact(store, caller, transaction)

    monkeypatch.setattr(LoopStore, "transact", delayed)
    for module in (caller_module, commits, deadlines, dispatcher, locks):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=cluster.monotonic))
    monkeypatch.setattr(limits, "ANSWER_SECONDS", SCALE * limits.ANSWER_SECONDS)
    monkeypatch.setattr(limits, "GROUP_SECONDS", 30)
    monkeypatch.setattr(unanswered, "_PAUSE_SECONDS", 30)
    monkeypatch.setattr(deadlines, "_OVERDUE_SECONDS", SCALE * deadlines._OVERDUE_SECONDS)  # noqa: SLF001
    monkeypatch.setattr("redpaxos.gateway.serving.libraries._DEADLINE_SHARE", SCALE * 0.8)
    return cluster


@pytest.fixture
def gateway(slow, start_gateway, python):
    """A gateway for this test alone, because the test advances its clock."""
    return start_gateway(deadline_seconds=None)


def connect(gateway, name="", version=""):
    client = gateway.raw()
    if name:
        assert client("CLIENT", "SETINFO", "LIB-NAME", name) == client("client", "setinfo", "lib-ver", version) == OK
    return client


def steps(count):
    """Return a pipeline that takes this many transactions."""
    return [request for number in range(count) for request in (f"INCR n{number}", "SELECT 0")]


def test_each_library_that_resends_gets_its_replies_before_its_default_timeout(gateway, slow):
    expected = {
        ("", ""): 3.8,
        ("redis-py", "8.2.0"): 3.8,
        ("go-redis(,go1.24.0)", "9.14.0"): 2.4,
        ("go-redis(,go1.24.0)", "unknown"): 2.4,
        ("go-redis(,go1.24.0)", "9.22.0"): 3.8,
        ("jedis(spring-data-redis_v3.4.0)", "5.2.0"): 3.8,
        ("redis-rb", "6.0.0"): 0.8,
        ("redis-client(sidekiq_v8.0.0)", "0.31.0"): 0.8,
    }
    slow.later_delay = FOREVER
    for library, seconds in expected.items():
        client, before = connect(gateway, *library), slow.seconds
        assert client("RESET") == b"+RESET\r\n"
        assert codes(ask(client, *(f"INCR n{n}" for n in range(200)))) == [UNKNOWN] * 200
        assert seconds - 0.3 < slow.seconds - before <= seconds, library


@pytest.mark.parametrize("library", [("go-redis(,go1.24.0)", "9.14.0"), ("redis-rb", "6.0.0")])
def test_reads_outlast_a_stall_unless_their_pipeline_writes(gateway, slow, library):
    """A read of several keys is a transaction, which `slow` delays."""
    client = connect(gateway, *library)
    for reads in (["EXISTS a b"] * 200, ["EXISTS a b"], ["MULTI", "EXISTS a b", "EXEC"]):
        slow.delays = [3.0]
        assert ask(client, *reads)[-1].endswith(b":0\r\n")
        assert slow.delays == []
        assert client("SET", "n", 1) == OK
    for delays, pipeline in (
        ([0.0, 3.0], ["INCR n", "SELECT 0", "EXISTS a b"]),
        ([3.0], ["EXISTS a b", "SELECT 0", "UNLOCK job me"]),
        ([3.0], [*["EXISTS a b"] * 200, "INCR n"]),
    ):
        slow.delays, before = delays, slow.seconds
        assert codes(ask(connect(gateway, *library), *pipeline))[-1] in (TRYAGAIN, UNKNOWN)
        assert slow.seconds - before <= 2.4


@pytest.mark.parametrize("seconds", [1.6, 10])
def test_an_option_sets_the_deadline_for_every_library(start_gateway, python, slow, seconds):
    gateway = start_gateway(deadline_seconds=SCALE * seconds)
    slow.later_delay = FOREVER
    for library in ((), ("jedis", "5.2.0"), ("go-redis(,go1.24.0)", "9.14.0"), ("redis-rb", "6.0.0")):
        for request, code in (("INCR n", UNKNOWN), ("EXISTS a b", TRYAGAIN)):
            before = slow.seconds
            assert codes(ask(connect(gateway, *library), request)) == [code]
            assert seconds - 0.3 < slow.seconds - before <= seconds, library


@pytest.mark.parametrize(
    "rest",
    [
        ["UNLOCK job me", "INCR b", "UNLOCK job me"],
        ["RENEW job me 600000", "SELECT 0", "RENEW job me 600000", "RENEW job me 600000"],
        ["SELECT 0", "MULTI", "INCR b", "EXEC"],
        ["LOCK free me 600000 600000", "INCR b", "UNLOCK free me"],
        ["WATCH b", "SCAN 0", "GET b"],
    ],
)
@pytest.mark.slow
def test_the_commands_behind_a_timeout_fail_although_the_cluster_has_recovered(gateway, python, slow, rest):
    client = connect(gateway)
    client("LOCK", "job", "me", 600_000)
    slow.delays = [FOREVER]
    before = list(python.kv.items())
    replies = codes(ask(client, "INCR a", *rest))
    assert (replies[0], replies[-1], list(python.kv.items())) == (UNKNOWN, UNKNOWN, before)
    assert set(replies) <= {UNKNOWN, b"+OK", b"+QUEUED"}
    assert client("INCR", "b") == ONE


def test_a_pipeline_beyond_the_read_ahead_has_one_deadline(gateway, python, slow, monkeypatch):
    client = connect(gateway)
    assert client("SELECT", 0) == OK
    (connection,) = gateway.port._connections  # noqa: SLF001
    transact = LoopStore.transact

    async def once_paused(store, caller, transaction):
        while not slow.seconds and not connection._backlog.is_paused:  # noqa: SLF001
            await asyncio.sleep(0.001)
        return await transact(store, caller, transaction)

    monkeypatch.setattr(LoopStore, "transact", once_paused)
    slow.later_delay = FOREVER
    with ThreadPoolExecutor(1) as sender:
        sender.submit(send, client, *(("SET", f"n{n}", bytes(1001)) for n in range(2000)))
        replies = codes(client.read() for _ in range(2000))
    assert (replies[0], set(replies) - {TRYAGAIN, UNKNOWN}) == (UNKNOWN, set())
    assert 1.5 < slow.seconds <= 3.8


def test_a_large_backlog_leaves_time_for_its_errors(gateway, slow, monkeypatch):
    monkeypatch.setattr(limits, "READ_AHEAD_BYTES", 1000)
    slow.later_delay = FOREVER
    assert codes(ask(connect(gateway), *(f"INCR n{n}" for n in range(200)))) == [UNKNOWN] * 200
    assert 1.5 < slow.seconds <= 1.9


@pytest.mark.parametrize("delays", [[0.2] * 5, [1.5], [1.0, 1.0]])
def test_earlier_steps_and_stalls_count_against_the_deadline(gateway, slow, delays):
    client = connect(gateway, "go-redis(,go1.24.0)", "9.14.0")
    slow.delays, slow.later_delay = list(delays), FOREVER
    replies = codes(ask(client, *steps(8)))[::2]
    assert replies == [b":1"] * len(delays) + [UNKNOWN] * (8 - len(delays))
    assert slow.seconds <= 2.4


@pytest.mark.parametrize("library", [(), ("go-redis(,go1.24.0)", "9.14.0"), ("redis-rb", "6.0.0")])
@pytest.mark.slow
def test_a_pipeline_that_makes_steady_progress_may_outlast_the_deadline(gateway, slow, library):
    client = connect(gateway, *library)
    slow.later_delay = 0.3
    assert ask(client, *steps(30)) == [ONE, OK] * 30


def test_a_long_pipeline_ends_with_its_first_timeout(gateway, slow):
    slow.delays = [0.3] * 20 + [FOREVER]
    assert codes(ask(connect(gateway), *steps(30)))[::2] == [b":1"] * 20 + [UNKNOWN] * 10


def test_a_renewal_that_arrives_during_a_stall_has_its_own_deadline(gateway, slow, monkeypatch):
    client = connect(gateway)
    client("LOCK", "job", "me", 600_000)
    (connection,) = gateway.port._connections  # noqa: SLF001
    transact = LoopStore.transact

    async def stall_until_renewal(store, caller, transaction):
        if slow.seconds:
            return await transact(store, caller, transaction)
        received = connection._backlog.received  # noqa: SLF001
        slow.skipped = SCALE * 2
        send(client, "RENEW job me 600000")
        while connection._backlog.received == received:  # noqa: SLF001
            await asyncio.sleep(0.001)
        slow.delays = [FOREVER]
        return await transact(store, caller, transaction)

    monkeypatch.setattr(LoopStore, "transact", stall_until_renewal)
    send(client, "INCR a", "UNLOCK other me")
    assert codes(client.read() for _ in range(3)) == [UNKNOWN, UNKNOWN, b":1"]


def test_the_wait_for_a_lock_does_not_count(gateway, python, slow):
    holder, waiter = connect(gateway), connect(gateway)
    holder("LOCK", "job", "holder", 600_000)
    send(waiter, "LOCK job waiter 600000 6000000", "INCR n", "UNLOCK job waiter")
    eventually(lambda: len(python.lock("job").claims()) == 2)
    slow.skipped += SCALE * 10
    assert holder("UNLOCK", "job", "holder") == ONE
    assert [waiter.read() for _ in range(3)][1:] == [ONE, ONE]
