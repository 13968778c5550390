"""Locks: one holder at a time, even while leaders are killed, and no writes by a holder that lost its lock."""

import math
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from typing import Any

import pytest

from redpaxos.client import Client, thread_of
from redpaxos.errors import LockLostError, NotDoneError, RejectedError
from redpaxos.kv import Put
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.group import Group
from tests.helpers.load import working
from tests.helpers.servers import freeze

Clients = tuple[Client, Client]

HOLDS = """
import sys, threading
import redpaxos
from redpaxos.kv import Put

with redpaxos.connect(sys.argv[1], cluster="test") as client:
    lock = client.lock("job", ttl=1.0, on_lost=(told := threading.Event()).set)
    lock.acquire()
    print(lock.token, flush=True)
    sys.stdin.readline()
    assert lock.lost.is_set() and told.wait(20)
    print(client.kv.txn([lock.guard], [Put("written", b"by the former holder")]).succeeded, lock.holds(), flush=True)
    try:
        lock.release()
    except redpaxos.LockLostError:
        print("lost", flush=True)
"""


@pytest.fixture
def clients(group: Group) -> Iterator[Clients]:
    """Return two clients of three nodes in this process."""
    with group.connect() as other:
        yield group.client, other


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_lock_has_one_holder_at_a_time_while_leaders_are_killed(cluster: Cluster) -> None:
    """A caller whose node is killed while it waits asks another one after two seconds."""
    tokens: list[int] = []
    inside = threading.Lock()

    def work(client):
        while True:
            with client.lock("job") as lock:
                assert inside.acquire(blocking=False)
                tokens.append(lock.token)
                inside.release()
            yield True

    with cluster.client() as one, cluster.client() as other:
        cluster.start_and_settle(one)
        with working(*[lambda client=client: work(client) for client in (one, one, other, other)]) as await_more:
            for _ in range(2):
                await_more(5)
                cluster.kill_leader(one)
            await_more(5)
    assert tokens == sorted(set(tokens))


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_frozen_process_that_lost_its_lock_writes_nothing_under_its_guard(cluster: Cluster) -> None:
    """The lock lasts for a second."""
    with cluster.client() as client:
        cluster.start_and_settle(client)
        command = [sys.executable, "-c", HOLDS, cluster.server.unix_url]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            assert int(process.stdout.readline()) > 0
            freeze(process.pid)
            lock = client.lock("job")
            assert lock.acquire(20.0)
            assert client.kv.txn([lock.guard], [Put("written", b"by the holder")]).succeeded
            os.kill(process.pid, signal.SIGCONT)
            notice, _ = process.communicate(b"\n", timeout=20.0)
        assert notice.decode().split() == ["False", "False", "lost"]
        assert lock.holds()
        item = client.kv.get("written")
        assert item is not None
        assert item.value == b"by the holder"


def test_a_caller_that_gives_up_leaves_the_queue(clients: Clients) -> None:
    one, other = (client.lock("job", holder=name) for client, name in zip(clients, "ab", strict=True))
    assert one.acquire()
    assert not other.acquire(0.1)
    assert not other.acquire(0.0)
    eventually(lambda: [claim.holder for claim in one.claims()] == ["a"])
    one.release()
    assert other.acquire(0.0)
    assert not other.claims()[1:]


def test_the_token_of_a_caller_that_waits_gives_no_guard(clients):
    holding, waiting = clients
    with ThreadPoolExecutor(1) as pool, holding.lock("job") as lock:
        pool.submit(waiting.lock("job").acquire, 10)
        eventually(lambda: len(lock.claims()) == 2)
        assert holding.guard("job", lock.token) == lock.guard
        with pytest.raises(LockLostError):
            waiting.guard("job", lock.claims()[1].token)


def test_a_lock_whose_name_continues_after_a_slash_is_separate(clients: Clients) -> None:
    with clients[0].lock("job"), clients[1].lock("job/nightly") as inner:
        assert len(inner.claims()) == 1
        assert len(clients[0].lock("job").claims()) == 1


def test_a_closed_client_holds_nothing(group: Group) -> None:
    with group.connect() as other:
        lock = other.lock("job", ttl=60.0)
        assert lock.acquire()
        assert lock.holds()
    assert not lock.holds()
    assert group.client.lock("job").acquire(20.0)


def test_two_threads_that_share_one_lock_object_leave_it_free(clients: Clients) -> None:
    shared = clients[0].lock("job")

    def work():
        assert shared.acquire(10.0)
        shared.release()
        yield True

    with clients[1].lock("job") as lock, working(work, work):
        eventually(lambda: len(lock.claims()) == 3)
        lock.release()
        lock.acquire()
    assert clients[1].lock("job").acquire(5.0)


class TimeLimitError(Exception):
    """Raised by a signal handler, at any place in the main thread."""


@pytest.mark.parametrize("post_count", [1, 2, 3], ids=["acquire", "holds", "release"])
def test_a_signal_at_any_moment_leaves_the_lock_free(
    clients: Clients, monkeypatch: pytest.MonkeyPatch, post_count: int
) -> None:
    one, other = clients
    post, posts = thread_of(one).post, count(1)

    def interrupted(*arguments: Any, **options: Any) -> None:
        post(*arguments, **options)
        if threading.current_thread() is threading.main_thread() and next(posts) == post_count:
            raise TimeLimitError

    monkeypatch.setattr(thread_of(one), "post", interrupted)
    with pytest.raises(TimeLimitError), one.lock("job") as lock:
        lock.holds()
    eventually(lambda: not other.lock("job").claims())


@pytest.mark.slow
def test_a_timeout_holds_after_very_many_operations_were_given_up(
    clients: Clients, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, _ = clients
    # No renewal gets through below, so the lock has to outlast the test also on a busy machine.
    held, wanted = one.lock("held", ttl=3600), one.lock("wanted", ttl=3600)
    held.acquire()
    with monkeypatch.context() as patch:
        patch.setattr("redpaxos.rpc.handles._WAITING_COUNT", 5)
        # The cluster cannot be reached.
        patch.setattr(thread_of(one).engine.connection, "send", lambda target, group_name, message: True)
        for _ in range(5000):
            with pytest.raises(NotDoneError):
                held.holds(timeout=0)
        with pytest.raises(NotDoneError):
            wanted.acquire(1, timeout=0.5)
    eventually(lambda: held.holds(timeout=5))


def test_a_lock_that_is_acquired_twice_is_still_held(clients: Clients) -> None:
    one, other = clients
    with one.lock("job") as lock:
        with pytest.raises(RejectedError, match="already held"), lock:
            pass
        assert lock.holds()
        assert not other.lock("job").acquire(0)


def test_a_timeout_may_be_infinite(clients: Clients) -> None:
    lock = clients[0].lock("job")
    assert lock.acquire(timeout=math.inf)
    assert lock.holds(timeout=math.inf)
    lock.release(timeout=math.inf)


def test_a_lock_is_used_by_its_holder_only(clients: Clients) -> None:
    lock = clients[0].lock("job")
    for use in (lock.release, lambda: lock.guard):
        with pytest.raises(RejectedError, match="is not held"):
            use()
    assert not lock.holds()
    with pytest.raises(RejectedError, match="wait must be a number of seconds, at least 0, found -1"):
        lock.acquire(-1)


def test_an_invalid_argument_of_a_lock_is_named(clients: Clients) -> None:
    lock: Any = clients[0].lock
    refused: list[tuple[Callable[[], object], str]] = [
        (lambda: lock(7), "the name of a lock must be text, found 7"),
        (lambda: lock(""), "the name of a lock must be text, found ''"),
        (lambda: lock("n" * 1001), "the name of a lock has at most 1000 characters, found 1001"),
        (lambda: lock("job", holder=7), "holder must be text, found 7"),
        (lambda: lock("job", ttl=None), "ttl must be a number of seconds, at least 0, found None"),
        (lambda: lock("job", ttl=math.nan), "ttl must be a number of seconds, at least 0, found nan"),
        (lambda: lock("job", ttl=0), "ttl must be a number of seconds above 0, at most a day, found 0"),
        (lambda: lock("job", ttl=1e6), "ttl must be a number of seconds above 0, at most a day, found 1000000.0"),
        (lambda: lock("job").acquire("1"), "wait must be a number of seconds, at least 0, found '1'"),
    ]
    for make, reason in refused:
        with pytest.raises(RejectedError, match=f"^{reason}$"):
            make()
    with lock("n" * 1000) as longest:
        assert longest.holds()


def test_a_lost_lock_may_be_acquired_again(clients: Clients) -> None:
    lock = clients[0].lock("job")
    assert lock.acquire()
    lost = lock.token
    clients[1].kv.delete_prefix("lock/job/")
    assert not lock.holds()
    assert lock.acquire()
    assert lock.token > lost


def test_an_exception_in_the_block_is_not_hidden_by_the_loss_of_the_lock(clients: Clients) -> None:
    def lose(*, then: int) -> float:
        with clients[0].lock("job"):
            clients[1].kv.delete_prefix("lock/job/")
            return 1 / then

    with pytest.raises(ZeroDivisionError):
        lose(then=0)
    with pytest.raises(LockLostError):
        lose(then=1)
