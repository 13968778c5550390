"""SCAN, KEYS, FLUSHDB and FLUSHALL. A user sees only the keys with its own prefixes.

SCAN returns one page of the store at a time, in order, whatever its COUNT. Clients take a cursor for a number, and may
bring it to any gateway. So the store keeps the last name of the page, and the cursor is the revision of that write.
"""

from typing import NamedTuple

from redpaxos.gateway import limits, resp
from redpaxos.gateway.contents import from_value
from redpaxos.gateway.data.asker import Asker
from redpaxos.gateway.data.names import CURSORS, database_prefix
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.patterns import Glob
from redpaxos.gateway.refusals import RefusalError
from redpaxos.kv import Append, Delete, Expiring, Range, Transaction, Written, appended_key
from redpaxos.rpc.kv_messages import expect


class _Page(NamedTuple):
    names: list[bytes]
    last_name: str | None  # After which the next page begins; None if there is none.


async def scan(store: LoopStore, asker: Asker, words: list[bytes]) -> bytes:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]"""
    options = {name.upper(): value for name, value in zip(words[2::2], words[3::2], strict=False)}
    has_count = resp.integer_in(options.get(b"COUNT", b"1")) > 0
    if len(words) % 2 or options.keys() - {b"MATCH", b"COUNT", b"TYPE"} or not has_count:
        raise RefusalError("syntax error")
    pattern = Glob(options.get(b"MATCH", b"*"))
    after = await _name_at(store, asker, words[1])
    page = await _read_page(store, asker, pattern, after, kind=options.get(b"TYPE"))
    cursor = 0
    if page.last_name is not None:
        note = Expiring(Append(CURSORS, page.last_name.encode()), limits.CURSOR_SECONDS)
        cursor = expect(await store.execute(asker, note), Written).revision
    return resp.array([resp.bulk(b"%d" % cursor), resp.word_list(page.names)])


async def keys(store: LoopStore, asker: Asker, words: list[bytes]) -> bytes:
    """KEYS pattern. Each page is read at its own moment."""
    pattern = Glob(words[1])
    names: list[bytes] = []
    after = None
    while True:
        page = await _read_page(store, asker, pattern, after, kind=None)
        names += page.names
        if len(names) > limits.LISTED_COUNT:
            raise RefusalError(f"KEYS returns at most {limits.LISTED_COUNT} keys: use SCAN")
        if page.last_name is None:
            return resp.word_list(names)
        after = page.last_name


async def flush(store: LoopStore, asker: Asker, words: list[bytes]) -> bytes:
    """FLUSHDB [SYNC|ASYNC], or FLUSHALL for all databases. Neither touches a claim of LOCK."""
    if [word.upper() for word in words[1:]] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise RefusalError("syntax error")
    if "" not in asker.user.keys:
        raise RefusalError("this user has no permissions to flush, which needs the right to all keys", "NOPERM")
    databases = range(limits.DATABASE_COUNT) if words[0] == b"FLUSHALL" else [asker.database]
    removals = tuple(Delete(database_prefix(database), prefix=True) for database in databases)
    await store.transact(asker, Transaction((), removals, ()))
    return resp.OK


async def _name_at(store: LoopStore, asker: Asker, cursor: bytes) -> str | None:
    """Return the name after which a cursor goes on; None for the cursor that begins."""
    if not cursor.isdigit() or len(cursor) > 20:
        raise RefusalError("invalid cursor")
    if not int(cursor):
        return None
    (found,) = await store.read(asker, [appended_key(CURSORS, int(cursor))])
    if not found.items:
        raise RefusalError(f"invalid cursor: one lasts for {limits.CURSOR_SECONDS:.0f} s, so begin again with 0")
    return found.items[0].value.decode(errors="replace")


async def _read_page(store: LoopStore, asker: Asker, pattern: Glob, after: str | None, *, kind: bytes | None) -> _Page:
    """Read one page of the store, and return the names in it that match and that the user may see."""
    database = database_prefix(asker.database)
    # The pattern's prefix may end inside a character. Whatever else is dropped from it, no key can match.
    first = database + pattern.prefix.decode(errors="ignore")
    found = await store.page(asker, Range(first, after=None if after is None else database + after))
    names = []
    for item in found.items:
        name = item.key.removeprefix(database)
        is_wanted = name.startswith(asker.user.keys) and pattern.matches(name.encode())
        if is_wanted and (kind is None or from_value(item.value).kind == kind.lower()):
            names.append(name.encode())
    return _Page(names, found.items[-1].key.removeprefix(database) if found.more else None)
