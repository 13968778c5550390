"""SCAN, KEYS, FLUSHDB and FLUSHALL. Users see only the keys that match their permitted prefixes.

SCAN returns the keys in order. Regardless of COUNT, each page is small enough for one DEL. Clients expect a numeric
cursor, and can send it to any gateway. The gateway therefore writes the page's last key name to the store, and uses the
revision of that write as the cursor. If the quota is used up, one transaction writes and removes the name, and the next
SCAN reads it from the store's history.
"""

from contextlib import suppress
from typing import NamedTuple

from redpaxos.gateway import limits, resp
from redpaxos.gateway.contents import from_value
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.names import CURSORS, database_prefix
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.patterns import Glob
from redpaxos.gateway.refusals import RefusalError
from redpaxos.kv import Append, Delete, Expiring, Put, Range, Transaction, Written, appended_key
from redpaxos.protocol.messages.keys import PAGE_COUNT
from redpaxos.rpc.kv_messages import expect
from redpaxos.rpc.refusals import OverQuotaError

_SCAN_COUNT = 100
"""The maximum number of keys in a SCAN reply. It is below the limit on a command's keys."""


class _Page(NamedTuple):
    names: list[bytes]
    last_name: str | None  # The next page begins after this name; None on the last page.
    size_bytes: int  # The total size of the values read.


async def scan(store: LoopStore, caller: Caller, words: list[bytes]) -> bytes:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]"""
    options = {name.upper(): value for name, value in zip(words[2::2], words[3::2], strict=False)}
    has_count = resp.integer_in(options.get(b"COUNT", b"1")) > 0
    if len(words) % 2 or options.keys() - {b"MATCH", b"COUNT", b"TYPE"} or not has_count:
        raise RefusalError("syntax error")
    pattern = Glob(options.get(b"MATCH", b"*"))
    after = await _name_at(store, caller, words[1])
    kind = options.get(b"TYPE")
    page = await _read_page(store, caller, pattern, after, kind=kind, limit=_SCAN_COUNT)
    if len(page.names) < _SCAN_COUNT and page.last_name is not None:
        # Some keys did not match. Each call costs a write, so read another page.
        further = await _read_page(store, caller, pattern, page.last_name, kind=kind)
        if page.size_bytes + further.size_bytes <= limits.READ_BYTES:
            page = _Page(page.names + further.names, further.last_name, page.size_bytes + further.size_bytes)
    names = page.names[:_SCAN_COUNT]
    last_name = names[-1].decode() if len(page.names) > _SCAN_COUNT else page.last_name
    cursor = 0 if last_name is None else await _save_cursor(store, caller, last_name)
    return resp.array([resp.bulk(b"%d" % cursor), resp.word_list(names)])


async def keys(store: LoopStore, caller: Caller, words: list[bytes]) -> bytes:
    """KEYS pattern. The pages are not read atomically."""
    pattern = Glob(words[1])
    names: list[bytes] = []
    after = None
    while True:
        page = await _read_page(store, caller, pattern, after, kind=None)
        names += page.names
        if len(names) > limits.LISTED_COUNT:
            raise RefusalError(f"KEYS returns at most {limits.LISTED_COUNT} keys: use SCAN")
        if page.last_name is None:
            return resp.word_list(names)
        after = page.last_name


async def flush(store: LoopStore, caller: Caller, words: list[bytes]) -> bytes:
    """FLUSHDB [SYNC|ASYNC], or FLUSHALL for all databases. Neither affects locks acquired with LOCK."""
    if [word.upper() for word in words[1:]] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise RefusalError("syntax error")
    if "" not in caller.user.keys:
        raise RefusalError("this user has no permissions to flush, which requires access to all keys", "NOPERM")
    databases = range(limits.DATABASE_COUNT) if words[0] == b"FLUSHALL" else [caller.database]
    removals = tuple(Delete(database_prefix(database), prefix=True) for database in databases)
    await store.transact(caller, Transaction((), removals, ()))
    return resp.OK


async def _save_cursor(store: LoopStore, caller: Caller, name: str) -> int:
    """Return a new cursor that resumes after this name."""
    with suppress(OverQuotaError):
        note = Expiring(Append(CURSORS, name.encode()), limits.CURSOR_SECONDS)
        return expect(await store.execute(caller, note), Written).revision
    branch = await store.transact(caller, Transaction((), (Put(CURSORS, name.encode()), Delete(CURSORS)), ()))
    return branch.revision


async def _name_at(store: LoopStore, caller: Caller, cursor: bytes) -> str | None:
    """Return the name after which a cursor resumes, or None for the initial cursor."""
    if not cursor.isdigit() or len(cursor) > 20:
        raise RefusalError("invalid cursor")
    if not int(cursor):
        return None
    (found,) = await store.read(caller, [appended_key(CURSORS, int(cursor))])
    if found.items:
        return found.items[0].value.decode(errors="replace")
    name = await store.value_written_at(caller, CURSORS, int(cursor)) if int(cursor) <= found.revision else None
    if name is None:
        raise RefusalError("invalid cursor: it is unknown or has expired, so restart the scan from 0")
    return name.decode(errors="replace")


async def _read_page(
    store: LoopStore, caller: Caller, pattern: Glob, after: str | None, *, kind: bytes | None, limit: int = PAGE_COUNT
) -> _Page:
    """Read one page of the store, and return the names in it that match and that the user may see."""
    database = database_prefix(caller.database)
    # The prefix may end inside a character. If other invalid bytes are dropped, no key can match anyway.
    first = database + pattern.prefix.decode(errors="ignore")
    found = await store.page(caller, Range(first, after=None if after is None else database + after, limit=limit))
    names = []
    for item in found.items:
        name = item.key.removeprefix(database)
        is_wanted = name.startswith(caller.user.keys) and pattern.matches(name.encode())
        if is_wanted and (kind is None or from_value(item.value).kind == kind.lower()):
            names.append(name.encode())
    last_name = found.items[-1].key.removeprefix(database) if found.more else None
    return _Page(names, last_name, sum(len(item.value) for item in found.items))
