"""Replicated classes: a user's plain Python class as a state machine.

replicated  the methods of a plain class, how replicas run them before release 5, and its stand-in if it is missing
fields      encodes the arguments and results of such a class, and its fields before release 5
passing     lets the arguments and results of its methods arrive with all their data, or refuses them
zones       carries the time zones in them, which release 4 does not know
undeclared  the attributes of an argument that the receiver lacks
exceptions  the classes, arguments and attributes of an exception that one of its methods raises
stored      the machine of such a class: its fields as bytes
changes     what the log carries for that machine, and its versions
runner      calls the methods of the class, outside the replica
live        finds what a method has changed in one field
noting      notes which fields and keys a method uses, and which objects it changes, shares or keeps
exact       encodes values so that they come back the same
values      lists and compares the parts of values
plain       decodes a value part by part, so that no hook runs and no attribute is dropped
records     builds a dataclass or a Struct without its constructor
mismatches  rejects a read that depends on an attribute which is not stored yet
copies      gives the copy of a record the attributes that another version has stored in it
unreadable  the placeholder for a value that this version cannot load
body        the constants and unannotated objects in the body of a class
repeats     tells a memo table from a lost write, by repeating the call
literals    tells a constant that follows the code from a computed value
bytecode    the names that a method mentions and assigns
lookups     whether a method only looks things up in a table
cached      finds a change to a cached property of a row

The state of a replicated class has a *table* for each field: its value as encoded keys and values, in order. An *edit*
changes one table, and a *version* names one state. An *alias* is a reference to a mutable part of the state from
outside it, such as a cache.
"""
