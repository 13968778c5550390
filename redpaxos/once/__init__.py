"""Run a job once, however many processes call it, and give its result to all of them.

decorator  `once`, for functions and coroutine functions
keys       the key of a call, which is the same in every process
job        one call of a job: get the stored result, or do the work and store it
record     the job's record in the cluster, written under the job's lock
pruning    deletes old results
results    which results can be stored, and their form in the record
exact      encodes results that would not survive a round trip through plain JSON

A *job* is the work under one key. Its *record* is the key in the cluster that says whether it is started or done.
"""

from redpaxos.once.decorator import once
from redpaxos.once.job import ResultNotStoredError, WorkerDiedError, current_token
from redpaxos.once.pruning import PruneResult, prune

__all__ = ["PruneResult", "ResultNotStoredError", "WorkerDiedError", "current_token", "once", "prune"]
