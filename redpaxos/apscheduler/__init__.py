"""APScheduler 3 on several hosts: the schedulers share one timetable, and no run is started twice.

A scheduler gets a due job in two steps. It *picks* the job, which only tells other schedulers to try other jobs. Then
it *reserves* the job's due runs, in a transaction that succeeds for one scheduler only.

job_store     the job store that APScheduler calls
reservations  reserves the due runs for one scheduler, and releases the runs that the scheduler could not start
due_jobs      picks due jobs for one scheduler, so that schedulers do not race for the same job
pace          decides how many jobs a scheduler reserves in one batch
lateness      keeps APScheduler from dropping a run that is late only because it has waited for the store
edits         decides which run comes next when a job is added again or changed
host          determines which jobs a scheduler can start, and handles fork and process exit
versions      checks that APScheduler and Python have the private attributes that host.py uses
timetable     keeps the jobs in the key-value store
"""

from redpaxos.apscheduler.job_store import JobStore

__all__ = ["JobStore"]
