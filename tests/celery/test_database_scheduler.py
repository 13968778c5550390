"""When the rows of django-celery-beat are sent while users edit them and hosts take over. The test sets the clock."""

import subprocess
import sys
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import django
import pytest
from celery import Celery
from celery.schedules import crontab
from django.apps import apps
from django.conf import settings
from django.db import OperationalError, connection
from django.db.models import QuerySet
from django.test import override_settings

from redpaxos.celery import DatabaseScheduler
from tests.helpers.logs import records_of

pytestmark = pytest.mark.slow


class Crash(BaseException):
    """Simulates a crash of beat at the current line."""


class Shop(Celery):
    """An application whose clock the test sets, and whose beat runs on one host after the other."""

    time = datetime(2026, 6, 1, 11, tzinfo=UTC)

    def now(self):
        self.time += timedelta.resolution
        return self.time.astimezone(self.timezone)

    def at(self, time):
        """Set the clock to a time in UTC, which is of 1 June if it has no date."""
        self.time = datetime.fromisoformat(time if "-" in time else f"2026-06-01 {time}").replace(tzinfo=UTC)

    def beat(self, time, running=None, send=lambda: None):
        """Return the names of the tasks that beat sends at this time: on the next host, or on one where it runs."""
        self.at(time)
        sent = []
        scheduler = running or DatabaseScheduler(self)
        scheduler.send_task = lambda task, *arguments, **options: (
            send() or sent.append(options["headers"]["periodic_task_name"])
        )
        while scheduler.tick() == 0:
            assert len(sent) < 1000
        return sorted(sent)


@pytest.fixture(scope="module")
def models():
    """Set Django up, with a database in memory."""
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    settings.configure(
        INSTALLED_APPS=["django_celery_beat"], DATABASES={"default": database}, USE_TZ=True, TIME_ZONE="UTC"
    )
    django.setup()
    found = list(apps.get_app_config("django_celery_beat").get_models())
    with connection.schema_editor() as editor:
        for model in found:
            editor.create_model(model)
    return SimpleNamespace(**{model.__name__: model for model in found})


@pytest.fixture
def shop(client, models, monkeypatch):
    """Return an application without tasks, whose beats hold the lock."""
    lock = client.lock("beat")
    lock.acquire()
    for name, value in {"LOCK": "beat", "LOCK_TOKEN": str(lock.token), "CLUSTER": "test", "REDIS": "redis://"}.items():
        monkeypatch.setenv(f"REDPAXOS_{name}", value)
    monkeypatch.setattr("redpaxos.connect", lambda *url, **options: client)
    app = Shop("shop", broker="memory://")
    app.conf.result_expires = None
    app.lock = lock

    def now():
        return (
            app.now().astimezone(UTC)
            if settings.USE_TZ
            else app.now().astimezone(ZoneInfo(settings.TIME_ZONE)).replace(tzinfo=None)
        )

    monkeypatch.setattr("django.utils.timezone.now", now)
    monkeypatch.setattr(
        "django_celery_beat.tzcrontab.TzAwareCrontab.nowfunc", lambda self: app.now().astimezone(self.tz)
    )
    models.PeriodicTask.objects.all().delete()
    return app


@pytest.fixture(params=["on one host", "with takeovers"])
def beat(request, shop):
    """Return `shop.beat` for a beat that keeps running, or for a new one each time."""
    running = DatabaseScheduler(shop) if request.param == "on one host" else None
    return lambda time: shop.beat(time, running)


@pytest.fixture
def add(models):
    """Return a function that adds a row, which runs at an interval in minutes, daily at an hour, or at one time."""

    def add(name, *, minutes=None, hour=None, zone="UTC", at=None, **columns):
        if minutes:
            columns["interval"] = models.IntervalSchedule.objects.create(every=minutes, period="minutes")
        elif at:
            columns |= {"clocked": models.ClockedSchedule.objects.create(clocked_time=utc(at)), "one_off": True}
        else:
            columns["crontab"] = models.CrontabSchedule.objects.create(hour=hour, minute=0, timezone=zone)
        return models.PeriodicTask.objects.create(name=name, task="send", **columns)

    return add


def utc(time):
    return datetime.fromisoformat(f"2026-06-01 {time}+00:00")


def edit(row, **columns):
    """Change a row as the form in Django's admin does."""
    row.refresh_from_db()
    for name, value in columns.items():
        setattr(row, name, value)
    row.save()


def crash():
    raise Crash


def test_each_kind_of_row_is_sent_when_it_is_due(beat, add):
    rows = [
        add("interval", minutes=40),
        add("crontab", hour=12),
        add("clocked", at="11:50"),
        add("one-off", minutes=30, one_off=True),
    ]
    add("disabled", minutes=1, enabled=False)
    assert beat("11:29") == []
    assert beat("11:31") == ["one-off"]
    assert beat("11:41") == ["interval"]
    assert beat("11:50") == ["clocked"]
    assert beat("12:00") == ["crontab"]
    assert beat("12:20") == []
    assert beat("12:22") == ["interval"]
    for row in rows:
        row.refresh_from_db()
    shown = [(row.enabled, row.total_run_count, f"{row.last_run_at:%H:%M}") for row in rows]
    assert shown == [(True, 2, "12:22"), (True, 1, "12:00"), (False, 0, "11:50"), (False, 0, "11:31")]


def test_a_row_is_sent_with_its_present_arguments_and_options(shop, add):
    row = add("mail", minutes=1, args="[1]", queue="slow", headers='{"shop": 7}', expire_seconds=30)
    running, sent = DatabaseScheduler(shop), []
    running.send_task = lambda *arguments, **options: sent.append(
        (*arguments, options["queue"], options["expires"], options["headers"])
    )
    edit(row, args="[2]", kwargs='{"to": "ann"}')
    shop.at("11:02")
    running.tick()
    assert [(*task[:-1], task[-1]["shop"]) for task in sent] == [("send", [2], {"to": "ann"}, "slow", 30, 7)]


def test_a_crontab_keeps_its_zone_when_clocks_change(shop, beat, add):
    shop.at("2026-10-24 00:00")
    add("berlin", hour=12, zone="Europe/Berlin")
    add("tokyo", hour=21, zone="Asia/Tokyo")
    assert beat("2026-10-24 09:59") == []
    assert beat("2026-10-24 10:00") == ["berlin"]
    assert beat("2026-10-24 12:00") == ["tokyo"]
    assert beat("2026-10-25 10:30") == []
    assert beat("2026-10-25 11:00") == ["berlin"]
    assert beat("2026-10-25 11:30") == []


def test_a_row_is_sent_only_between_its_start_and_its_expiry(beat, add):
    interval = add("interval", minutes=60, start_time=utc("13:10"), expires=utc("15:00"))
    add("crontab", hour="*", start_time=utc("13:10"))
    add("begun", minutes=600, start_time=utc("09:00"))
    assert beat("11:00:01") == ["begun"]
    assert beat("13:09") == []
    assert beat("13:10:01") == ["interval"]
    assert beat("14:00") == ["crontab"]
    assert beat("14:11") == ["interval"]
    assert beat("15:12") == ["crontab"]
    add("any edit", hour=0)
    assert beat("15:13") == []
    interval.refresh_from_db()
    assert not interval.enabled


def test_a_row_that_is_renamed_or_reset_is_not_sent_again(beat, add):
    row = add("noon", hour=12, start_time=utc("10:00"))
    assert beat("12:00") == ["noon"]
    edit(row, name="midday", last_run_at=None)
    assert beat("12:00:30") == []
    assert beat("2026-06-02 12:00") == ["midday"]


def test_a_changed_timetable_counts_from_the_edit(shop, beat, add):
    row = add("daily", hour=20)
    assert beat("11:01") == []
    shop.at("14:59:58")
    row.crontab.hour = "12,15"
    row.crontab.save()
    assert beat("15:00:08") == ["daily"], "the edit came before 15:00, though beat saw it later"
    shop.at("17:00")
    row.crontab.hour = "16"
    row.crontab.save()
    assert beat("17:00:05") == []
    assert beat("2026-06-02 16:00") == ["daily"]


@pytest.mark.parametrize("is_enabled_at_first", [True, False])
def test_a_row_is_not_sent_for_the_time_that_it_was_disabled(shop, beat, add, models, is_enabled_at_first):
    row = add("noon", hour=12, enabled=is_enabled_at_first)
    assert beat("11:50") == []
    edit(row, enabled=False)
    assert beat("12:00") == []
    shop.at("12:10")
    # As the action in Django's admin does.
    models.PeriodicTask.objects.update(enabled=True)
    models.PeriodicTasks.update_changed()
    assert beat("12:10:01") == []
    assert beat("2026-06-02 12:00") == ["noon"]


def test_a_deleted_or_spent_row_leaves_no_record(beat, add, client):
    rows = [add(f"row {number}", hour=12) for number in range(2)]
    add("clocked", at="11:30")
    assert beat("11:30") == ["clocked"]
    rows[0].delete()
    assert beat("12:00") == ["row 1"]
    assert [item.key for item in client.kv.items("beat/beat/#row/")] == [f"beat/beat/#row/{rows[1].pk}"]


def test_a_one_off_row_is_sent_again_when_it_is_enabled_again(beat, add):
    row = add("clocked", at="11:30")
    assert beat("11:30") == ["clocked"]
    assert beat("11:31") == []
    edit(row, enabled=True)
    assert beat("11:32") == ["clocked"]
    assert beat("11:33") == []


@pytest.mark.parametrize(
    "timetable", [{"hour": 12}, {"minutes": 50}, {"at": "12:00"}, {"minutes": 1, "one_off": True}], ids=str
)
def test_a_run_is_not_sent_again_though_beat_died_before_it_updated_the_row(shop, add, timetable):
    row = add("task", **timetable)
    with pytest.raises(Crash):
        shop.beat("12:00", send=crash)
    edit(row, description="edited during the takeover")
    assert shop.beat("12:00:10") == shop.beat("12:05") == []
    row.refresh_from_db()
    assert row.enabled != row.one_off


def test_a_one_off_row_that_gets_a_new_time_while_it_is_sent_is_sent_again(shop, add, models):
    row = add("reminder", at="12:00")
    later = models.ClockedSchedule.objects.create(clocked_time=utc("13:00"))
    running = DatabaseScheduler(shop)
    assert shop.beat("12:00", running, send=lambda: edit(row, clocked=later)) == ["reminder"]
    assert shop.beat("12:59", running) == []
    assert shop.beat("13:00", running) == ["reminder"]


def test_a_row_that_is_deleted_while_it_is_sent_stays_deleted(shop, add, models):
    add("clocked", at="12:00")
    assert shop.beat("12:00", send=lambda: models.PeriodicTask.objects.all().delete() and None) == ["clocked"]
    assert not models.PeriodicTask.objects.exists()


def test_a_host_that_lost_the_lock_sends_nothing(shop, add):
    row = add("noon", hour=12)
    frozen = DatabaseScheduler(shop)
    shop.lock.release()
    with pytest.raises(SystemExit, match="noon is not sent: the lock was lost"):
        shop.beat("12:00", frozen, send=pytest.fail)
    row.refresh_from_db()
    assert (row.last_run_at, row.total_run_count) == (None, 0)


@pytest.mark.parametrize("timetable", [{"hour": 12}, {"at": "12:00"}], ids=str)
def test_a_row_that_the_broker_refused_is_sent_later(shop, add, timetable):
    def refuse():
        raise ConnectionRefusedError

    add("task", **timetable)
    assert shop.beat("12:00", send=refuse) == []
    assert shop.beat("12:01") == ["task"]
    assert shop.beat("12:02") == []


def test_beat_continues_while_the_database_is_down(shop, add, monkeypatch, caplog):
    def fail(*arguments, **options):
        raise OperationalError("the server is gone")

    add("noon", hour=12)
    clocked = add("clocked", at="12:00")
    running = DatabaseScheduler(shop)
    with monkeypatch.context() as away:
        for name in ("get", "update", "__iter__"):
            away.setattr(QuerySet, name, fail)
        assert shop.beat("12:00", running) == ["clocked", "noon"]
        assert shop.beat("12:01", running) == []
    assert "the database failed; beat continues with the cached schedule: the server is gone" in caplog.text
    assert shop.beat("12:02") == []
    clocked.refresh_from_db()
    assert not clocked.enabled


def test_a_row_that_cannot_be_read_stops_no_other(beat, add, models, caplog):
    add("arguments", hour=12, args="[1,")
    add("headers", hour=12, headers="[]")
    add("crontab", hour="25")
    add("good", hour=12)
    assert beat("12:00") == ["good"]
    assert all(f"task {name} is skipped" in caplog.text for name in ("headers", "crontab"))
    assert not models.PeriodicTask.objects.get(name="arguments").enabled


def errors_of(caplog):
    """Return the names of the tasks that the logged errors are about."""
    records = records_of(caplog, "redpaxos.celery")
    return sorted(record.getMessage().split()[1] for record in records if record.levelname == "ERROR")


def test_a_row_that_cannot_be_loaded_computed_or_sent_is_logged_once_and_stops_no_other(shop, add, models, caplog):
    rows = {name: add(name, hour="*") for name in ("february", "first", "zone", "headers", "last")}
    models.CrontabSchedule.objects.filter(pk=rows["february"].crontab_id).update(day_of_month=30, month_of_year=2)
    with connection.cursor() as cursor:
        cursor.execute(
            "UPDATE django_celery_beat_crontabschedule SET timezone = 'Mars/Base' WHERE id = %s",
            [rows["zone"].crontab_id],
        )
    edit(rows["headers"], headers="[]")
    add("endless", minutes=2_000_000_000, start_time=utc("10:00"))
    add("arguments", hour="*", args="5")
    running = DatabaseScheduler(shop)
    for hour in (12, 13, 14):
        edit(rows["first"], description=hour)
        assert shop.beat(f"{hour}:00", running) == ["first", "last"]
    assert errors_of(caplog) == ["arguments", "endless", "february", "headers", "zone"]
    models.CrontabSchedule.objects.update(timezone="UTC", day_of_month="*", month_of_year="*")
    models.PeriodicTasks.update_changed()
    shop.beat("14:01", running)
    assert shop.beat("15:00", running) == ["february", "first", "last", "zone"]


def test_the_text_of_a_row_neither_forges_a_line_of_the_log_nor_controls_the_terminal(shop, add, models, caplog):
    row = add("bad\nforged \x1b[2J", hour="*")
    models.CrontabSchedule.objects.filter(pk=row.crontab_id).update(minute="\x1b[2J\nforged")
    assert shop.beat("12:00") == []
    assert r"task bad forged \x1b[2J is skipped" in caplog.text
    assert "\nforged" not in caplog.text
    assert not any("\x1b" in record.getMessage() for record in caplog.records)


def test_an_expired_row_blocks_no_other(shop, add):
    add("expires", minutes=10, expires=utc("11:15"))
    add("one-off", minutes=10, one_off=True)
    add("noon", hour=12)
    running = DatabaseScheduler(shop)
    assert shop.beat("11:11", running) == ["expires", "one-off"]
    assert shop.beat("12:00", running) == ["noon"]


def test_edits_leave_beat_most_of_its_time_for_sending(shop, add, monkeypatch):
    """Reading the rows takes a second, and sending a task a tenth of a second. Each task saves a row."""
    rows = [add(f"row {number}", hour=12) for number in range(60)]
    running, readings = DatabaseScheduler(shop), []
    read = sys.modules["redpaxos.celery.tables"].read

    def read_slowly(*arguments):
        shop.time += timedelta(seconds=1)
        readings.append(shop.time)
        return read(*arguments)

    def send():
        shop.time += timedelta(seconds=0.1)
        edit(rows[0])

    monkeypatch.setattr("redpaxos.celery.tables.read", read_slowly)
    assert shop.beat("12:00", running, send) == sorted(row.name for row in rows)
    assert len(readings) == 2


def test_a_row_counts_from_its_own_edit_though_others_are_edited_later(shop, beat, add):
    row, other = add("noon", hour=12, enabled=False), add("other", hour=20)
    assert beat("11:59:57") == []
    shop.at("11:59:58")
    edit(row, enabled=True)
    shop.at("12:00:01")
    edit(other)
    assert beat("12:00:02") == ["noon"]


@pytest.mark.parametrize("how", ["form", "action"])
@pytest.mark.parametrize(
    "timetable", [{"minutes": 50}, {"hour": "*"}, {"minutes": 50, "start_time": utc("11:30")}], ids=str
)
def test_a_one_off_row_that_is_enabled_again_counts_from_that_edit(shop, beat, add, timetable, how):
    row = add("reminder", one_off=True, **timetable)
    assert beat("12:00") == ["reminder"]
    shop.at("15:10")
    if how == "form":
        edit(row, enabled=True)
    else:
        type(row).objects.update(enabled=True)
        apps.get_model("django_celery_beat.PeriodicTasks").update_changed()
    assert beat("15:10:05") == beat("15:59") == []
    assert beat("16:00:01") == ["reminder"]
    assert beat("18:00") == []


def test_a_new_one_off_row_counts_from_the_last_run_that_it_was_given(beat, add):
    assert beat("11:01") == []
    add("at once", minutes=50, one_off=True, last_run_at=utc("10:00"))
    assert beat("11:02") == ["at once"]


def test_a_one_off_row_is_sent_again_though_beat_died_before_it_deleted_the_record(shop, add, monkeypatch):
    row = add("reminder", at="12:00")
    with monkeypatch.context() as dying:
        dying.setattr("redpaxos.celery.row_records.RowRecords.forget", lambda *_: crash())
        with pytest.raises(Crash):
            shop.beat("12:00")
    edit(row, enabled=True)
    assert shop.beat("12:01") == ["reminder"]
    assert shop.beat("12:02") == []


def test_beat_resumes_where_the_scheduler_of_django_celery_beat_stopped(shop, add):
    add("sent", hour=10, last_run_at=utc("10:00"))
    add("missed", hour=10, last_run_at=utc("10:00") - timedelta(days=1))
    add("spent", at="10:00", last_run_at=utc("10:00"), total_run_count=1)
    assert shop.beat("11:01") == ["missed"]


def test_tasks_of_the_settings_get_rows_and_keep_their_time_in_a_takeover(shop, models):
    shop.conf.result_expires = 60
    shop.conf.beat_schedule = {
        "noon": {"task": "send", "schedule": crontab(hour=12, minute=0)},
        "wrong": {"task": "send"},
    }
    assert shop.beat("11:59:55") == []
    assert shop.beat("12:00:05") == ["noon"]
    assert shop.beat("12:00:15") == []
    assert {row.name for row in models.PeriodicTask.objects.all()} == {"celery.backend_cleanup", "noon"}


def test_a_time_from_a_clock_that_was_ahead_counts_as_now(beat, add):
    add("pulse", minutes=1)
    assert beat("2027-06-01 12:00") == ["pulse"]
    assert beat("12:00") == []
    assert beat("12:01:01") == ["pulse"]


def test_a_project_without_time_zone_support_works(shop, add):
    with override_settings(USE_TZ=False, DJANGO_CELERY_BEAT_TZ_AWARE=False, TIME_ZONE="Asia/Tokyo"):
        row = add("interval", minutes=30)
        assert shop.beat("11:29") == []
        assert shop.beat("11:31") == ["interval"]
        assert shop.beat("12:00") == []
        row.refresh_from_db()
        assert f"{row.last_run_at:%H:%M}" == "11:31"


def test_the_package_needs_no_django():
    program = "import sys; sys.modules['django'] = None; from redpaxos.celery import *; DatabaseScheduler"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_rows_are_sent_above_the_quota_while_others_are_added(beat, add, exceed_quota, caplog):
    add("noon", hour=12)
    assert beat("11:10") == []
    exceed_quota()
    add("new", at="13:00")
    assert [beat(time) for time in ("12:00", "12:30", "13:00", "13:30")] == [["noon"], [], ["new"], []]
    assert "the cluster is full: schedules keep running" in caplog.text


@pytest.mark.parametrize(("time", "sent"), [("2026-06-01 12:00:30", []), ("2026-06-02 12:00:30", ["noon"])])
def test_beat_continues_from_a_record_of_release_3(shop, client, add, time, sent):
    record = b'{"timetable":"953783e0468637dc","since":"2026-06-01T12:00:01Z","is_spent":false}'
    client.kv.put(f"beat/beat/#row/{add('noon', hour=12).id}", record)
    assert shop.beat(time) == sent
