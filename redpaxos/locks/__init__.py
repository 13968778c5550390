"""Locks with fencing tokens.

lock  one holder at a time, in the order of asking
"""

from redpaxos.locks.lock import LOCKS, Claim, Lock, guard_of, locks_of

__all__ = ["LOCKS", "Claim", "Lock", "guard_of", "locks_of"]
