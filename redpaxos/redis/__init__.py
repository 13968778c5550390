"""Replace the lock of redis-py by one of a cluster: put `redpaxos.` in front of the module in the import.

lock      in place of redis.lock
asyncio/  in place of redis.asyncio.lock
base      what these two share
tokens    the claims of such a lock, which a token names and a time limit ends
clients   the clients that all such locks of a process share
"""
