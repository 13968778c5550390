"""Locks with fencing tokens.

lock     one holder at a time, as callers use it
claims   the queue of claims in the key-value store, and whose turn it is
holding  one time of holding a lock, and how its loss is noticed
"""

from redpaxos.locks.claims import LOCKS, Claim, guard_of, locks_of
from redpaxos.locks.holding import Event
from redpaxos.locks.lock import Lock, LockOptions

__all__ = ["LOCKS", "Claim", "Event", "Lock", "LockOptions", "guard_of", "locks_of"]
