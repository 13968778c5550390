"""The background check of a store, and the repair of damaged copies of chosen values.

Each actor scrubs its own store. These parts belong to no group: the actor runs them (actors/scrub_driver.py), so they
work without a leader, and before a store is admitted. docs/internals/protocol.md#scrubbing-and-repair has the argument.

scrubber        checks every row within `scrub_seconds`, in small steps
snapshot_check  checks the snapshot file in each pass, and saves a new one if it is damaged
repair          replaces a damaged row with another store's copy, or stops the node
copies          sends this store's copy of a row to a store that repairs it
chosen_mark     records in an acceptor's store which votes may be repaired
damaged_replay  reports a row that a starting replica could not replay
"""
