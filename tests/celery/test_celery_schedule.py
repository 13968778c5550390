"""When Celery's tasks are sent while hosts take over, clocks are wrong and schedules change.

The cluster is in memory.
"""

import signal
from copy import copy
from datetime import datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from celery import Celery
from celery.schedules import crontab, schedule

from redpaxos.celery import Scheduler
from redpaxos.client import Client
from redpaxos.protocol.messages.keys import SetQuota
from tests.helpers.logs import records_of

pytestmark = pytest.mark.slow

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]

NOON = crontab(hour=12, minute=0)


class Shop(Celery):
    """An application whose clock the test sets, and whose beat runs on one host after the other."""

    time = datetime(2026, 6, 1, tzinfo=ZoneInfo("UTC"))
    cluster: Client

    def now(self) -> datetime:
        """Return the test's time in the application's zone."""
        return self.time.astimezone(self.timezone)

    def deploy(self, schedule: dict[Any, Any]) -> None:
        """Schedule a task for each of these timetables.

        They are copied, since they keep the zone of their first application.
        """
        self.conf.beat_schedule = {
            name: {"task": "send", "schedule": copy(each), "args": (name,)} for name, each in schedule.items()
        }

    def beat(self, time: str, running: Scheduler | None = None) -> list[Any]:
        """Return the names of the tasks that beat sends at a local time: on the next host, or on one where it runs."""
        self.time = datetime.fromisoformat(time)
        self.time = self.time if self.time.tzinfo else self.time.replace(tzinfo=self.timezone)
        sent: list[Any] = []
        scheduler = running or Scheduler(self)
        scheduler.send_task = lambda task, arguments, *rest, **options: sent.append(arguments[0])
        while scheduler.tick() == 0:
            continue
        return sent


@pytest.fixture
def shop(redpaxos_cluster: Client, monkeypatch: pytest.MonkeyPatch) -> Shop:
    """Return an application without tasks of its own."""
    lock = redpaxos_cluster.lock("beat")
    lock.acquire()
    for name, value in {"LOCK": "beat", "LOCK_TOKEN": str(lock.token), "CLUSTER": "test", "REDIS": "redis://"}.items():
        monkeypatch.setenv(f"REDPAXOS_{name}", value)
    monkeypatch.setattr("redpaxos.connect", lambda url, **options: redpaxos_cluster)
    app = Shop("shop", broker="memory://")
    app.conf.result_expires = None  # Celery would schedule a task of its own.
    return app


@pytest.mark.parametrize("daily", [crontab(hour=0, minute=0), schedule(timedelta(days=1), relative=True)])
def test_a_daily_task_is_sent_once_on_the_days_when_clocks_change(shop: Shop, daily: Any) -> None:
    shop.conf.timezone = "Europe/Berlin"
    shop.deploy({"daily": daily})
    for first, change in (("2026-10-24", "2026-10-25"), ("2027-03-27", "2027-03-28")):
        shop.beat(f"{first} 00:30")
        assert shop.beat(f"{first} 23:50") == []
        assert shop.beat(f"{change} 00:10") == ["daily"]
        assert shop.beat(f"{change} 12:00") == shop.beat(f"{change} 23:10") == []


@pytest.mark.parametrize("ahead", ["2027-06-01 12:00", "2026-06-01 13:00"])
def test_a_time_from_a_clock_that_was_ahead_counts_as_now(
    shop: Shop, ahead: str, caplog: pytest.LogCaptureFixture
) -> None:
    shop.deploy({"pulse": 2.0})
    shop.beat("2026-06-01 11:00")
    assert shop.beat(ahead) == ["pulse"]
    assert shop.beat("2026-06-01 12:00:00") == []
    assert "task pulse was last sent at 202" in caplog.text
    assert shop.beat("2026-06-01 12:00:02") == ["pulse"]


def test_beat_continues_when_its_own_clock_is_corrected(shop: Shop) -> None:
    shop.deploy({"pulse": 2.0})
    shop.time = datetime.fromisoformat("2027-06-01 12:00+00:00")
    running = Scheduler(shop)
    assert shop.beat("2027-06-01 12:00:02", running) == ["pulse"]
    assert shop.beat("2026-06-01 12:00:00", running) == []
    assert shop.beat("2026-06-01 12:00:02", running) == ["pulse"]


def test_a_task_is_not_sent_again_by_a_host_whose_clock_is_a_little_behind(shop: Shop) -> None:
    shop.deploy({"noon": NOON})
    shop.beat("2026-06-01 11:00")
    assert shop.beat("2026-06-01 12:00:01") == ["noon"]
    assert shop.beat("2026-06-01 11:59:50") == shop.beat("2026-06-01 12:00:10") == []


def test_a_task_may_have_any_name(shop: Shop, redpaxos_cluster: Client) -> None:
    names = ["long" * 1000, 7, "7", ("a", 1), None, "\udc80", "", "a/b", "##"]
    shop.deploy(dict.fromkeys(names, NOON))
    shop.beat("2026-06-01 11:00")
    assert sorted(shop.beat("2026-06-01 12:00"), key=repr) == sorted(names, key=repr)
    assert shop.beat("2026-06-01 12:01") == []


def test_a_task_that_cannot_be_loaded_computed_or_sent_is_logged_once_and_stops_no_other(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    february = crontab(day_of_month=30)
    february.month_of_year = {2}
    shop.deploy({"february": NOON, "none": None, "text": "daily", "arguments": NOON, "noon": NOON})
    shop.conf.beat_schedule["arguments"]["args"] = 5
    shop.conf.beat_schedule["february"]["schedule"] = february
    shop.conf.beat_schedule["misspelt"] = {"task": "send", "shedule": NOON}
    running = Scheduler(shop)
    assert shop.beat("2026-06-01 12:00", running) == shop.beat("2026-06-02 12:00", running) == ["noon"]
    records = records_of(caplog, "redpaxos.celery")
    logged = sorted(record.getMessage().split()[1] for record in records if record.levelname == "ERROR")
    assert logged == ["arguments", "february", "misspelt", "none", "text"]


def test_a_task_that_is_added_to_a_running_beat_is_sent(shop: Shop) -> None:
    running = Scheduler(shop)
    assert shop.beat("2026-06-01 11:00", running) == []
    running.add(name="noon", task="send", schedule=copy(NOON), args=["noon"])
    assert shop.beat("2026-06-01 12:00", running) == ["noon"]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_beat_that_is_stopped_first_sends_the_task_that_it_has_recorded(shop: Shop, number: int) -> None:
    shop.deploy({"noon": NOON})
    running, events = Scheduler(shop), []
    running.send_task = lambda *arguments, **options: signal.raise_signal(number) or events.append("sent")
    shop.time += timedelta(hours=12)
    former = signal.signal(number, lambda *_: events.append("ended"))
    try:
        running.tick()
    finally:
        signal.signal(number, former)
    assert events == ["sent", "ended"]


def test_release_1_can_read_when_a_task_was_sent(shop: Shop, redpaxos_cluster: Client) -> None:
    shop.conf.timezone = "Europe/Berlin"
    shop.deploy({"noon": NOON})
    shop.beat("2026-06-01 11:00")
    shop.beat("2026-06-01 12:00")
    note = redpaxos_cluster.kv.get("beat/beat/noon")
    assert note is not None
    assert note.value == b"2026-06-01T12:00:00+02:00"


def test_an_invalid_stored_timestamp_does_not_block_a_task(shop: Shop, redpaxos_cluster: Client) -> None:
    shop.deploy({"noon": NOON})
    redpaxos_cluster.kv.put("beat/beat/noon", "yesterday")
    assert shop.beat("2026-06-01 11:00") == []
    assert shop.beat("2026-06-01 12:00") == ["noon"]


def test_a_task_that_comes_back_after_weeks_is_not_due_for_the_time_before(shop: Shop) -> None:
    shop.deploy({"noon": NOON})
    shop.beat("2026-06-01 11:00")
    shop.deploy({})
    shop.beat("2026-06-02 09:00")
    shop.deploy({"noon": NOON})
    assert shop.beat("2026-06-24 09:00") == []
    assert shop.beat("2026-06-24 12:00") == ["noon"]


@pytest.mark.parametrize(
    ("former", "zone"),
    [(crontab(hour=13, minute=30), "UTC"), (NOON, "Asia/Tokyo"), (schedule(timedelta(days=1), relative=True), "UTC")],
)
def test_a_task_whose_timetable_changed_is_not_due_for_the_time_before(shop: Shop, former: Any, zone: str) -> None:
    shop.conf.timezone = zone
    shop.deploy({"report": former})
    shop.beat("2026-06-01 11:00+00:00")
    shop.beat("2026-06-01 23:00+00:00")
    changed = Shop("shop", broker="memory://", timezone="UTC")
    changed.conf.result_expires = None
    changed.deploy({"report": NOON})
    assert changed.beat("2026-06-02 12:20") == []
    assert changed.beat("2026-06-03 12:00") == ["report"]


def test_nothing_is_left_out_while_old_and_new_schedules_take_turns(shop: Shop) -> None:
    old, new = (
        {"moved": crontab(hour=12, minute=10)},
        {"moved": crontab(hour=12, minute=30), "added": crontab(hour=12, minute=40)},
    )
    sent = []
    shop.deploy(old)
    shop.beat("2026-06-01 11:00")
    for time, tasks in (
        ("12:00", new),
        ("12:11", old),
        ("12:20", new),
        ("12:29", old),
        ("12:31", new),
        ("12:39", old),
        ("12:41", new),
    ):
        shop.deploy(tasks)
        sent += [(time, name) for name in shop.beat(f"2026-06-01 {time}")]
    assert sent == [("12:11", "moved"), ("12:31", "moved"), ("12:41", "added")]


def test_a_task_with_a_long_interval_that_each_deployment_changes_slightly_still_becomes_due(shop: Shop) -> None:
    sent = []
    for day in range(1, 15):
        shop.deploy({"weekly": timedelta(days=7, seconds=day)})
        running = Scheduler(shop)
        sent += [(day, name) for hour in (0, 12) for name in shop.beat(f"2026-06-{day:02} {hour:02}:00", running)]
    assert sent == [(8, "weekly")]


def test_tasks_are_sent_above_the_quota_through_restarts_and_deployments(
    shop: Shop, redpaxos_cluster: Client, caplog: pytest.LogCaptureFixture
) -> None:
    shop.deploy({"noon": NOON, "moved": NOON, "removed": NOON})
    shop.beat("2026-06-01 11:00")
    redpaxos_cluster.kv.call(SetQuota(1), 30)
    shop.deploy({"noon": NOON, "moved": crontab(hour=13, minute=0), "new": crontab(hour=14, minute=0)})
    assert shop.beat("2026-06-01 12:00:00.5") == ["noon"]
    assert caplog.text.count("the cluster is full: schedules keep running") == 1
    assert [shop.beat(f"2026-06-01 {hour}:00") for hour in (13, 14, 15)] == [["moved"], ["new"], []]


@pytest.mark.parametrize(("time", "sent"), [("2026-06-01 12:00:30", []), ("2026-06-02 12:00:30", ["noon"])])
def test_beat_continues_from_the_records_of_release_3(
    shop: Shop, redpaxos_cluster: Client, time: str, sent: list[str]
) -> None:
    redpaxos_cluster.kv.put("beat/beat/##e3c91e009afdbbde", b'{"f02277301aeecba9":null}')
    redpaxos_cluster.kv.put("beat/beat/noon", b"2026-06-01T12:00:01+00:00")
    shop.deploy({"noon": NOON})
    assert shop.beat(time) == sent
