"""Replicated state machines. Their interface is public, so it is in paxos/machines/port.py.

class_port  the further interface of a replicated class, which redpaxos/classes/ implements
checksums   detects corruption of the keys and classes in memory
raised      represents a machine's exception as the result of a command
loading     saves users' machines for a backup, and loads them into a new cluster
standard    the machines that every node has
kv/         the key-value store
"""
