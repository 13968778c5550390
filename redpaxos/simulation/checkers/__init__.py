"""Check that a simulated run keeps all invariants.

invariants         all invariants, checked at every write and every message
requests           compares the log and the answers with what clients have sent
appends            compares the answers to conditional, batched and ordered appends with the log
replicas           compares the state of all replicas
runners            compares the object of a replicated class with its stored state
objects            finds where two objects of a replicated class differ
leases             checks that sessions and keys last as long as their clients were told
facts              the votes on disk, and what they have chosen
lives              which copy of a store is behind, and whether a quorum had a member that knew it
message_checker    compares the messages of nodes with the facts
reference_replica  the sessions, ephemeral keys and state machines that every replica must have
recorded_request   one request of a client, and its result
histories          makes histories for the linearizability checker
machine_histories  compares the answers of state machines with the log

The *facts* are what invariants.py has seen written to the disks. The *reference replica* is the checkers' own execution
of the chosen log. A disk's *key* is its store's id, with a suffix for each copy.
"""
