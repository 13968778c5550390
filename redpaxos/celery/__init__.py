"""Celery on several hosts.

scheduler   sends the tasks of `beat_schedule`, each run at most once
task_notes  remembers when the tasks were sent
"""

from redpaxos.celery.scheduler import Scheduler

__all__ = ["Scheduler"]
