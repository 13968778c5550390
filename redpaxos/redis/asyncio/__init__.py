"""A drop-in replacement for redis.asyncio's lock, backed by a cluster.

lock  replaces redis.asyncio.lock
"""
