"""Distributed locks with fencing tokens, and leader election.

A caller that wants a lock appends a key, its *claim*, to a queue in the key-value store. The first claim holds the
lock.

lock       the public lock class
leader     runs a function on one of many processes
claims     reads the queue of claims, and decides which claim is first
holding    the lifecycle of one acquisition, shared by locks, semaphores, barriers, parties and queues
requests   the requests that create one claim, wait until it is first, and remove it
event      the event that notifies a holder of a loss
losses     chooses the event that `lost` returns, even before a lock is acquired
callers    identifies callers, and matches each `__exit__` to its `with`
lookalike  makes a method descriptor look like a function

A *line* specifies the key prefix under which claims queue, and the rule for when a claim may proceed. A *flow*
identifies a caller by its `contextvars` context; a caller also knows its ancestor flows. A *block* is one `with` or
`async with` statement, together with what it has acquired.
"""

from redpaxos.locks.claims import LOCKS, Claim, guard_of, locks_of
from redpaxos.locks.event import Event
from redpaxos.locks.leader import Leader, Term
from redpaxos.locks.lock import Lock, LockOptions

__all__ = ["LOCKS", "Claim", "Event", "Leader", "Lock", "LockOptions", "Term", "guard_of", "locks_of"]
