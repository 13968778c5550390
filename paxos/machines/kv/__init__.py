"""The key-value store, as a replicated state machine.

store           executes commands and answers questions
messages        its commands, questions and answers
releases        which release brought which command
conditions      whether the conditions of a transaction hold
quota           how large the state may grow, and which writes are rejected beyond that
items           the item of each key, and the keys of each session; frees those of large removals in slices
keys            all keys, in order
lifetimes       which keys end when, and how much time they have left
history         the latest changes, and the watches that they concern
dropped         which keys had the changes that the history has dropped
claims          which keys are free, and which waiting client is woken for one
snapshot        the store as of one moment, for snapshots and backups, and back
"""
