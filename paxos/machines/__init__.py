"""Replicated state machines.

port        the interface that every machine implements
raised      an exception of a machine, as the result of its command
replicated  makes a machine of a plain class with typed methods
fields      encodes and compares the values of such a class
passing     lets the arguments and results of its methods arrive as they are, or refuses them
exceptions  the classes, arguments and attributes of an exception that one of its methods raises
loading     saves users' machines for a backup, and loads them into a new cluster
kv/         the key-value store
"""
