"""Detects stores that were rolled back or cloned, before their votes count.

A restored snapshot of a volume has the right store id, but has forgotten promises. Nothing on it shows that, so the
other nodes remember how far the store had got: each store counts its synced writes, and sends that write counter in
every frame. A store that is behind what others remember stops. Start with detector.py, which has the rules.

detector        holds back the frames of a store that may be stale
own_store       whether the actor's own store is stale
other_stores    how far the stores of other actors got, and the checks that ask them
write_counters  counts a store's synced writes, and compares marks
witness         what one actor knows of one other store
clones          the search for another process on a copy of the store

Terms:

- A *mark* (the record `Mark`) is one value of a write counter: an incarnation, its number of synced writes, and a
  *trail* with a *stamp* from the clock for each of the latest writes. It *contains* the marks that led to it.
- A store is *stale*, or *behind*, if another node knows a mark of it that it has never reached.
- Two processes that run on copies of one store are *clones* of each other. Wire messages call them twins.
- A *doubt* is a mark that a third node has passed on, and that the store has not yet shown to have reached.
- A *check* asks a store whether it has reached some marks.
"""
