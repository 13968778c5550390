"""Schedule Celery's tasks on any number of hosts. One host at a time sends them, and each run is sent at most once.

    redpaxos lock run beat -- celery -A shop beat -S redpaxos.celery:Scheduler

The key-value store records when each task was last sent, and the next host resumes from there (see records.py). Beat
writes the record before it sends the task, and only while it holds the lock. No run is therefore sent twice, even by a
host that was frozen or suspended.

- If the broker is unreachable or refuses a task, the task was definitely not sent, and beat retries.
- If the broker connection breaks while a task is in flight, or beat dies after writing the record, beat cannot know
  whether the task was sent. The task is then not sent again until it is next due.
- When asked to shut down, beat first sends the task that it has recorded.
"""

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import wraps
from importlib import import_module
from pathlib import Path
from typing import Any

from celery.beat import ScheduleEntry, SchedulingError
from celery.beat import Scheduler as Beat
from celery.exceptions import ImproperlyConfigured
from celery.schedules import schedstate
from celery.signals import after_task_publish

import redpaxos
from redpaxos.celery.agenda import Agenda
from redpaxos.celery.failures import Failures
from redpaxos.celery.records import Records, TaskRecords
from redpaxos.celery.timetables import CLOCK_ERROR
from redpaxos.client import Client

# Celery's handler of SIGTERM makes a scheduler if there is none yet, and may interrupt a scheduler that is about to
# connect. So connect() must have nothing left to import, or the handler would find half-imported modules.
import_module("redpaxos.client.environment")
import_module("redpaxos.client.explicit")
import_module("redpaxos.transport.open")
import_module("redpaxos.transport.redis.threaded")

# `redpaxos lock run` sets these for its command.
_VARIABLES = ("REDPAXOS_LOCK", "REDPAXOS_LOCK_TOKEN", "REDPAXOS_CLUSTER", "REDPAXOS_REDIS")
_RETRY_SECONDS = 10.0
"""The retry delay after the broker was unreachable or refused the task."""
_WATCHDOG_SECONDS = 1.0
"""If `redpaxos lock run` has a watchdog, beat touches the watchdog's file at least this often."""


class TaskEntry(ScheduleEntry):  # type: ignore[misc] # Celery has no types.
    """A task of the schedule.

    Beat makes only one attempt to hand it to the broker, because a retry could send it twice.
    """

    @wraps(ScheduleEntry.__init__)  # type: ignore[misc]
    def __init__(self, *arguments: Any, retry_at: float = 0.0, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.options: dict[str, Any] = {**self.options, "retry": False}
        # The task is not due before this monotonic time, for example after the broker refused it.
        self.retry_at = retry_at

    def is_due(self) -> Any:
        """Return whether to send the task now, and the number of seconds until the next check."""
        seconds_left = self.retry_at - time.monotonic()
        return schedstate(is_due=False, next=seconds_left) if seconds_left > 0 else super().is_due()


class Scheduler(Beat):  # type: ignore[misc] # Celery has no types.
    """Send the tasks of `beat_schedule` from one of many hosts, each run at most once.

    It finds the cluster and the lock in the environment variables that `redpaxos lock run beat -- celery -A shop beat`
    sets. Select the scheduler with `-S redpaxos.celery:Scheduler`, or in the settings::

        app.conf.beat_scheduler = "redpaxos.celery:Scheduler"

    If the broker is unreachable or refuses a task, beat retries every ten seconds. A task that cannot be loaded or sent
    is logged once, and the others continue. A new or rescheduled task is not sent for times in the past. When a frozen
    host resumes, it might still send the one run that it had already recorded.
    """

    Entry = TaskEntry
    _cluster: Client | None = None  # None until it is connected. Celery may close the scheduler before.
    # When to check each task next. None if the next tick has to rebuild the agenda.
    _agenda: Agenda | None = None
    _ticked_at: datetime  # When the last tick began. Used to detect that the clock was set back.
    _reaches_broker = True  # Whether the last attempt to connect to the broker has worked.
    _is_published = False  # Whether the broker accepted the most recently sent task.

    @wraps(Beat.__init__)  # type: ignore[misc]
    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._failures = Failures()
        super().__init__(*arguments, **options)

    def setup_schedule(self) -> None:
        """Connect to the cluster, and resume where the previous lock holder stopped."""
        if missing := [name for name in _VARIABLES if not os.environ.get(name)]:
            raise ImproperlyConfigured(f"{', '.join(missing)}: start beat with `redpaxos lock run NAME -- celery …`")
        lock, token, _, url = (os.environ[name] for name in _VARIABLES)
        self._cluster = redpaxos.connect(url)
        after_task_publish.connect(self._record_published, dispatch_uid=id(self))
        try:
            guard = self._cluster.guard(lock, int(token))  # Lets a write succeed only while the lock is held.
            self._open(Records(self._cluster.kv, guard, lock))
            # Schedule Celery's own tasks, and then those of the settings.
            self.install_default_entries(self.schedule)
            self.update_from_dict(self.app.conf.beat_schedule)
            self._resume()
        except BaseException:
            # Celery does not have this scheduler yet, and so cannot close it.
            self._cluster.close()
            raise

    def update_from_dict(self, dict_: dict[Any, Any]) -> None:
        """Schedule these tasks from the settings."""
        for name, fields in dict_.items():
            with self._failures.contain(name, "from the settings is skipped"):
                super().update_from_dict({name: fields})

    @property
    def producer(self) -> Any:
        """Return a producer that connects on first use. Celery's default would block here while the broker is down."""
        return self.Producer(self.connection, auto_declare=False)

    @wraps(Beat.tick)
    def tick(self, *arguments: Any, **options: Any) -> float:
        """Send one task that is due, and return how many seconds to pause."""
        watchdog_file = os.environ.get("REDPAXOS_WATCHDOG_FILE")
        if watchdog_file and self._reaches_broker:  # Without a broker, the watchdog should let another host try.
            Path(watchdog_file).touch()
        self._follow_changes()
        self._ticked_at = self._now()
        if self._agenda is None or not self.schedules_equal(self.old_schedulers, self.schedule):
            self._agenda = self._new_agenda()
        seconds_to_next = self._agenda.send_next(self.schedule, self._ticked_at, self._send)
        pause: float = min(seconds_to_next, self.max_interval)
        if pause > 0:
            # The broker may be down when the next task is due, and only a new connection detects that.
            self.connection.release()
        return min(pause, _WATCHDOG_SECONDS) if watchdog_file else pause

    def apply_async(self, entry: ScheduleEntry, producer: Any = None, advance: bool = True, **options: Any) -> Any:
        """Record the task as sent, and then send it. Logs any error, but raises SystemExit if the lock was lost."""
        result = None
        with self._failures.contain(entry.name, "failed to be sent"):
            self._reach_broker(entry)
            if not self._record_sent(entry):
                raise SystemExit(f"{entry.name} is not sent: the lock was lost")
            self._is_published = False
            try:
                result = super().apply_async(entry, producer=producer, advance=advance, **options)
            except SchedulingError as error:
                # Celery may also fail after the broker has accepted the task, while it publishes an event about the
                # task.
                if self._is_published or not self._was_refused(error):
                    raise
                self._record_refused(entry)
                raise self._retry_later(entry, error) from error
        return result

    def _new_agenda(self) -> Agenda:
        """Build a new agenda, and keep a copy of the schedule so that tick() can detect changes."""
        self.old_schedulers = dict(self.schedule)
        return Agenda(self.schedule, self.is_due, self._now(), self._failures)

    def _send(self, entry: TaskEntry) -> None:
        """Send a due task, deferring termination signals until it is sent."""
        with _deferring_signals():
            self.reserve(entry)  # Celery replaces the entry by one for the next run.
            self.apply_entry(entry, producer=self.producer)

    def _reach_broker(self, entry: TaskEntry) -> None:
        """Connect to the broker before recording the task as sent. On failure, schedule a retry and raise."""
        self._reaches_broker = False
        try:
            self.connection.ensure_connection(max_retries=1, interval_start=0)
        except Exception as error:
            raise self._retry_later(entry, error) from error
        self._reaches_broker = True

    def _record_published(self, **details: Any) -> None:
        """Record that the broker accepted a task. This handles Celery's `after_task_publish` signal."""
        self._is_published = True

    def _open(self, records: Records) -> None:
        """Set up this scheduler's records once beat is connected to the cluster."""
        self._task_records = TaskRecords(records, self._failures)

    def _record_sent(self, entry: Any) -> bool:
        """Record that the task is being sent. Returns False if the lock was lost."""
        return self._task_records.write(entry.name, self.app.now())

    def _record_refused(self, entry: Any) -> None:
        """Revert the record that the task was sent, because the broker refused the task."""
        self._task_records.write(entry.name, entry.last_run_at)  # This entry still has the previous run time.

    def _follow_changes(self) -> None:
        """Reread the records if the clock was set back. Called at the start of each tick."""
        if self._was_clock_ahead():
            self._resume()

    def _was_clock_ahead(self) -> bool:
        """Return whether the clock was set back, in which case Celery would wait for the clock to catch up."""
        return self._now() < self._ticked_at - CLOCK_ERROR

    def _resume(self) -> None:
        """Schedule each task from the time at which any host last sent it."""
        self._ticked_at = self._now()
        if not self._task_records.resume(self.schedule, self.app.timezone, self._ticked_at):
            raise SystemExit("beat cannot start: the lock was lost")
        self._agenda = None

    def _retry_later(self, entry: TaskEntry, error: Exception) -> SchedulingError:
        """Schedule a retry for a task that the broker definitely did not receive. Returns the error to log."""
        entry.retry_at = time.monotonic() + _RETRY_SECONDS
        # _send() has replaced the entry by one for the next run. Putting it back keeps this run due.
        self.schedule[entry.name] = entry
        return SchedulingError(f"it was not sent, and will be retried in {_RETRY_SECONDS:.0f} s: {error}")

    def _was_refused(self, error: BaseException | None) -> bool:
        """Return whether the broker definitely did not get the task: it was unreachable, or returned an error."""
        connection = self.connection
        while error is not None:  # Celery and kombu wrap the broker's error in errors of their own.
            # A channel error is a response from the broker. Some transports count an error as both kinds, and a
            # connection that broke may have delivered the task.
            is_of_connection = isinstance(error, connection.connection_errors)
            is_answer = isinstance(error, connection.channel_errors) and not is_of_connection
            if is_answer or isinstance(error, ConnectionRefusedError):
                return True
            error = error.__cause__ or error.__context__
        return False

    def _now(self) -> datetime:
        """Return the current time in UTC.

        Python ignores DST when it compares two times in the same zone, so local times could compare incorrectly.
        """
        now: datetime = self.app.now()
        return now.astimezone(UTC)

    def close(self) -> None:
        """Disconnect from the cluster."""
        super().close()
        if self._cluster is not None:
            self._cluster.close()


@contextmanager
def _deferring_signals() -> Iterator[None]:
    """Defer SIGTERM and SIGINT until the block exits.

    Otherwise Celery's handler could stop beat after a task is recorded as sent but before the broker has it. A signal
    mask is not enough, because another thread would get the signal. If the block hangs, the supervisor sends SIGKILL.
    """
    received: list[int] = []
    is_main_thread = threading.current_thread() is threading.main_thread()  # No other thread may set a handler.
    numbers = (signal.SIGTERM, signal.SIGINT) if is_main_thread else ()
    former_handlers = {
        number: signal.signal(number, lambda number, _: received.append(number))
        for number in numbers
        if signal.getsignal(number) is not None  # A handler that was not set from Python could not be restored.
    }
    try:
        yield
    finally:
        for number, handler in former_handlers.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])
