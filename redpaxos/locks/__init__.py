"""Locks with fencing tokens, and leaders.

lock     one holder at a time, as callers use it
leader   runs a function on one of many processes
claims   the queue of claims in the key-value store, and whose turn it is
holding  one claim, from making it to removing it: what a lock, a permit, a place and a queue item have in common
callers  tells callers apart, and knows which `with` ends
"""

from redpaxos.locks.claims import LOCKS, Claim, guard_of, locks_of
from redpaxos.locks.holding import Event
from redpaxos.locks.leader import Leader, Term
from redpaxos.locks.lock import Lock, LockOptions

__all__ = ["LOCKS", "Claim", "Event", "Leader", "Lock", "LockOptions", "Term", "guard_of", "locks_of"]
