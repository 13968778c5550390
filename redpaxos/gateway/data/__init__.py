"""Execute commands against the cluster. All of the gateway's keys begin with `redis/`, except for lock claims.

commits      runs a group of commands in the embedded Redis, and commits their writes in one transaction
drafts       computes what a group would reply and write
guesses      the cache of each key's last known state
key_locks    lets one command at a time write a key
scripts      finds scripts by their SHA-1
listing      SCAN, KEYS, FLUSHDB and FLUSHALL
messages     watches the store for messages, and hands them to subscribers
locks        LOCK, RENEW and UNLOCK: the cluster's own fair lock
lock_groups  runs consecutive lock commands in one transaction
owners       finds an owner's claims in the queue of a lock
ordering     keeps a write whose outcome is unknown from being executed after a later write
store        the cluster's key-value store, for the gateway's event loop
caller       a command's user, connection and deadline
names        the names of the gateway's keys in the store
"""
