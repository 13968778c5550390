"""A durable transport for Celery, highly available beat, and tasks that run once.

transport           sends tasks to the cluster
intake              hands the cluster's tasks to a worker
scheduler           sends the tasks of `beat_schedule`, each run at most once
database_scheduler  the same for the tables of django-celery-beat
once_task           a task that is executed once, however often it is delivered
agenda              decides which task beat sends next
failures            keeps the error of one task from stopping the others, and logs it once
records             keeps beat's records in the cluster, such as when the tasks of `beat_schedule` were sent
row_records         remembers when the rows of the tables were sent
tables              reads and updates the tables; the only module that imports Django
timetables          compares and evaluates timetables

*Beat* is Celery's scheduler process, and a *tick* is one iteration of its loop. An *entry* is one task of the schedule,
and its *timetable* (`schedule`) says when it runs, such as a crontab or an interval. A scheduler's *record* is a key in
the cluster that says when a task was last sent. A *one-off* row is sent once, and then disabled.
"""

from redpaxos.celery.database_scheduler import DatabaseScheduler
from redpaxos.celery.once_task import OnceTask
from redpaxos.celery.scheduler import Scheduler
lazy from redpaxos.celery.transport import Transport, move_to_redis

__all__ = ["DatabaseScheduler", "OnceTask", "Scheduler", "Transport", "move_to_redis"]
