"""What APScheduler does with a JobStore that it shares. The cluster is in memory."""

import asyncio
import threading
import time
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from queue import SimpleQueue
from types import SimpleNamespace

import pytest
from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.executors.debug import DebugExecutor
from apscheduler.executors.pool import ThreadPoolExecutor
from apscheduler.job import Job
from apscheduler.jobstores.base import ConflictingIdError, JobLookupError
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.schedulers.blocking import BlockingScheduler
from apscheduler.triggers.combining import OrTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.interval import IntervalTrigger

import redpaxos.asyncio
from redpaxos.apscheduler import JobStore, lateness, pace, reservations, timetable
from redpaxos.apscheduler.timetable import Timetable
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import KeyValueStore
from tests.helpers.cluster import DEADLINE_SECONDS, eventually

pytestmark = pytest.mark.slow

RUNS = SimpleQueue()
RUN = f"{__name__}:run"
SECOND = timedelta(seconds=1)


def run(name=""):
    RUNS.put(name)


async def run_on_loop(name):
    RUNS.put(name)


class RefusingExecutor(DebugExecutor):
    def __init__(self, meanwhile=lambda: None):
        super().__init__()
        self.meanwhile = meanwhile

    def _do_submit_job(self, job, run_times):
        self.meanwhile()
        raise RuntimeError("cannot schedule new futures")


class BrokenTrigger(IntervalTrigger):
    def get_next_fire_time(self, previous_fire_time, now):
        raise ZeroDivisionError


@pytest.fixture
def start(client):
    """Return a function that starts a scheduler, and returns it with its store."""
    schedulers = []

    def start(*, paused=True, name="default", executor=None):
        store = JobStore(client, name=name)
        schedulers.append(
            BackgroundScheduler(
                jobstores={"default": store}, timezone=UTC, job_defaults={"misfire_grace_time": None, "coalesce": False}
            )
        )
        schedulers[-1].add_executor(executor or ThreadPoolExecutor())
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


def reserved(store, now):
    return {job.id: job.run_times for job in store.get_due_jobs(now)}


@pytest.fixture
def clock(monkeypatch):
    """Return the clock by which schedulers measure their own time. It moves only when a test adds to `seconds`."""
    clock = SimpleNamespace(seconds=time.time())
    clock.time = lambda: clock.seconds
    for module in (reservations, pace, lateness, timetable):
        monkeypatch.setattr(module, "time", clock)
    return clock


def poll(store, executor):
    """Do what a scheduler does when it wakes up, on this thread."""
    for job in store.get_due_jobs(datetime.now(UTC)):
        with suppress(RuntimeError):
            executor.submit_job(job, job.run_times)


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
    assert reserved(store, now - timedelta.resolution) == {}
    frozen = store.get_due_jobs(now)
    assert next(frozen).id == "a"
    assert reserved(other, now) == {}
    assert [job.id for job in frozen] == ["b"]
    assert reserved(other, now + 20 * SECOND) == {name: [now + 10 * SECOND, now + 20 * SECOND] for name in ("a", "b")}


def before_next_reservation(monkeypatch, action):
    """Call `action` when a scheduler has picked and read its batch, and is about to reserve it."""
    reserve = Timetable.reserve

    def act_first(*arguments):
        monkeypatch.setattr(Timetable, "reserve", reserve)
        action()
        return reserve(*arguments)

    monkeypatch.setattr(Timetable, "reserve", act_first)


def test_schedulers_that_poll_at_the_same_time_get_different_jobs(start, now, clock, monkeypatch):
    (scheduler, store), (_, other) = (start(executor=ThreadPoolExecutor(2)) for _ in range(2))
    for name in "abcde":
        scheduler.add_job(RUN, run_date=now, id=name)
    meanwhile = []
    before_next_reservation(monkeypatch, lambda: meanwhile.extend(reserved(other, now)))
    assert (list(reserved(store, now)), meanwhile) == (["a", "b"], ["c", "d"])


def test_a_frozen_scheduler_loses_its_pick_and_then_its_reservation_fails(start, now, clock, monkeypatch, client):
    (scheduler, store), (_, other) = start(), start()
    scheduler.add_job(RUN, "date", run_date=now, id="job")

    def freeze():
        assert reserved(other, now) == {}
        assert other.get_next_run_time() < datetime.now(UTC) + SECOND / 10
        clock.seconds += 1.1
        assert reserved(other, now) == {"job": [now]}

    before_next_reservation(monkeypatch, freeze)
    assert reserved(store, now) == {}
    eventually(lambda: not list(client.kv.items("apscheduler/default/due/")))


def test_jobs_whose_ids_cannot_be_reserved_run(start, now):
    scheduler, store = start()
    names = ["a", "b" * 960, "c", "d/reserve/0000000000000001", "e"]
    for name in names:
        scheduler.add_job(RUN, run_date=now, id=name)
    assert sorted(name for _ in names for name in reserved(store, now)) == names


@pytest.mark.parametrize("is_submitted", [True, False])
def test_a_scheduler_that_is_shut_down_during_a_poll_raises_nothing_and_each_run_starts_once(
    start, client, now, monkeypatch, is_submitted
):
    web, other = start()
    for name in "ab":
        web.add_job(RUN, run_date=now, args=[name], id=name)
    executor = DebugExecutor()
    scheduler = BlockingScheduler(
        jobstores={"default": JobStore(client)}, executors={"default": executor}, timezone=UTC
    )
    # As a signal handler would, just after or just before the scheduler submits the last run of a job.
    if is_submitted:
        scheduler.add_listener(lambda _: scheduler.shutdown(), EVENT_JOB_EXECUTED)
    else:
        monkeypatch.setattr(scheduler, "_lookup_executor", lambda _: scheduler.shutdown() or executor)
    scheduler.start()
    ran = [RUNS.get_nowait()] if is_submitted else []
    assert ([*ran, *reserved(other, now)], scheduler.get_jobs()) == (["a", "b"], [])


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


@pytest.mark.parametrize(
    "trigger", [{"trigger": "cron", "second": "*"}, {"trigger": "interval", "seconds": 1}], ids=str
)
@pytest.mark.parametrize("is_removed_first", [False, True])
def test_a_host_that_adds_its_jobs_again_repeats_no_run(start, now, trigger, is_removed_first):
    scheduler, store = start()
    ahead = now + 30 * SECOND  # The clock of the host that runs the job.
    scheduler.add_job(RUN, **trigger, next_run_time=ahead, id="job")
    assert reserved(store, ahead) == {"job": [ahead]}
    if is_removed_first:
        scheduler.remove_all_jobs()
    scheduler.add_job(RUN, **trigger, id="job", replace_existing=True)
    assert reserved(store, ahead + SECOND) == {"job": [ahead + SECOND]}


def test_a_job_with_a_date_runs_again_only_for_another_date(start, now):
    scheduler, store = start()
    for date, runs in ((now, [now]), (now, None), (now - SECOND, [now - SECOND])):
        scheduler.add_job(RUN, "date", run_date=date, id="job", replace_existing=True)
        assert reserved(store, now).get("job") == runs
        assert scheduler.get_jobs() == []


def test_a_job_that_a_wrong_clock_moved_far_ahead_can_be_corrected(start, now):
    scheduler, store = start()
    scheduler.add_job(RUN, "interval", days=1, id="job")
    reserved(store, now + timedelta(days=365))
    scheduler.modify_job("job", next_run_time=now)
    assert reserved(store, now) == {"job": [now]}


@pytest.mark.parametrize(
    ("name", "function", "hours", "replaced"),
    [
        ("default", RUN, 1, ""),
        ("default", "time:time", 1, f"a job that called {RUN!r}"),
        ("default", RUN, 2, "a job with the trigger 'interval[1:00:00]'"),
        ("billing", "time:time", 2, ""),
    ],
    ids=["another host", "another function", "another trigger", "another store"],
)
def test_replacing_the_job_of_another_application_logs_a_warning(
    client, start, caplog, *, name, function, hours, replaced
):
    first, _ = start()
    first.add_job(RUN, "interval", hours=1, id="cleanup")
    second = BackgroundScheduler(jobstores={"default": JobStore(client, name=name)}, timezone=UTC)
    second.add_job(function, "interval", hours=hours, id="cleanup", replace_existing=True)
    second.start(paused=True)
    second.shutdown()
    assert caplog.text.count("JobStore(name=") == bool(replaced)
    assert not replaced or f"job 'cleanup' has replaced {replaced} in the job store 'default'" in caplog.text
    assert first.get_job("cleanup").func_ref == (function if name == "default" else RUN)


def test_a_program_that_reschedules_or_modifies_its_own_job_gets_no_warning(start, caplog):
    scheduler, _ = start()
    for hours in (1, 2):
        scheduler.add_job(RUN, "interval", hours=hours, id="cleanup", replace_existing=True)
    scheduler.modify_job("cleanup", func="time:time")
    assert "has replaced" not in caplog.text


def test_a_job_that_one_host_cannot_import_is_left_to_the_others(start, now, monkeypatch, caplog):
    scheduler, store = start()
    scheduler.add_job(RUN, "date", run_date=now, id="new")
    with monkeypatch.context() as former_release:
        former_release.delattr(f"{__name__}.run")
        assert reserved(store, now) == reserved(store, now) == {}
        assert datetime.now(UTC) < store.get_next_run_time()
    assert caplog.text.count("'apscheduler/default/job/new' is left to other schedulers") == 1
    assert reserved(store, now) == {"new": [now]}


@pytest.mark.parametrize("failure", [("ls", NotDoneError("no quorum")), ("txn", OutcomeUnknownError("no quorum", ""))])
def test_no_job_starts_and_the_scheduler_survives_while_the_cluster_is_down(start, now, monkeypatch, caplog, failure):
    call, error = failure

    def fail(*arguments, **options):
        raise error

    scheduler, store = start()
    scheduler.add_job(RUN, "date", run_date=now, id="job")
    with monkeypatch.context() as away:
        away.setattr(KeyValueStore, call, fail)
        assert reserved(store, now) == {}
        assert store.get_next_run_time() < datetime.now(UTC) + SECOND
    assert "no job is started until the cluster answers: no quorum" in caplog.text
    assert reserved(store, now) == {"job": [now]}


def test_running_schedulers_run_each_job_of_a_paused_one_once(start, now):
    running = [start(paused=False)[0] for _ in range(3)]
    web, _ = start()
    for number in range(20):
        web.add_job(RUN, args=[number])
    past = {"start_date": now - 9 * SECOND, "end_date": now - 5 * SECOND, "next_run_time": now - 9 * SECOND}
    web.add_job(RUN, "interval", seconds=1, **past, coalesce=False, args=["missed"])
    assert Counter(RUNS.get(timeout=DEADLINE_SECONDS) for _ in range(25)) == {
        **dict.fromkeys(range(20), 1),
        "missed": 5,
    }
    for scheduler in running:
        scheduler.shutdown()
    assert web.get_jobs() == []


def test_a_job_is_left_to_the_hosts_that_have_its_executor(start, now, caplog):
    scheduler, store = start()
    scheduler.add_job(RUN, run_date=now, id="video", executor="gpu")
    scheduler.add_job(RUN, run_date=now, id="mail")
    assert [reserved(store, now), reserved(store, now)] == [{"mail": [now]}, {}]
    assert caplog.text.count("has no executor 'gpu'") == 1
    scheduler.add_executor(DebugExecutor(), "gpu")
    assert reserved(store, now) == {"video": [now]}


def test_a_trigger_that_fails_stops_no_other_job(start, now, caplog):
    scheduler, store = start()
    scheduler.add_job(RUN, BrokenTrigger(days=1), next_run_time=now, id="broken")
    scheduler.add_job(RUN, run_date=now, id="mail")
    assert reserved(store, now) == {"mail": [now]}
    assert "cannot compute its next run: ZeroDivisionError" in caplog.text


@pytest.mark.parametrize("trigger", [{"trigger": "date"}, {"trigger": "interval", "days": 1}], ids=str)
def test_a_run_that_the_executor_refuses_is_released(start, now, clock, trigger):
    (scheduler, store), (_, other) = start(executor=(executor := RefusingExecutor())), start()
    scheduler.add_job(RUN, **trigger, next_run_time=now, id="job")
    poll(store, executor)
    assert [reserved(store, now), reserved(other, now)] == [{}, {"job": [now]}]


def test_a_released_run_repeats_no_later_one(start, now):
    (_, other), tomorrow, taken = start(), now + timedelta(days=1), []
    executor = RefusingExecutor(lambda: taken.append(reserved(other, tomorrow)))
    scheduler, store = start(executor=executor)
    scheduler.add_job(RUN, "interval", days=1, next_run_time=now, id="job")
    poll(store, executor)
    assert [*taken, reserved(other, tomorrow)] == [
        {"job": [tomorrow]},
        {f"job@{now.isoformat(timespec='microseconds')}": [now]},
    ]


def test_an_edit_keeps_a_run_that_was_released_meanwhile(start, now):
    (scheduler, store), (_, editor) = start(), start()
    scheduler.add_job(RUN, "interval", days=1, next_run_time=now, id="job")
    next(store.get_due_jobs(now))
    job = editor.lookup_job("job")
    scheduler.shutdown()
    job.name = "renamed"
    editor.update_job(job)
    assert (editor.lookup_job("job").name, reserved(editor, now)) == ("renamed", {"job": [now]})


@pytest.mark.parametrize("is_made", [False, True])
@pytest.mark.parametrize("error", [OutcomeUnknownError("no quorum", ""), SystemExit()], ids=repr)
def test_an_unanswered_reservation_loses_no_run(start, now, monkeypatch, error, is_made):
    (scheduler, store), (_, other) = start(), start()
    scheduler.add_job(RUN, run_date=now, id="job")
    reserve = Timetable.reserve

    def lose_answer(*arguments):
        monkeypatch.undo()
        if is_made:
            reserve(*arguments)
        raise error

    monkeypatch.setattr(Timetable, "reserve", lose_answer)
    with suppress(SystemExit):
        assert reserved(store, now) == {}
    if isinstance(error, SystemExit):
        scheduler.shutdown()
        store, other = other, store
    assert [reserved(store, now), reserved(other, now)] == [{"job": [now]}, {}]


def test_a_host_reserves_slow_jobs_only_for_its_free_workers(start, now, monkeypatch):
    (scheduler, store), (_, idle) = start(executor=(executor := ThreadPoolExecutor(2))), start()
    may_end = threading.Event()
    monkeypatch.setattr(f"{__name__}.run", lambda: may_end.wait(DEADLINE_SECONDS))
    for name in "abcde":
        scheduler.add_job(RUN, run_date=now, id=name)
    for _ in range(3):
        poll(store, executor)
    left = list(reserved(idle, now))
    may_end.set()
    assert left == ["c", "d", "e"]


def test_a_burst_is_reserved_in_batches_and_in_order(start, now):
    scheduler, store = start(executor=DebugExecutor())
    for number in range(35):
        scheduler.add_job(RUN, run_date=now - number * SECOND, id=str(number))
    batches = [list(map(int, reserved(store, now))) for _ in range(2)]
    assert batches == [list(range(34, 4, -1)), [4, 3, 2, 1, 0]]


def test_a_job_that_changes_after_it_was_read_ahead_runs_as_it_is_now(start, now):
    scheduler, store = start(executor=DebugExecutor())
    for number in range(34):
        scheduler.add_job(RUN, run_date=now, args=["old"], id=f"{number:02}")
    assert len(reserved(store, now)) == 30
    scheduler.remove_job("30")
    scheduler.modify_job("31", args=["new"])
    runs = sorted((job.id, *job.args) for _ in range(4) for job in store.get_due_jobs(now))
    assert runs == [("31", "new"), ("32", "old"), ("33", "old")]


def test_jobs_whose_keys_were_copied_one_by_one_run(start, now, client):
    (scheduler, _), (_, copy) = start(), start(name="copy")
    scheduler.add_job(RUN, run_date=now, id="job")
    for item in list(client.kv.items("apscheduler/default/")):
        client.kv.put(item.key.replace("default", "copy"), item.value)
    assert reserved(copy, now) == {"job": [now]}


def test_jobs_that_are_too_large_for_one_batch_all_run(start, now):
    scheduler, store = start()
    for name in "abc":
        scheduler.add_job(RUN, "interval", days=1, next_run_time=now, args=[bytes(800_000)], id=name)
    assert sorted(name for _ in range(6) for name in reserved(store, now)) == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("waited", "runs"),
    [("for the store", True), ("for another host", True), ("for a host", False), ("to be added", False)],
)
def test_only_time_spent_waiting_for_the_store_is_added_to_the_grace_time(start, now, clock, waited, runs):
    (scheduler, store), (_, newcomer) = start(), start()
    due = now - 20 * SECOND
    clock.seconds = due.timestamp()
    scheduler.add_job(RUN, run_date=due - SECOND, id="earlier")
    scheduler.add_job(
        RUN, run_date=due - (5 * SECOND if waited == "to be added" else timedelta()), misfire_grace_time=1, id="job"
    )
    while clock.seconds < now.timestamp():
        clock.seconds += 1
        if waited != "for a host":
            reserved(store, due - 10 * SECOND)
    if waited == "for another host":
        assert list(reserved(store, due - SECOND)) == ["earlier"]
        store = newcomer
    job = {job.id: job for job in store.get_due_jobs(now)}["job"]
    assert ((now - job.run_times[0]).total_seconds() <= job.misfire_grace_time) == runs


@pytest.mark.parametrize("noticed_by", ["get_due_jobs", "get_next_run_time", "lookup_job"])
def test_an_outage_loses_no_run_that_has_the_default_grace_time(start, now, clock, monkeypatch, noticed_by):
    def time_out(*arguments, **options):
        clock.seconds += 10
        raise NotDoneError("no quorum")

    scheduler, store = start()
    began = now - 60 * SECOND
    clock.seconds = began.timestamp() - 100
    jobs = {"before": (-50, 1), "early": (1, 1), "late": (45, 1), "own limit": (1, 20), "own wide limit": (1, 70)}
    for name, (seconds, grace) in jobs.items():
        scheduler.add_job(RUN, run_date=began + seconds * SECOND, misfire_grace_time=grace, id=name)
    clock.seconds = began.timestamp()
    calls = {
        "get_due_jobs": lambda: reserved(store, began),
        "get_next_run_time": store.get_next_run_time,
        "lookup_job": lambda: store.lookup_job("early"),
    }
    with monkeypatch.context() as away:
        away.setattr(KeyValueStore, "_ask", time_out)
        while clock.seconds < now.timestamp():
            with suppress(NotDoneError):
                calls[noticed_by]()
    graces = {}
    while len(graces) < len(jobs):
        graces |= {job.id: job.misfire_grace_time for job in store.get_due_jobs(now)}
    assert {name for name, (seconds, _) in jobs.items() if 60 - seconds <= graces[name]} == {
        "early",
        "late",
        "own wide limit",
    }


def test_the_time_that_a_host_was_frozen_in_a_batch_is_not_added_to_the_grace_time(start, now, clock):
    scheduler, store = start()
    for name in "ab":
        scheduler.add_job(RUN, run_date=now, misfire_grace_time=1, id=name)
    due = store.get_due_jobs(now)
    next(due)
    clock.seconds += 3600
    assert [job.misfire_grace_time for job in due] == [1]


def test_a_coroutine_that_is_reserved_in_time_runs_however_long_the_store_blocks_the_loop(client):
    async def main():
        store = JobStore(client)
        scheduler = AsyncIOScheduler(jobstores={"default": store}, timezone=UTC)
        scheduler.start(paused=True)
        scheduler.add_job(run_on_loop, args=["task"], misfire_grace_time=3600)
        [job] = store.get_due_jobs(datetime.now(UTC))
        scheduler.shutdown()
        return job.misfire_grace_time

    assert asyncio.run(main()) is None


SAME = {
    "jitter": lambda: CronTrigger(hour=3, jitter=600, timezone="Europe/Berlin"),
    "interval": lambda: IntervalTrigger(hours=1),
    "interval with start": lambda: IntervalTrigger(hours=1, start_date="2020-01-01", jitter=60),
    "combined": lambda: OrTrigger([CronTrigger(hour=3, jitter=60), CronTrigger(hour=9)], jitter=5),
}


@pytest.mark.parametrize("make", SAME.values(), ids=SAME)
@pytest.mark.parametrize("seconds", [-5, 5])
def test_adding_an_unchanged_job_again_keeps_its_pending_run(start, client, now, make, seconds):
    first, _ = start()
    first.add_job(RUN, make(), next_run_time=now + seconds * SECOND, id="job")
    second = BackgroundScheduler(jobstores={"default": JobStore(client)}, timezone=UTC)
    second.add_job(RUN, make(), args=["new"], id="job", replace_existing=True)
    second.start(paused=True)
    second.shutdown()
    assert (first.get_job("job").next_run_time, first.get_job("job").args) == (now + seconds * SECOND, ("new",))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"trigger": "cron", "hour": "0-20/2"}, {"hour": "0-20/4"}),
        ({"trigger": "cron", "hour": 3, "timezone": "Europe/Berlin"}, {"timezone": "Asia/Tokyo"}),
        ({"trigger": "interval", "hours": 1}, {"hours": 2}),
        ({"trigger": "interval", "hours": 1}, {"start_date": "2099-01-01"}),
        ({"trigger": "interval", "hours": 1}, {"next_run_time": None}),
        ({"trigger": "interval", "hours": 1}, {"next_run_time": datetime(2099, 1, 1, tzinfo=UTC)}),
        ({"trigger": "cron", "hour": 3}, {"next_run_time": datetime(2020, 1, 1, tzinfo=UTC)}),
    ],
    ids=str,
)
def test_adding_a_job_again_with_another_schedule_replaces_the_schedule(start, now, before, after):
    scheduler, _ = start()
    scheduler.add_job(RUN, **before, next_run_time=now - SECOND, id="job")
    job = scheduler.add_job(RUN, **before | after, id="job", replace_existing=True)
    assert scheduler.get_job("job").next_run_time == job.next_run_time != now - SECOND


def test_an_asyncio_scheduler_accepts_an_asyncio_client(client):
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


@pytest.mark.parametrize("failing_call", [1, 2], ids=["get_due_jobs", "get_next_run_time"])
def test_a_scheduler_continues_after_any_exception_while_connecting(client, monkeypatch, caplog, failing_call):
    calls = []

    def connect(cluster):
        calls.append(cluster)
        if len(calls) == failing_call:
            raise KeyError("no password yet")
        return client

    monkeypatch.setattr("redpaxos.apscheduler.job_store.client_for_jobs", connect)
    scheduler = BackgroundScheduler(jobstores={"default": JobStore()}, jobstore_retry_interval=0.01, timezone=UTC)
    scheduler.start()
    try:
        eventually(lambda: len(calls) >= failing_call)
        scheduler.add_job(RUN, args=["later"], misfire_grace_time=None)
        assert RUNS.get(timeout=DEADLINE_SECONDS) == "later"
    finally:
        scheduler.shutdown()
    assert ("no password yet" in caplog.text) == (failing_call == 1)


def test_an_apscheduler_without_a_required_private_attribute_is_rejected_immediately(monkeypatch):
    monkeypatch.delattr(Job, "_get_run_times")
    with pytest.raises(RejectedError, match=r"lacks job\._get_run_times, .* tested with: APScheduler 3\.10"):
        JobStore()


def test_a_rare_job_is_reserved_once_above_the_quota(start, client, now, exceed_quota, caplog):
    start()[0].add_job(RUN, "interval", days=30, next_run_time=now, id="monthly")
    exceed_quota()
    (_, store), (_, other) = start(), start()
    for due in (now, now + timedelta(days=30)):
        assert reserved(store, due) == {"monthly": [due]}
        assert reserved(other, due) == {}
        for expired in ("receipt", "last"):
            assert client.kv.delete_prefix(f"apscheduler/default/{expired}/")
    assert caplog.text.count("the cluster is full: schedules keep running") == 1


def test_a_deployment_starts_above_the_quota_but_later_jobs_are_rejected(start, client, now, exceed_quota):
    start()[0].add_job(RUN, "interval", days=1, id="old")
    exceed_quota()
    scheduler = BackgroundScheduler(jobstores={"default": JobStore(client)}, timezone=UTC)
    for name in ("new", "old"):
        options = {"next_run_time": now, "replace_existing": True, "misfire_grace_time": None}
        scheduler.add_job(RUN, "interval", days=2, args=[name], id=name, **options)
    scheduler.start()
    try:
        assert {RUNS.get(timeout=DEADLINE_SECONDS) for _ in range(2)} == {"new", "old"}
        with pytest.raises(RejectedError, match="quota"):
            scheduler.add_job(RUN, "interval", days=1)
    finally:
        scheduler.shutdown()


def test_a_rejected_reservation_is_not_reported_as_a_silent_cluster(start, now, monkeypatch, caplog):
    def reject(*_):
        raise RejectedError("the command is too large")

    scheduler, store = start()
    scheduler.add_job(RUN, "interval", days=1, next_run_time=now)
    monkeypatch.setattr("redpaxos.apscheduler.timetable.Timetable.reserve", reject)
    assert reserved(store, now) == {}
    assert "the command is too large" in caplog.text
    assert "until the cluster answers" not in caplog.text
