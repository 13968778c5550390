"""What commands do in the cluster. All keys of the gateway begin with `redis/`, but for the claims to locks.

commits      runs a group of computed commands: guesses, computes, and commits or confirms
drafts       computes what a group would reply and write
guesses      what the gateway last knew of each key
turns        lets one command at a time write a key
scripts      finds scripts by their SHA-1
listing      SCAN, KEYS, FLUSHDB and FLUSHALL
messages     watches the store for messages, and hands them to subscribers
locks        LOCK, RENEW and UNLOCK: the cluster's own fair lock
lock_groups  runs consecutive ones in one transaction
owners       finds an owner's claims in the queue of a lock
ordering     keeps an unknown write from being executed after a later one
store        the cluster's key-value store, for the gateway's event loop
asker        who has sent a command, and how long it waits
names        the names of the gateway's keys in the store
"""
