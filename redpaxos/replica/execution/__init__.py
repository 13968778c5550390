"""Executes the log deterministically on every node.

replica            executes each chosen slot in order, and each command id once
appender           turns commands into entries, and checks their ids and conditions, and assigns versions
restores           tracks the restore of a backup, and keeps the commands of clients out of it
snapshots          saves the replica's state periodically, and restores it after a restart
executor           applies the operations of sessions to the state machines
digests            checksums of the log, the results and the state, compared with the majority's
conversions        orders the changes of replicated classes relative to their old calls
machine_use        tracks which user-defined machines the log has called
sessions           ensures that each operation is executed once
session_leases     reports live sessions to the leader
consistency_check  detects replicas whose state or log differs from the majority
state_check        verifies the keys and classes in memory against their checksums, in the background
upgrade            finalizes the upgrade to a later release
erasures           the set of erased revisions
erasure_barrier    tracks whether the replica may lack an erasure, and so must send no value
purge              reclaims the space of trimmed entries
reclaiming         follows the leader's trims while the disk is too full to learn them
wiper              removes erased values from the stored slots
backup_holds       pauses the purge while a backup reads the log of its moment
reducer            drops refused commands and operations from the truncated slots that have entries
compaction         discards the history, snapshot and log that still contain deleted state
truncation         deletes slots that the log no longer needs
copies             counts the other replicas that hold a slot on disk
completeness       tracks whether this replica has all slots whose votes are deleted
recovery           executes votes on a copy of the replica, for a backup without a quorum
snapshot_transfer  copies another replica's state to a replica without state

Terms:

- A *digest* is a checksum by which replicas compare their log, results and state.
- The *log clock* counts the milliseconds during which the cluster has had a leader.
- A client *settles* a result by acknowledging the result in its session.
- A snapshot consists of numbered *parts*. Its *origin* identifies the store and the machines that it belongs to.
- A *position* is a slot at which the log may be truncated. The replica records one at regular byte intervals.
- A replica is *without state* if it cannot rebuild the state from its snapshot or its log.
- *Garbage* is deleted state that a machine frees later. The state machine interface calls it *leftovers*.
- For a replicated class, the log contains *changes*. Before release 5 it contained *old calls*, which every replica ran
  to produce the class's *old state*. The *conversion* is the change that replaces that state.
"""
