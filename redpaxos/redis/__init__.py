"""Replace the lock of redis-py by one of a cluster: put `redpaxos.` in front of the module in the import.

lock         in place of redis.lock
asyncio/     in place of redis.asyncio.lock
client       in place of redis.client, for libraries that make the locks
base         the work of both
local        which acquisition is the caller's
acquisition  one time of holding such a lock, which a token names and a time limit ends
clients      the shared client for a client of redis-py

An *acquisition* is one period of holding the lock, or of trying to. Flows and blocks are those of redpaxos/locks/.
"""
