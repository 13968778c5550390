"""Replicated classes: a user's plain Python class as a state machine.

The core knows them only through machines/class_port.py. Like paxos/, this package does no I/O.

wrapping        turns a user's class into a state machine for the core
raised          reconstructs a method's exception for the caller
replicated      the methods of a class, and their execution on replicas before release 5
missing         the stub for a class that could not be loaded
fields          encodes arguments and results, and the fields of a class before release 5
passing         checks that arguments and results can be sent without losing data
zones           preserves their time zones, which release 4 does not support
undeclared      finds the attributes of an argument that the receiver does not declare
exceptions      serializes the classes, arguments and attributes of an exception raised by a method
stored          the state machine of a class, which holds its fields as bytes
changes         the log entries and the versions of that state machine
runner          calls the methods of the class, outside the replica
live            detects the changes that a method made to one field
tracking        tracks which fields and keys a method uses, and which objects it mutates, shares or retains
exact           encodes values so that they round-trip exactly
values          lists and compares the parts of values
plain           decodes a value part by part, so that no hook runs and no attribute is dropped
records         builds a dataclass or a Struct without calling its constructor
mismatches      rejects a read that depends on an attribute that is not stored yet
copied_records  preserves another version's attributes when a record is copied
copy_hooks      reports when a record is copied
unreadable      the placeholder for a value that this version cannot load
declarations    reads the annotations, and refuses a class with an ambiguous attribute
body            detects and undoes a call's changes to class attributes
cached          detects changes to a cached property of a row

The state of a replicated class has a *table* for each field. The table holds the field's value as an ordered series of
encoded keys and values. An *edit* changes one table, and a *version* identifies one state. An *alias* is a reference to
a mutable part of the state from outside it, such as a cache. A *record* is an instance of a dataclass, an attrs class
or a Struct.
"""
