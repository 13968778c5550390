"""The background check of a store, and the repair of damaged copies of chosen values.

Each event loop scrubs its own store. The event loop runs these components directly (event_loop/cycles/scrub_driver.py),
outside any Paxos group. They therefore work without a leader, and before the store is allowed to vote. The safety
argument is in docs/internals/protocol.md#scrubbing-and-repair.

scrubber        checks every row within `scrub_seconds`, in small steps
snapshot_check  checks the snapshot file in each pass, and saves a new one if it is damaged
repair          replaces a damaged row with another store's copy, or stops the node
replies         sends this store's copy of a row to a store whose own copy is damaged
chosen_mark     records in an acceptor's store which votes may be repaired
descriptions    names the revisions or the decree that a damaged row holds
damaged_leader  lets another node lead if it waits too long for the leader's damaged row
damaged_replay  reports a row that a starting replica could not replay
"""
