"""How a client's call gets its answer. Users import nothing from here.

One thread owns all state of a client, and runs the client's engine. A caller only posts work to that thread, and waits
for a reply. So an exception from a signal handler, which may interrupt a caller anywhere, leaves nothing half changed.

The caller's side
    thread       runs the engine, and takes work for it from any thread, signal handler or finalizer
    kept         the claims that a client keeps for its callers, until the client or its process ends
    futures      replies, and how a caller waits for one
    handles      what the parts of a client hold: a session, and the ways to queries and reports
    arguments    checks proposed values, ids and names
    keywords     gives advice on an unknown keyword argument
    reprs        gives clients, locks and recipes their repr
    kv_messages  checks and encodes what users pass to the key-value store
    log_reader   reads the log, page by page
    outages      retries a read that has no time limit

The engine, which has no thread, lock or clock of its own, so that the simulator runs it too
    engine       puts the parts together
    loop         runs coroutines and timers, in passes
    connection   sends a message, and waits for the answers
    window       limits the bytes that are under way, in both directions
    leaders      finds the leader, and transfers leadership
    commands     has a value chosen, for the log or for a decree
    producer_queue  appends a producer's values in order, in batches
    sessions/    has operations executed, each once
    reads        reads state machines and the log
"""
