"""The key-value store, as a replicated state machine.

store           executes commands and answers queries
traits          each command's release gate, size and other properties that clients need
conditions      evaluates the conditions of a transaction
quota           limits the size of the state and of the hidden records, and rejects writes that exceed a limit
usage           counts keys and bytes by prefix
items           each key's item and each session's keys; frees the memory of large deletions incrementally
keys            the sorted index of all keys
hidden          leaves records and delayed values out of ranges, watches and prefix deletions
delays          the stored values of delayed proposals
consumers       the stored state of named consumers, which retention and metrics read
old_consumers   that state as releases before 15 stored it, and its conversion
stored_consumers  decodes a consumer's keys, in either form
lifetimes       tracks when keys expire and how much time they have left
history         the recent changes, and the watches on them
dropped         summarizes the keys whose changes have been dropped from the history
claims          finds unclaimed keys, and wakes one waiting client for each
snapshot        saves and restores a point-in-time copy of the store, for snapshots and backups

A *tick* is a log action that starts TTLs and expires keys (replica/requests/key_expiry.py proposes it). The items of
deleted keys are *garbage* until they are freed. A *waiter* is a function that returns a query's result, or b"" while
there is nothing to report; to *wake* a waiter is to schedule another call to it.

CONTRIBUTING.md explains how to add a command.
"""
