"""What `once` does, for functions and coroutine functions alike. The cluster is in memory."""

import asyncio
import gc
import inspect
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from functools import wraps

import pytest

import redpaxos.asyncio
from redpaxos.errors import LockLostError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import KeyValueStore
from redpaxos.once import ResultNotStoredError, WorkerDiedError, current_token, once
from tests.helpers.cluster import DEADLINE_SECONDS, Cluster, eventually


class Death(BaseException):
    """Aborts a job at any line, as a cancellation does."""


@dataclass
class Receipt:
    day: date
    amount: Decimal
    items: tuple[bytes, ...]


@pytest.fixture(params=["function", "coroutine"])
def job(request, client):
    """Return a decorator like `once`. Each call of a coroutine function gets an event loop of its own."""

    def decorator(cluster=None, key="job", **options):
        def decorate(function):
            if request.param == "function":
                return once(cluster or client, key=key, **options)(function)

            @once(cluster or redpaxos.asyncio.Client(client), key=key, **options)
            @wraps(function)
            async def awaited(*args, **kwargs):
                return await asyncio.to_thread(function, *args, **kwargs)

            return lambda *args, **kwargs: asyncio.run(awaited(*args, **kwargs))

        return decorate

    return decorator


def die():
    raise Death


def lose_lock(cluster):
    assert cluster.kv.delete_prefix("lock/once/job/").count


def test_a_job_runs_once_for_each_key(job):
    runs = []

    @job(key="invoice/{number}/{currency}")
    def pay(number, currency="EUR"):
        runs.append((number, currency))
        return len(runs)

    assert [pay(7), pay(number=7), pay(7, "EUR"), pay(8), pay(7, currency="USD"), pay(8)] == [1, 1, 1, 2, 3, 2]


def test_a_key_may_be_computed_and_have_any_text(job):
    runs = []
    fetch = job(key=lambda url: url.lower())(runs.append)
    for url in ("https://shop/#Top", "https://shop/#top", "https://shop/%23top", "{0} ü\n"):
        assert fetch(url) is None
    assert runs == ["https://shop/#Top", "https://shop/%23top", "{0} ü\n"]


@pytest.mark.parametrize("if_died", ["repeat", "raise"])
def test_callers_wait_for_the_one_that_works_and_get_its_result(job, client, if_died):
    runs = []

    @job(if_died=if_died)
    def work(caller):
        runs.append(caller)
        eventually(lambda: len(client.lock("once/job").claims()) == 5)
        return caller

    with ThreadPoolExecutor(5) as pool:
        assert list(pool.map(work, range(5))) == runs * 5
    assert client.lock("once/job").claims() == []


def test_a_caller_waits_no_longer_than_its_limit(job):
    impatient = job(wait=0)(lambda: "second")

    @job()
    def work():
        with pytest.raises(NotDoneError, match="another caller is still running 'once/job'"):
            impatient()
        return "first"

    assert work() == impatient() == "first"


@pytest.mark.parametrize("if_died", ["repeat", "raise"])
def test_after_an_exception_the_next_caller_tries_again(job, if_died):
    divide = job(if_died=if_died, wait=0)(lambda number: 6 // number)
    with pytest.raises(ZeroDivisionError):
        divide(0)
    assert [divide(2), divide(0)] == [3, 3]


def test_the_job_of_a_dead_worker_is_repeated_with_a_higher_token(job, caplog):
    tokens = []

    @job()
    def work():
        tokens.append(current_token())
        return die() if len(tokens) == 1 else "done"

    with pytest.raises(Death):
        work()
    assert work() == work() == "done"
    assert len(tokens) == 2
    assert 0 < tokens[0] < tokens[1]
    assert "left no result: the job runs again" in caplog.text
    with pytest.raises(RejectedError, match="only a function that `once` runs has a token"):
        current_token()


def test_the_job_of_a_dead_worker_may_wait_until_its_record_is_deleted(job, client):
    work = job(if_died="raise", keep=0.001)(lambda act: act())
    with pytest.raises(Death):
        work(die)
    for _ in range(2):
        with pytest.raises(WorkerDiedError, match="a worker started 'once/job' and left no result"):
            work(pytest.fail)
    client.kv.delete("once/job")
    assert work(lambda: "done") == "done"


@pytest.mark.parametrize("ending", [lambda: "late", lambda: 1 / 0])
def test_a_worker_that_was_replaced_changes_nothing(job, client, ending):
    successor = job()(lambda: "in time")

    @job()
    def paused():
        lose_lock(client)
        successor()
        return ending()

    with pytest.raises((LockLostError, ZeroDivisionError)):
        paused()
    assert paused() == "in time"


def test_a_worker_that_lost_its_lock_but_was_not_replaced_stores_its_result(job, client):
    other = job(if_died="raise")(pytest.fail)

    @job(if_died="raise")
    def paused():
        lose_lock(client)
        with pytest.raises(WorkerDiedError):
            other()
        return "late"

    assert paused() == other() == "late"


@pytest.mark.parametrize("is_done", [False, True])
def test_unanswered_writes_are_not_mistaken_for_a_dead_worker(job, monkeypatch, is_done):
    txn, calls, runs = KeyValueStore.txn, [], []

    def lose_some_answers(*arguments, **options):
        calls.append(None)
        if len(calls) % 3 != 1:
            return txn(*arguments, **options)
        if is_done:
            txn(*arguments, **options)
        raise OutcomeUnknownError("no answer", "")

    monkeypatch.setattr(KeyValueStore, "txn", lose_some_answers)
    work = job(if_died="raise")(lambda: runs.append(1) or "done")
    assert work() == work() == "done"
    assert runs == [1]


def test_a_worker_whose_client_is_closed_does_not_wait_forever(job, client):
    with pytest.raises(OutcomeUnknownError, match="the client was closed"):
        job()(client.close)()


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.prove
def test_a_worker_does_not_wait_forever_when_only_another_cluster_answers(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ["n1"], "once-emptied") as cluster, cluster.client() as client:
        cluster.start_and_settle(client)

        @once(client, key="job")
        def work():
            cluster.kill("n1")
            shutil.rmtree(cluster.data_directory("n1"))
            cluster.start()

        with pytest.raises(OutcomeUnknownError, match="only another cluster with this name answers"):
            work()


def test_every_caller_gets_the_result_as_its_annotation_says(job):
    receipt = Receipt(date(2026, 6, 1), Decimal("9.90"), (b"\xff",))

    @job()
    def pay() -> Receipt:
        return receipt

    assert pay() == pay() == receipt
    plain = job(key="plain")(lambda: {1: (2, None)})
    assert plain() == plain() == {1: (2, None)}


@pytest.mark.parametrize("result", [object(), "x" * 2_000_000], ids=["object", "large"])
def test_a_job_whose_result_cannot_be_stored_still_counts_as_done(job, result, caplog):
    work = job()(lambda: result)
    assert work() is result
    assert "other callers will not get its result" in caplog.text
    with pytest.raises(ResultNotStoredError, match="'once/job' is done, but its result could not be stored"):
        work()


def test_a_job_does_not_run_again_because_its_type_has_changed(job):
    job()(lambda: "seven")()

    @job()
    def count() -> int:
        pytest.fail("it is done")

    with pytest.raises(ResultNotStoredError, match="stored as another type"):
        count()


def test_a_job_runs_again_when_its_result_is_no_longer_kept(job, client):
    runs = []
    work = job(keep=0.05)(lambda: runs.append(1))
    work()
    eventually(lambda: client.kv.get("once/job") is None)
    work()
    assert runs == [1, 1]


@pytest.mark.parametrize("if_died", ["repeat", "raise"])
def test_with_keep_0_waiting_callers_share_a_run_and_a_later_caller_runs_again(job, client, if_died, caplog):
    runs = []

    @job(keep=0, if_died=if_died)
    def work(caller_count):
        runs.append(caller_count)
        eventually(lambda: len(client.lock("once/job").claims()) == caller_count)
        return len(runs)

    with ThreadPoolExecutor(3) as pool:
        assert [*pool.map(work, [3] * 3), *pool.map(work, [3] * 3), work(1)] == [1, 1, 1, 2, 2, 2, 3]
    assert "left no result" not in caplog.text


def test_with_keep_0_a_dead_worker_is_still_detected(job):
    work = job(keep=0, if_died="raise")(lambda act: act())
    work(int)
    with pytest.raises(Death):
        work(die)
    with pytest.raises(WorkerDiedError):
        work(pytest.fail)


def test_a_process_connects_once_for_all_its_jobs(job, client):
    made = []

    def connect():
        made.append(1)
        return client

    first, second = job(connect, "first")(lambda: 1), job(connect, "second")(lambda: 2)
    assert made == []
    assert (first(), second(), made) == (1, 2, [1])


def test_a_key_that_another_program_uses_is_left_alone(job, client):
    client.kv.put("once/job", "mine")
    with pytest.raises(RejectedError, match="a value that `once` did not write"):
        job()(pytest.fail)()
    assert client.kv.get("once/job").value == b"mine"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"key": "invoice/{nubmer}"}, "has {nubmer}, but the arguments are: number"),
        ({"key": "invoice/{}"}, "has {}, but the arguments are: number"),
        ({"key": 7}, "key must be a format string or a function"),
        ({"key": lambda number: number}, "the key of a job must be text, found 7"),
        ({"if_died": "retry"}, 'if_died must be "repeat" or "raise"'),
        ({"keep": -1}, "keep must be a number of seconds, at least 0"),
        ({"keep": 1e10}, "keep must be a number of seconds up to 100 years"),
        ({"keep": "1d"}, "keep must be a number of seconds"),
        ({"wait": -1}, "wait must be a number of seconds"),
        ({"ttl": 0}, "ttl must be a number of seconds above 0"),
        ({"cluster": "redis://localhost"}, "cluster must be a client, or a function that connects"),
        ({"cluster": lambda: None}, "the connect function must return a client"),
    ],
)
def test_a_wrong_argument_is_named_before_any_work(job, options, message):
    with pytest.raises(RejectedError, match=message):
        job(**options)(lambda number: pytest.fail("it ran"))(7)


def test_a_generator_is_rejected_as_a_job(client):
    with pytest.raises(RejectedError, match="is a generator"):
        once(client, key="job")(lambda: (yield))


def test_tasks_wait_without_threads_and_a_cancelled_worker_counts_as_dead(client, watch_threads):
    started = asyncio.Event()

    @once(client, key="job")
    async def work(caller):
        """Work until the first caller is cancelled."""
        started.set()
        return await asyncio.Future() if caller == "first" else caller

    async def main():
        first = asyncio.create_task(work("first"))
        await started.wait()
        threads = watch_threads()
        others = asyncio.gather(*map(work, range(30)))
        while len(await redpaxos.asyncio.Client(client).lock("once/job").claims()) < 31:
            continue
        assert len(threads.running()) < 5
        first.cancel()
        return await others

    assert len(set(asyncio.run(asyncio.wait_for(main(), DEADLINE_SECONDS)))) == 1
    assert inspect.iscoroutinefunction(work)
    assert work.__doc__.startswith("Work until")


def test_a_coroutine_that_a_plain_function_returns_is_refused_and_not_recorded_as_done(client):
    async def pay():
        pytest.fail("it runs outside the lock")

    with pytest.raises(RejectedError, match="put `once` directly above the `async def`"):
        once(client, key="hidden")(lambda: pay())()  # noqa: PLW0108 - as a decorator would hide it.
    assert once(client, key="hidden")(lambda: "paid")() == "paid"


def test_a_collected_coroutine_releases_its_job_and_leaves_the_token_of_another_alone(client):
    @once(client, key="abandoned", if_died="raise", wait=DEADLINE_SECONDS)
    async def abandoned():
        has_started.set()
        await asyncio.Future()

    @once(client, key="collecting")
    def collecting():
        token = current_token()
        tasks.clear()
        gc.collect()
        return current_token() == token

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        tasks.append(asyncio.create_task(abandoned()))
        await has_started.wait()
        assert collecting()
        with pytest.raises(WorkerDiedError):
            await abandoned()

    has_started, tasks = asyncio.Event(), []
    asyncio.run(main())


def test_a_child_that_the_work_forks_has_no_token_and_stores_nothing(client):
    @once(client, key="forking")
    def work():
        if (child := os.fork()) == 0:
            with pytest.raises(RejectedError):
                current_token()
            return "child"
        return os.waitpid(child, 0)[1]

    parent, result = os.getpid(), None
    try:
        result = work()
    finally:
        if os.getpid() != parent:
            os._exit(result != "child")
    assert result == work() == 0


def test_a_job_without_a_cluster_uses_a_patched_connect(client, monkeypatch):
    monkeypatch.setattr(redpaxos, "connect", lambda: client)
    assert once(key="patched")(lambda: 7)() == 7
    assert client.kv.get("once/patched") is not None


def test_the_function_that_connects_for_a_task_has_the_context_of_that_task(client):
    current = ContextVar("current")

    @once(current.get, key="in context")
    async def work():
        return 7

    current.set(client)
    assert asyncio.run(work()) == 7
