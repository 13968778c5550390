"""Executes the log, the same on every node.

replica            executes each chosen slot in order, and each command id once
appender           turns commands into entries, and checks their ids and conditions
snapshots          saves the replica's state from time to time, and restores it after a restart
executor           applies operations of sessions to the state machines
digests            checksums of the log, the results and the state, compared with the majority's
conversions        orders the changes of replicated classes against their old calls
machine_use        knows which of the users' machines the log has called
sessions           make sure that each operation is executed once
session_leases     tell the leader which sessions are alive
consistency_check  finds replicas whose state or log differs from the majority
state_check        verifies the keys and classes in memory against their checksums, in the background
upgrade            finalizes the upgrade to a later release
purge              frees the room of trimmed entries
compaction         lets go of the history, snapshot and log that still hold removed state
truncation         deletes slots that the log no longer needs
recovery           executes votes on a copy of the replica, for a backup without a quorum
snapshot_transfer  copies the state of another replica to one without state

Terms:

- A *digest* is a checksum by which replicas compare their log, results and state.
- The *log's clock* counts the milliseconds for which any node has led.
- A client *settles* a result by telling its session that it has received it.
- A snapshot consists of numbered *parts*. Its *origin* names the store and the machines that it belongs to.
- A *position* is a slot at which the log may be truncated. The replica notes one at regular distances in bytes.
- A replica is *without state* while neither its snapshot nor its log gives the state.
- *Leftovers* are removed state that a machine frees later.
- For a replicated class the log carries *changes*. Before release 5 it carried *old calls*, which every replica ran,
  and which made the class's *old state*. The *conversion* is the change that replaces that state.
"""
