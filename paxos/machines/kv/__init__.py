"""The key-value store, as a replicated state machine.

store           executes commands and answers questions
messages        its commands, questions and answers
traits          each command's release gate and size, and what a client has to know about it
conditions      whether the conditions of a transaction hold
quota           how large the state may grow, and which writes are rejected beyond that
usage           counts keys and bytes by prefix
items           the item of each key, and the keys of each session; frees those of large removals in slices
keys            all keys, in order
lifetimes       which keys end when, and how much time they have left
history         the latest changes, and the watches that they concern
dropped         which keys had the changes that the history has dropped
claims          which keys are free, and which waiting client is woken for one
snapshot        the store as of one moment, for snapshots and backups, and back

A *tick* is an action in the log that starts and ends times to live (paxos/requests/key_expiry.py proposes it).
*Leftovers* are the items of removed keys whose memory is not freed yet. A *waiter* is a function that answers a query,
or returns b"" while there is nothing to report; to *rouse* it is to have it called again.

CONTRIBUTING.md explains how to add a command.
"""
