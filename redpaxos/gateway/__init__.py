"""The gateway: a cluster client that serves the Redis protocol. Only `redpaxos gateway run` uses it.

No name in this folder is public. Only the cluster keeps state, so any number of gateways may run and be killed.

The gateway implements neither data commands nor Lua. It uses optimistic concurrency: it runs a command in an embedded
Redis on cached values of its keys (*guesses*), and commits the result in one transaction if the guesses were current
(data/commits.py). Some commands, such as AUTH, SCAN and LOCK, are handled by the gateway itself instead.

    serving/     accepts connections, and processes each connection's commands in order
    data/        what commands do in the cluster: keys, scripts, messages and locks
    embedded_redis/  the private Redis or Valkey that computes each command
    users        authentication and permissions
    passwords    creates and verifies password hashes
    commands     the table of supported commands and their key positions
    contents     how strings, hashes, sets and sorted sets are stored
    patterns     the wildcards of KEYS, SCAN and PSUBSCRIBE
    resp         reads and writes the Redis protocol
    refusals     converts exceptions to error replies
    counts       the counters behind the metrics
    limits       every limit of the gateway
"""
