"""Check the invariants of a simulated run.

invariants         all invariants, checked at every write and every message
requests           compares the log and the responses with what clients have sent
appends            compares the responses to conditional, batched and ordered appends with the log
answers            compares the answers to proposals with the final log
proposals          records proposals, their copies and their answers, and finds those without an answer
streams            compares the versions and times that replicas store with the log
entry_times        compares the times that leaders propose with the members' wall clocks
pages              compares the pages of streams, prefixes and times with the log
reduced_slots      checks that a reduced slot keeps exactly its entries
replicas           compares the state of all replicas
runners            compares the object of a replicated class with its stored state
objects            finds where two objects of a replicated class differ
leases             checks that sessions and keys last as long as promised
durability         counts the disks that hold the slots whose votes are deleted
budget             limits the time and the bytes that work behind a bottleneck takes
facts              the durable votes, and the values that they have chosen
incarnations       tracks which copies of a store are stale, and whether each quorum had a witness
message_checker    compares the messages of nodes with the facts
reference_replica  the sessions, ephemeral keys and state machines that every replica must have
delayed_ids        the ids that delayed values keep in use
recorded_request   one client request and its result
histories          builds histories for the linearizability checker
machine_histories  compares the results of state machines with the log
quota_model        checks which puts the quota and the record limit reject

The *facts* are the ground truth: the disk writes that invariants.py has observed. The *reference replica* is the
checkers' own execution of the chosen log. A disk's *key* is its store id, with a suffix for each copy.
"""
