"""The gateway: a client of the cluster that answers as a Redis server does. `redpaxos gateway run` is its only user.

No name in this folder is public. Only the cluster keeps state, so any number of gateways may run and be killed.

The gateway implements no data command and no Lua. It guesses what a command's keys contain, has a private Redis compute
the result, and commits that in one transaction, on the condition that the guess was right (data/commits.py).

    serving/     listens, and takes each connection's commands in order
    data/        what commands do in the cluster: keys, scripts, messages and locks
    embedded_redis/  the private Redis or Valkey that computes each command
    users        who may log in, and which names each user may use
    passwords    makes and checks the hashes of passwords
    commands     which commands the gateway has, where their keys are, and why it refuses the others
    contents     how strings, hashes, sets and sorted sets are stored
    patterns     the wildcards of KEYS, SCAN and PSUBSCRIBE
    resp         reads and writes the Redis protocol
    refusals     from an exception to the error that a client gets
    counts       what the gateway counts for its metrics
    limits       every limit of the gateway
"""
