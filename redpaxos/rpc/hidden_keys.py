"""Leaves the records of producers out of listings and watches, unless the caller asks for their prefix.

A program that uses the log and lists all its keys expects only the keys that it has written.
"""

from collections.abc import Callable

from msgspec.structs import replace

from redpaxos.paxos.machines.kv.messages import Found, Range

# Earlier releases reserve "ids/", so no program has keys of its own here, and their clients expect such keys in a
# listing. The key of an id generator ends at its first "/#".
RECORD_PREFIX = "ids/producer/#/"
_LAST_RECORD = RECORD_PREFIX + "\U0010ffff"


def is_visible(key: str, asked_prefix: str) -> bool:
    """Return whether a listing or a watch of this prefix shows the key."""
    return not key.startswith(RECORD_PREFIX) or asked_prefix.startswith(RECORD_PREFIX)


def visible_page(question: Range, ask: Callable[[Range], Found]) -> Found:
    """Return the first page of a range that has a visible key, or else its last page.

    The revision is that of the first page that was read, so that a watch from there misses no change.
    """
    page = ask(question)
    revision = page.revision
    while True:
        items = tuple([item for item in page.items if is_visible(item.key, question.first)])
        if items or not page.items or not page.more:
            return Found(items, revision, page.more)
        if question.descending:
            question = replace(question, end=RECORD_PREFIX)
        else:
            question = replace(question, after=max(page.items[-1].key, _LAST_RECORD))
        page = ask(question)
