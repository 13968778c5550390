"""Count keys and bytes by prefix, a page at a time, so that a large store does not delay heartbeats."""

import re
from collections import Counter

from redpaxos.machines.kv.items import Items, counted_bytes
from redpaxos.protocol.messages.keys import PAGE_BYTES, GetUsage, PrefixUsage, UsagePage

SCANNED_COUNT = 2000
"""A page covers at most this many keys."""


def usage_page(items: Items, query: GetUsage) -> UsagePage:
    """Return the usage of one page of keys, grouped by prefix. Each key is in exactly one group.

    A segment ends with a slash or a colon. The rest of a key after its last segment is never part of a group's name.
    """
    segments = re.compile(f"(?:[^/:]*[/:]){{0,{query.depth}}}")
    counts: Counter[str] = Counter()
    sizes: Counter[str] = Counter()
    scanned_length = 0
    last = None
    for scanned_count, key in enumerate(items.keys.between(query.prefix, None, query.after), 1):
        found = segments.match(key, len(query.prefix))
        assert found is not None  # The pattern also matches no segment at all.
        group = key[: found.end()]
        counts[group] += 1
        sizes[group] += counted_bytes(key, items.by_key[key].value)
        scanned_length += len(key)
        if scanned_count == SCANNED_COUNT or scanned_length >= PAGE_BYTES:
            last = key
            break
    return UsagePage(tuple(PrefixUsage(group, count, sizes[group]) for group, count in counts.items()), last)
