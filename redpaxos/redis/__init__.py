"""Drop-in replacements for redis-py's locks, backed by a cluster: prefix the imported module with `redpaxos.`.

lock         replaces redis.lock
asyncio/     replaces redis.asyncio.lock
client       replaces redis.client, for libraries that create the locks themselves
base         the implementation that both locks share
local        tracks which acquisition belongs to which caller
acquisition  one acquisition, identified by a token and limited by a TTL
clients      finds the shared cluster client for a redis-py client

An *acquisition* is one period of holding the lock, or one attempt to acquire it. A *flow* identifies a caller by its
`contextvars` context, and a *block* is one `with` statement; see redpaxos/locks/.
"""
