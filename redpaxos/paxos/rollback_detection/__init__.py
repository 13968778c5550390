"""Detects stores that were rolled back or cloned, before their votes count.

A restored volume snapshot has the right store id, but has forgotten promises. Nothing in the store shows that, so the
other nodes remember its progress: each store counts its synced writes, and sends that write counter in every frame. A
node stops if its store's counter is behind the one that other nodes remember. Start with detector.py, which has the
rules.

detector        holds back the frames of a store that may be stale
own_store       whether the event loop's own store is stale
other_stores    the write positions of other event loops' stores, and the checks that verify them
write_counters  counts a store's synced writes, and compares write positions
witness         one event loop's view of one other store
clones          the search for another process on a copy of the store

Terms:

- A *write position*, or *position* (the record `Mark`), is one value of a write counter. It consists of an incarnation,
  the number of synced writes in that incarnation, and a *trail*. The trail has one *stamp*, taken from the clock, for
  each of the latest writes. A position *contains* the positions that led to it.
- A store is *stale*, or *behind*, if another node has seen it at a position that is missing from its own history.
- Two processes that run on copies of one store are *clones* of each other (`LookForTwin` and `TwinFound` on the wire).
- A *suspicion* is a position that a third node has relayed, but that the store has not yet shown it has reached.
- A *check* asks a store whether it has reached certain positions.
- A virtual machine is *reverted with its memory* if it resumes from a snapshot of both its disk and its memory.
"""
