"""Detect stores that were rolled back or cloned, before their votes count.

detector        holds back the frames of a store that may be stale
own_store       whether the actor's own store is stale
other_stores    how far the stores of other actors got, and the checks that ask them
write_counters  names for the points in a store's history of synced writes
witness         what one actor knows of one other store
clones          the search for another process on a copy of the store
"""
