"""Carry bytes between nodes and clients: one small port, and its implementations.

A transport knows nothing of Paxos. It may lose, duplicate, delay and reorder payloads. It never alters or invents one.
"The port" is the protocol `Transport` in base.py, which states what each method promises.

    base           the port, its errors and its counters
    open           from URLs and clients of redis-py to a transport
    custom         a user's own transport: checks its three methods, and adds the rest
    credentials    a login that changes: from a file, a command or a provider
    passwords      reads a password in UTF-16, and warns of spaces around one
    paths          which of several servers carry a payload
    relays         which servers pass on to each other
    folding        reaches subscribers that cannot use PSUBSCRIBE
    shared         one transport for several users
    threads        makes every thread of the library; none goes on in a forked child
    durations      converts a timedelta to seconds, for this layer and all above it
    signatures     inspects a user's function without failing on its annotations, also for all layers
    memory         within one process
    channel_names  names of channels as bytes
    redis/         over Redis or Valkey
"""
