"""Replace the lock of redis.asyncio by one of a cluster.

lock  in place of redis.asyncio.lock
"""
