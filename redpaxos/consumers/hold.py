"""Keep the entries that the consumers need now, even after they have moved on.

A backup saves the positions of one moment, and reads the log afterwards. If retention followed the consumers meanwhile,
the backup would lack the entries at those positions.
"""

import logging
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from redpaxos.errors import RedpaxosError
from redpaxos.kv import KeyValueStore
from redpaxos.paxos.machines.kv.consumers import RECORD, SHARD_COUNT, Record, Shard, consumers_in
from redpaxos.paxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.paxos.machines.kv.messages import encode

log = logging.getLogger("redpaxos.consumers")


@contextmanager
def holding_log(store: KeyValueStore, timeout: float) -> Iterator[int]:
    """Add a consumer at the lowest position during the block. It is ephemeral, so no backup includes it.

    Yield the number of keys that were written.
    """
    key = f"{CONSUMER_PREFIX}backup-{secrets.token_hex(6)}{RECORD}"
    key_count = 0
    try:
        try:
            consumers = consumers_in(store.items(CONSUMER_PREFIX, timeout=timeout))
            if positions := [each.record.next_revision for each in consumers]:
                record = Record("", [Shard(min(positions))] * SHARD_COUNT)
                store.put(key, encode(record), ephemeral=True, timeout=timeout)
                key_count = 1
        except RedpaxosError as error:  # A cluster that cannot write needs its backup all the more.
            log.warning("retention may trim entries that the consumers in this backup need: %s", str(error))
        yield key_count
    finally:
        with suppress(RedpaxosError):  # The key then ends with its session.
            store.delete(key, timeout=timeout)
