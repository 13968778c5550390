"""What APScheduler does with a JobStore that it shares. The cluster is in memory."""

import asyncio
from collections import Counter
from datetime import UTC, datetime, timedelta
from queue import SimpleQueue

import pytest
from apscheduler.jobstores.base import ConflictingIdError, JobLookupError
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler

import redpaxos.asyncio
from redpaxos.apscheduler import JobStore
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import KeyValueStore
from tests.integration.cluster import DEADLINE_SECONDS

RUNS = SimpleQueue()
RUN = f"{__name__}:run"
SECOND = timedelta(seconds=1)


def run(name=""):
    RUNS.put(name)


@pytest.fixture
def start(client):
    """Return a function that starts a scheduler, and returns it with its store."""
    schedulers = []

    def start(*, paused=True, name="default"):
        store = JobStore(client, name=name)
        schedulers.append(BackgroundScheduler(jobstores={"default": store}, timezone=UTC, job_defaults={"misfire_grace_time": None}))
        schedulers[-1].start(paused)
        return schedulers[-1], store

    yield start
    for scheduler in schedulers:
        if scheduler.running:
            scheduler.shutdown()
    assert RUNS.empty()


@pytest.fixture
def now():
    return datetime.now(UTC).replace(microsecond=0)


def claimed(store, now):
    return {job.id: job.run_times for job in store.get_due_jobs(now)}


def test_schedulers_see_and_change_the_same_jobs(start, now):
    (one, _), (other, _), (apart, _) = start(), start(), start(name="apart")
    for hours, name in enumerate(["paused", "z/ü", "a"], 1):
        one.add_job(RUN, "interval", hours=hours, id=name)
    other.pause_job("paused")
    other.modify_job("a", args=["changed"])
    assert [job.id for job in one.get_jobs()] == ["z/ü", "a", "paused"]
    assert (one.get_job("a").args, one.get_job("none"), apart.get_jobs()) == (["changed"], None, [])
    with pytest.raises(ConflictingIdError):
        other.add_job(RUN, id="a")
    job = one.get_job("a")
    other.remove_job("a")
    for change in (job.remove, job.pause):
        with pytest.raises(JobLookupError):
            change()


def test_a_removed_job_leaves_no_keys(start, client):
    scheduler, _ = start()
    scheduler.add_job(RUN, "interval", hours=1).reschedule("interval", hours=2)
    scheduler.remove_all_jobs()
    assert list(client.kv.items("apscheduler/")) == []


def test_only_one_scheduler_gets_a_run(start, now):
    (scheduler, store), (_, other) = start(), start()
    for name in ("a", "b"):
        scheduler.add_job(RUN, "interval", seconds=10, next_run_time=now, id=name).modify(name="renamed")
    scheduler.add_job(RUN, "interval", seconds=10, next_run_time=None, id="paused")
    assert claimed(store, now - timedelta.resolution) == {}
    frozen = store.get_due_jobs(now)
    assert next(frozen).id == "a"
    assert claimed(other, now) == {"b": [now]}
    assert list(frozen) == []
    assert claimed(other, now + 20 * SECOND) == {name: [now + 10 * SECOND, now + 20 * SECOND] for name in ("a", "b")}


def test_a_claim_fails_if_another_came_between_its_read_and_its_write(start, now, monkeypatch):
    (scheduler, store), (_, other) = start(), start()
    scheduler.add_job(RUN, "date", run_date=now, id="job")
    txn = KeyValueStore.txn

    def be_overtaken(*arguments):
        monkeypatch.undo()
        assert claimed(other, now) == {"job": [now]}
        return txn(*arguments)

    monkeypatch.setattr(KeyValueStore, "txn", be_overtaken)
    assert claimed(store, now) == {}


def test_a_slow_scheduler_undoes_no_change_of_others(start, now):
    (scheduler, store), (other, _) = start(), start()
    scheduler.add_job(RUN, "interval", seconds=10, next_run_time=now, id="edited")
    scheduler.add_job(RUN, "date", run_date=now, id="last")
    due = store.get_due_jobs(now)
    job = next(due)
    other.pause_job("edited")
    store.update_job(job)
    job = next(due)
    other.add_job(RUN, "date", run_date=now + 60 * SECOND, id="last")
    store.remove_job(job.id)
    assert [(job.id, job.next_run_time) for job in other.get_jobs()] == [("last", now + 60 * SECOND), ("edited", None)]


@pytest.mark.parametrize("trigger", [{"trigger": "cron", "second": "*"}, {"trigger": "interval", "seconds": 1}], ids=str)
@pytest.mark.parametrize("is_removed_first", [False, True])
def test_a_host_that_adds_its_jobs_again_brings_no_run_back(start, now, trigger, is_removed_first):
    scheduler, store = start()
    ahead = now + 30 * SECOND  # The clock of the host that runs the job.
    scheduler.add_job(RUN, **trigger, next_run_time=ahead, id="job")
    assert claimed(store, ahead) == {"job": [ahead]}
    if is_removed_first:
        scheduler.remove_all_jobs()
    scheduler.add_job(RUN, **trigger, id="job", replace_existing=True)
    assert claimed(store, ahead + SECOND) == {"job": [ahead + SECOND]}


def test_a_job_with_a_date_runs_again_only_for_another_date(start, now):
    scheduler, store = start()
    for date, runs in ((now, [now]), (now, None), (now - SECOND, [now - SECOND])):
        scheduler.add_job(RUN, "date", run_date=date, id="job", replace_existing=True)
        assert claimed(store, now).get("job") == runs
        assert scheduler.get_jobs() == []


def test_a_job_that_a_wrong_clock_moved_far_ahead_can_be_put_right(start, now):
    scheduler, store = start()
    scheduler.add_job(RUN, "interval", days=1, id="job")
    claimed(store, now + timedelta(days=365))
    scheduler.modify_job("job", next_run_time=now)
    assert claimed(store, now) == {"job": [now]}


def test_a_job_that_one_host_cannot_import_is_left_to_the_others(start, now, monkeypatch, caplog):
    scheduler, store = start()
    scheduler.add_job(RUN, "date", run_date=now, id="new")
    with monkeypatch.context() as former_release:
        former_release.delattr(f"{__name__}.run")
        assert claimed(store, now) == claimed(store, now) == {}
        assert store.get_next_run_time() > datetime.now(UTC)
    assert caplog.text.count("'apscheduler/default/job/new' is left to other schedulers") == 1
    assert claimed(store, now) == {"new": [now]}


@pytest.mark.parametrize("failure", [("ls", NotDoneError("no quorum")), ("txn", OutcomeUnknownError("no quorum", ""))])
def test_no_job_starts_and_the_scheduler_lives_on_while_the_cluster_is_away(start, now, monkeypatch, caplog, failure):
    call, error = failure

    def fail(*arguments, **options):
        raise error

    scheduler, store = start()
    scheduler.add_job(RUN, "date", run_date=now, id="job")
    with monkeypatch.context() as away:
        away.setattr(KeyValueStore, call, fail)
        assert claimed(store, now) == {}
        assert store.get_next_run_time() < datetime.now(UTC) + SECOND
    assert "no job is started until the cluster answers: no quorum" in caplog.text
    assert claimed(store, now) == {"job": [now]}


def test_running_schedulers_run_each_job_of_a_paused_one_once(start, now):
    running = [start(paused=False)[0] for _ in range(3)]
    web, _ = start()
    for number in range(20):
        web.add_job(RUN, args=[number])
    past = {"start_date": now - 9 * SECOND, "end_date": now - 5 * SECOND, "next_run_time": now - 9 * SECOND}
    web.add_job(RUN, "interval", seconds=1, **past, coalesce=False, args=["missed"])
    assert Counter(RUNS.get(timeout=DEADLINE_SECONDS) for _ in range(25)) == {**dict.fromkeys(range(20), 1), "missed": 5}
    for scheduler in running:
        scheduler.shutdown()
    assert web.get_jobs() == []


def test_a_scheduler_for_asyncio_takes_the_client_for_asyncio(client):
    async def main():
        scheduler = AsyncIOScheduler(jobstores={"default": JobStore(redpaxos.asyncio.Client(client))}, timezone=UTC)
        scheduler.add_job(RUN, args=["task"], misfire_grace_time=None)
        scheduler.start()
        assert await asyncio.to_thread(RUNS.get, timeout=DEADLINE_SECONDS) == "task"
        scheduler.shutdown()

    asyncio.run(main())


@pytest.mark.parametrize("options", [{"name": "a/b"}, {"name": ""}, {"cluster": "redis://"}], ids=str)
def test_a_wrong_argument_is_refused(options):
    with pytest.raises(RejectedError):
        JobStore(**options)
