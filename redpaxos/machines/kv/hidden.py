"""Hide records from the ranges, watches and prefix deletions that do not ask for them.

A program that lists or deletes all its keys expects only the keys that it has written. Deleting a record by accident
could also make a producer repeat its values or a consumer its entries, or lose a delayed value.
"""

import sys
from collections.abc import Iterator

from msgspec.structs import replace

from redpaxos.machines.kv.keys import SortedKeys
from redpaxos.protocol.messages.keys import KEY_LENGTH, Range
from redpaxos.protocol.releases import CONSUMER_RELEASE, DELAY_RELEASE, RECORD_QUOTA_RELEASE, RECORD_RELEASE

# Earlier releases reserve "ids/", so no program has keys of its own here. The key of an id generator ends at its first
# "/#".
RECORD_PREFIX = "ids/producer/#/"
IMPORT_PREFIX = f"{RECORD_PREFIX}#import/"
CONSUMER_PREFIX = "ids/consumer/#/"
DELAY_PREFIX = "ids/delayed/#/"
# Each hidden prefix, and from which release on.
_HIDDEN = {RECORD_PREFIX: RECORD_RELEASE, CONSUMER_PREFIX: CONSUMER_RELEASE, DELAY_PREFIX: DELAY_RELEASE}
HIDDEN_PREFIXES = tuple(_HIDDEN)
ENCLOSING_PREFIXES = frozenset(prefix[:length] for prefix in _HIDDEN for length in range(len(prefix)))
"""The prefixes from which keys are hidden."""
# Each prefix whose keys count against the record limit instead of the quota (quota.py), and from which release on.
# That release must hide the prefix, and no prefix may begin with another.
_COUNTED_SEPARATELY = _HIDDEN | {RECORD_PREFIX: RECORD_QUOTA_RELEASE}


def record_prefixes_at(release: int) -> tuple[str, ...]:
    """Return the prefixes whose keys this release counts against the record limit."""
    return tuple(prefix for prefix, first_release in _COUNTED_SEPARATELY.items() if release >= first_release)


def hidden_at(release: int) -> tuple[str, ...]:
    """Return the prefixes that this release hides."""
    return tuple(prefix for prefix, first_release in _HIDDEN.items() if release >= first_release)


def is_hidden(key: str, asked_prefix: str, hidden: tuple[str, ...] = HIDDEN_PREFIXES) -> bool:
    """Return whether a request for this prefix must leave out the key."""
    return key.startswith(hidden) and not asked_prefix.startswith(_prefix_of(key))


def is_covered(key: str, prefix: str, *, hidden: tuple[str, ...]) -> bool:
    """Return whether deleting this prefix deletes the key."""
    return key.startswith(prefix) and not is_hidden(key, prefix, hidden)


def keys_in(keys: SortedKeys, question: Range, *, hidden: tuple[str, ...]) -> Iterator[str]:
    """Yield the keys of a range in its order, regardless of its limit. A hidden prefix is skipped in one step."""
    in_order = keys.backwards if question.descending else keys.between
    for key in in_order(question.first, question.end, question.after):
        if is_hidden(key, question.first, hidden):
            if question.descending:
                rest = replace(question, end=_prefix_of(key))
            else:
                rest = replace(question, after=_prefix_of(key).ljust(KEY_LENGTH, chr(sys.maxunicode)))
            yield from keys_in(keys, rest, hidden=hidden)
            return
        yield key


def _prefix_of(hidden_key: str) -> str:
    return next(filter(hidden_key.startswith, HIDDEN_PREFIXES))
