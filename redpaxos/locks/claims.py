"""Read the queue of claims to a lock, and decide whose turn it is. holding.py makes and removes the claims.

A claim is an ephemeral key: a prefix such as `lock/NAME/#`, and the revision at which it was written, which is its token. A rule says whose
turn it is, and a claim that waits watches only what is in its way. Hunt and others, "ZooKeeper" (2010), section 2.4.
"""

import os
import reprlib
import socket
from collections.abc import Callable, Iterator, Sequence

from msgspec import Struct

from redpaxos.errors import LockLostError, NotDoneError, OtherClusterError, RejectedError
from redpaxos.kv import Condition, Found, Get, Item, KeyValueStore, Range, Subject, Transaction
from redpaxos.paxos.machines.kv.messages import KEY_VALUE, Changed, Changes, ClaimFree
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import CLIENT_TIMEOUT, FOREVER_SECONDS
from redpaxos.rpc.kv_messages import checked_key, decode_answer, encode_query, expect
from redpaxos.rpc.thread import ClientThread

LOCKS = "lock/"
"""Begins the keys of all locks."""
_MARK = "/#"
"""Separates a lock's name from the revision of a claim."""
NAME_LENGTH = 1000
"""With a longer name, the key of a claim would have too many characters."""
_CHECK_SECONDS = 10.0
"""How often a caller that waits reads the keys again although it saw no change. It may have lost its place."""


class Claim(Struct, frozen=True):
    """The claim of a lock's holder, or of a caller that waits for the lock.

    >>> with cluster.lock("report", holder="ann") as lock:
    ...     [claim.holder for claim in lock.claims()]
    ['ann']
    """

    holder: str  # The name that the caller gave as `holder`.
    token: int  # The caller's fencing token, once it holds the lock.


def nearest(ahead: Sequence[Item]) -> str | None:
    """The rule of a lock: a claim waits for the one before it."""
    return ahead[0].key if ahead else None


class Line(Struct, frozen=True):
    """Where a kind of claim queues up, and by which rule."""

    prefix: str
    value: bytes
    # Gets the claims ahead, the nearest first. Returns None at the claim's turn, and else the key or prefix at whose removal to ask again.
    # Once a claim has its turn, removing earlier claims must not take it away.
    obstacle: Callable[[Sequence[Item]], str | None] = nearest
    lookahead: int = 1  # This many of the claims ahead are read at once. With 0 a claim never waits.
    is_placed_once: bool = (
        False  # Whether a claim that loses its place fails with OutcomeUnknownError, instead of taking a new one.
    )
    opening: Transaction | None = (
        None  # Is carried out at the claim's turn. If a condition of it is false, the claim is given up.
    )
    search: ClaimFree | None = None  # Makes the claim to a free key that the store chooses. Such a claim never waits.

    async def obstacle_in(self, engine: Engine, page: Found, skip: int, deadline: float) -> str | None:
        """Apply the rule to the claims of a descending page without its first `skip`, and if need be to all claims before them."""
        ahead = list(page.items[skip:])
        while (obstacle := self.obstacle(ahead)) is None and page.more:
            page = await read(engine, Range(self.prefix, page.items[-1].key, descending=True), deadline)
            ahead += page.items
        return obstacle

    async def is_blocked(self, thread: ClientThread, deadline: float) -> bool:
        """Return whether a new claim would have to wait. This client's own releases count as done."""
        engine, seconds = thread.engine, deadline - thread.engine.loop.now
        if not await thread.finish_removals(self.prefix, deadline):
            raise engine.connection.silence(f"no answer within {seconds:.1f} s")
        last = await read(engine, Range(self.prefix, limit=self.lookahead, descending=True), deadline)
        return await self.obstacle_in(engine, last, 0, deadline) is not None


class ClaimQueue:
    """The queue of claims to one name. A subclass may have other keys (`ROOT`) and another rule for whose turn it is (`line`)."""

    ROOT = LOCKS
    NOUN = "lock"  # For messages.

    def __init__(self, store: KeyValueStore, name: str, holder: str = "") -> None:
        self._prefix = _prefix_of(name, self.ROOT, self.NOUN)
        if _MARK in name:
            raise RejectedError(f"the name of a {self.NOUN} cannot contain {_MARK}, found {name!r}")
        self.name = name
        self._store = store
        self.line = Line(self._prefix, holder_value(holder))

    def locked(self, *, timeout: float = CLIENT_TIMEOUT) -> bool:
        """Return whether a new caller would have to wait: for a lock, whether any caller holds it.

        It first waits up to `timeout` seconds for releases of this client that are under way.
        """
        thread, seconds = self._store.session.thread, self._store.seconds(timeout)
        return thread.run(lambda: self.line.is_blocked(thread, thread.engine.loop.now + seconds))

    def claims(self, *, timeout: float = CLIENT_TIMEOUT) -> list[Claim]:
        """Return the claims: first the holder's, then those of the callers that wait, in order."""
        return list(map(self._to_claim, self._store.items(self._prefix, timeout=timeout)))

    def observe(self, *, timeout: float = CLIENT_TIMEOUT) -> Iterator[Claim | None]:
        """Yield the holder's claim, or None if there is none: first the present one, and then at each change.

        A holder that came and went between two reads is left out. Raises NotDoneError if the first answer takes `timeout` seconds, and when
        the client is closed or only another cluster answers. After the first answer, it waits for a cluster that is down.
        """
        thread, page = self._store.session.thread, self._store.ls(self._prefix, limit=1, timeout=timeout)
        while True:
            holder = page.items[0] if page.items else None
            yield None if holder is None else self._to_claim(holder)
            while [item.key for item in page.items] == ([] if holder is None else [holder.key]):
                try:
                    thread.run(
                        await_change,
                        thread.engine,
                        self._prefix if holder is None else holder.key,
                        page.revision,
                        FOREVER_SECONDS,
                    )
                    page = self._store.ls(self._prefix, limit=1, timeout=timeout)
                except NotDoneError as error:
                    if self._store.is_closed or isinstance(error, OtherClusterError):
                        raise

    @staticmethod
    def _to_claim(item: Item) -> Claim:
        return _claim(item)


def locks_of(
    store: KeyValueStore, prefix: str = "", *, timeout: float = CLIENT_TIMEOUT
) -> Iterator[tuple[str, list[Claim]]]:
    """Yield each held lock whose name begins with `prefix`, with its claims: first the holder's, then those that wait.

    >>> with cluster.lock("report"):
    ...     [name for name, claims in redpaxos.locks.locks_of(cluster.kv, "rep")]
    ['report']
    """
    claims: dict[str, list[Claim]] = {}
    for item in store.items(LOCKS + prefix, timeout=timeout):
        name, mark, _ = item.key.removeprefix(LOCKS).rpartition(_MARK)
        if mark:
            claims.setdefault(name, []).append(_claim(item))
    yield from claims.items()


def guard_of(store: KeyValueStore, name: str, token: int, *, timeout: float = CLIENT_TIMEOUT) -> Condition:
    """Return a condition that is true while the lock is held with this token. Raises LockLostError if it is not.

    >>> with cluster.lock("report") as lock:
    ...     redpaxos.locks.guard_of(cluster.kv, "report", lock.token) == lock.guard
    True
    """
    # The first claim is the holder's. A client that waits has a token too.
    first = store.ls(_prefix_of(name, LOCKS, "lock"), limit=1, timeout=timeout).items
    if [claim.created for claim in first] != [token]:
        raise LockLostError(f"lock {name!r} is not held with token {token}")
    return guard_for(first[0])


def guard_for(claim: Item) -> Condition:
    """Return the condition that is true while a claim exists. A claim with a time limit is written again whenever that changes."""
    return (
        Condition(claim.key, Subject.REVISION, "=", claim.created)
        if claim.session
        else Condition(claim.key, Subject.VERSION, ">", 0)
    )


async def await_change(
    engine: Engine, prefix: str, revision: int, seconds: float, *, only_removal: bool = False
) -> None:
    """Wait until a key with this prefix is changed, or removed, after this revision, but at most `seconds`. May return earlier."""
    position, until = Changes(prefix, revision + 1), engine.loop.now + min(seconds, _CHECK_SECONDS)
    while body := await engine.reads.watch(KEY_VALUE, encode_query(position), "", until - engine.loop.now):
        page = expect(decode_answer(body), Changed)
        if page.lost or any(change.value is None or not only_removal for change in page.changes):
            return
        position = Changes(prefix, page.next_revision, page.next_skip)


async def read(engine: Engine, question: Get | Range, deadline: float) -> Found:
    """Read keys on the client's thread."""
    seconds = round(deadline - engine.loop.now, 3)
    return expect(
        decode_answer(await engine.reads.ask(KEY_VALUE, encode_query(question), "linearizable", "", seconds)), Found
    )


def holder_value(holder: str) -> bytes:
    """Return what others see of a claim's caller, by default HOST:PID."""
    if not isinstance(holder, str):
        raise RejectedError(f"holder must be text, found {reprlib.repr(holder)}")
    return (holder or f"{socket.gethostname()}:{os.getpid()}").encode(errors="replace")


def _prefix_of(name: str, root: str, noun: str) -> str:
    """Return the prefix of the keys of all claims to a name. Raises RejectedError if the name is invalid."""
    if not name or not isinstance(name, str):
        raise RejectedError(f"the name of a {noun} must be text, found {reprlib.repr(name)}")
    if len(name) > NAME_LENGTH:
        raise RejectedError(f"the name of a {noun} has at most {NAME_LENGTH} characters, found {len(name)}")
    return checked_key(f"{root}{name}{_MARK}")


def _claim(item: Item) -> Claim:
    return Claim(item.value.decode(errors="replace"), item.created)
