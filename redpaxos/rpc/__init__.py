"""How a client's call gets its answer. Users import nothing from here.

connection      the client's connection to the cluster
request_runner  sends a request until it is answered
leader_cache    which proposer to ask first
futures         how a call waits
outcomes        turns the protocol's outcome into a result or an error
session         operations, each executed once
queries         queries of state machines
kv_messages     checks and encodes what users pass to the key-value store
log_reader      reads the log, page by page
arguments       checks proposed values, ids and names
forgetting      trims the log, lists and forgets decrees
log_entries     the contents of the log, slot by slot
leadership      transfers leadership to another node
shutdown        how a client closes, also during a call, or if it was never closed
"""
