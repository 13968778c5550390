"""Executes the log, the same on every node.

replica            executes each chosen slot in order, and each command id once
snapshots          saves the replica's state from time to time, and restores it after a restart
executor           applies operations of sessions to the state machines
machine_use        knows which of the users' machines the log has called
sessions           make sure that each operation is executed once
session_leases     tell the leader which sessions are alive
consistency_check  finds replicas whose state differs from the majority
upgrade            turns the cluster to a later release
purge              frees the room of trimmed entries
compaction         lets go of the history, snapshot and log that still hold removed state
truncation         deletes slots that the log no longer needs
snapshot_transfer  copies the state of another replica to one without state
"""
