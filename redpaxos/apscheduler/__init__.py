"""APScheduler 3 on several hosts: the schedulers share one timetable, and no run is started twice.

job_store  the job store that APScheduler calls
claims     claims the runs that are due for one scheduler, and gives back those that it could not start
backlog    shares the due jobs among the schedulers, so that they do not race for them
lateness   keeps the store's own time from costing a run
edits      decides which run comes next when a job is added again or changed
host       finds out which jobs a scheduler can start, and handles a fork and the end of its process
timetable  keeps the jobs in the key-value store
"""

from redpaxos.apscheduler.job_store import JobStore

__all__ = ["JobStore"]
