"""Distributed locks with fencing tokens, and leader election.

A caller that wants a lock appends a key, its *claim*, to a queue in the key-value store. The first claim holds the
lock.

lock       one holder at a time, as callers use it
leader     runs a function on one of many processes
claims     reads the queue of claims, and decides which claim is first
holding    one acquisition, from its claim to its end: what a lock, a permit, a place and a queue item have in common
requests   the requests that make one claim, wait until it is first, and remove it
event      the event that tells a holder of a loss
losses     chooses the event that `lost` returns, also before a lock is acquired
callers    tells callers apart, and knows which `with` ends
lookalike  lets an object that stands for a method pass for a function

A *line* says where a kind of claim queues up, and by which rule. A *flow* identifies a caller by its `contextvars`
context; a caller also knows the flows that it comes from. A *block* is one `with` or `async with` statement, with what
it has acquired.
"""

from redpaxos.locks.claims import LOCKS, Claim, guard_of, locks_of
from redpaxos.locks.event import Event
from redpaxos.locks.leader import Leader, Term
from redpaxos.locks.lock import Lock, LockOptions

__all__ = ["LOCKS", "Claim", "Event", "Leader", "Lock", "LockOptions", "Term", "guard_of", "locks_of"]
