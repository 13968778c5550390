"""Replicated state machines.

port        the interface that every machine implements
checksums   finds damage to the keys and classes in memory
raised      an exception of a machine, as the result of its command
loading     saves users' machines for a backup, and loads them into a new cluster
kv/         the key-value store
classes/    replicated classes: a user's plain Python class as a state machine
"""
