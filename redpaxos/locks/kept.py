"""Keep one claim on the client's thread, from making it to removing it. So every limit holds, whether or not its caller runs.

A claim is an ephemeral key: a prefix, and the revision at which it was written, which is its token. A rule says whose turn it is, and a
claim that waits watches only what is in its way. Hunt and others, "ZooKeeper" (2010), section 2.4.

The cluster ends a session no earlier than its `ttl` after it has last heard of it, and the session knows that time from its own answers.
So a holder needs only its clock: it gives the lock up when two thirds of the `ttl` have passed, and has a third left to stop its work.
"""

import math
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.errors import CLOSED, NotDoneError, OtherClusterError, OutcomeUnknownError
from redpaxos.kv import Append, Branch, Condition, Delete, Deleted, Expiring, Found, Get, Item, Put, Range, Subject, Transaction
from redpaxos.paxos.machines.kv.messages import (
    KEY_VALUE,
    TTL_RELEASE,
    Changed,
    Changes,
    Claimed,
    ClaimedKey,
    ClaimFree,
    KeyValueCommand,
    appended_key,
)
from redpaxos.rpc.connection import PAUSE_SECONDS
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import FOREVER_SECONDS, Reply
from redpaxos.rpc.handles import SessionHandle
from redpaxos.rpc.kv_messages import decode_answer, encode_query, expect
from redpaxos.rpc.loop import Timer, cancel_timer
from redpaxos.rpc.sessions import SURE_PART, ClientSession, PendingOperation

ROUND_TRIP_SECONDS = 2.0
"""How long an answer may take that is still needed after a deadline, or when the process ends. It outlasts an election."""
_PROMPT_SECONDS = 1.0
"""A caller has at least this long to come for its turn."""
_CHECK_SECONDS = 10.0
"""How often a caller that waits reads the keys again although it saw no change. It may have lost its place."""
_LAST_READ_SECONDS = 5.0
"""A held claim that is watched is read after a third of the ttl or these seconds, since an operator may have removed it."""
_FRESH_PART = 1 / 2
"""At a claim's turn its session is renewed first, if the cluster has confirmed nothing for this part of the ttl."""


def _ignore() -> None:
    """Tell no caller of the loss."""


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
    is_placed_once: bool = False  # Whether a claim that loses its place fails with OutcomeUnknownError, instead of taking a new one.
    opening: Transaction | None = None  # Is carried out at the claim's turn. If a condition of it is false, the claim is given up.
    search: ClaimFree | None = None  # Makes the claim to a free key that the store chooses. Such a claim never waits.


def guard_for(claim: Item) -> Condition:
    """Return the condition that is true while a claim exists. A claim with a time limit is written again whenever that changes."""
    return Condition(claim.key, Subject.REVISION, "=", claim.created) if claim.session else Condition(claim.key, Subject.VERSION, ">", 0)


async def await_change(engine: Engine, prefix: str, revision: int, seconds: float, *, only_removal: bool = False) -> None:
    """Wait until a key with this prefix is changed, or removed, after this revision, but at most `seconds`. May return earlier."""
    position, until = Changes(prefix, revision + 1), engine.loop.now + min(seconds, _CHECK_SECONDS)
    while body := await engine.reads.watch(KEY_VALUE, encode_query(position), "", until - engine.loop.now):
        page = expect(decode_answer(body), Changed)
        if page.lost or any(change.value is None or not only_removal for change in page.changes):
            return
        position = Changes(prefix, page.next_revision, page.next_skip)


class KeptClaim:
    """One claim. Its methods run on the client's thread; callers post them, and only read the fields and call take()."""

    def __init__(self, session: SessionHandle, line: Line, on_loss: Callable[[], object] = _ignore) -> None:
        self.turn: Reply[Item | None] = Reply()  # Gets the claim at its turn, and None if the caller has waited long enough.
        self.removed: Reply[bool] = Reply()  # Gets whether the claim was still there when it was given up.
        self.lose = on_loss
        self.is_in_block = False  # Whether a `with` holds it.
        self.opened: Branch | None = None  # The result of the line's opening.
        self.found: ClaimedKey | None = None  # The result of the line's search.
        # The holder sets these before and after a transaction of its own that removes the claim.
        self.is_leaving = self.has_left = False
        self._line, self._ttl, self._thread, self._engine = line, session.ttl, session.thread, session.thread.engine
        self._loop = self._engine.loop
        self._caller = threading.current_thread()
        self._taker: dict[None, str] = {}  # Who has decided what becomes of the turn: the caller, or the client's thread.
        self._session: ClientSession | None = None
        self._claim: Item | None = None
        self._entry: PendingOperation | None = None  # The last command that makes the claim.
        self._task: Reply[Any] = self.turn
        self._timers: list[Timer] = []
        self._is_given_up = False

    def take(self) -> bool:
        """Return whether the caller may have the turn. It may not if it came so late that the claim was removed."""
        return self._taker.setdefault(None, "caller") == "caller"

    def sure_until(self) -> float:
        """Return until when the claim is certainly there, unless it was removed on purpose. A time limit does not count here."""
        claim, session = self._claim, self._session
        return session.heard_at(claim.session) + SURE_PART * self._ttl if claim and claim.session and session else math.inf

    def make(self, wait: float, timeout: float, life: float | None, patience: float) -> None:
        """Make the claim, and wait `wait` seconds for its turn. With a `life`, it then lasts that long, and does not need its session.

        The turn is taken back unless the caller has come for it within `patience` seconds from now, or promptly after it.
        """
        if not self._is_given_up:
            self._thread.kept[self] = None
            self._loop.start(self._obtain(self._loop.now + wait, timeout, life, self._loop.now + patience), self.turn)

    def watch(self) -> None:
        """From now on notice the loss of the claim, also if its caller does not ask."""
        if self._task is self.turn and not self._is_given_up:
            self._task = self._loop.start(self._watch())

    def give_up(self, linger_seconds: float = ROUND_TRIP_SECONDS) -> None:
        """Remove the claim, whatever its state; idempotent. The end of the client or its process waits `linger_seconds` for that."""
        if self._is_given_up:
            return
        self._is_given_up = True
        if not self._task.outcomes:
            self.turn.finish(None)
            self._loop.cancel(self._task)
        self._leave(linger_seconds)

    def leave_at_exit(self) -> None:
        """Give the claim up, unless a thread may still work under it, or its time limit is meant to outlast the process."""
        # A child of multiprocessing comes here before it waits for its threads.
        others = [thread for thread in threading.enumerate() if thread is not threading.main_thread()]
        is_working = any(thread is self._caller or not thread.daemon for thread in others)
        if not is_working and (self.is_in_block or self._claim is None or self._claim.session):
            self.lose()
            self.give_up()

    async def is_blocked(self, deadline: float) -> bool:
        """Return whether a new claim would have to wait. This client's own releases count as done."""
        began = self._loop.now
        if not await self._thread.finish_removals(self._line.prefix, deadline):
            raise self._silence(deadline - began)
        last = await self._read(Range(self._line.prefix, limit=self._line.lookahead, descending=True), deadline)
        return await self._obstacle(last, 0, deadline) is not None

    async def is_there(self, timeout: float) -> bool:
        """Renew the session, and return whether the claim is still there."""
        assert self._claim is not None
        deadline = self._loop.now + timeout
        try:
            await self._call(PendingOperation(), deadline)
        except OutcomeUnknownError:
            return False  # The session has ended.
        return bool((await self._read(Get(self._claim.key), deadline)).items)

    # ---- waiting for the turn ----------------------------------------------------------------------------------------------------

    async def _obtain(self, deadline: float, timeout: float, life: float | None, due: float) -> Item | None:
        loop, claim = self._loop, None
        # A call ends after its deadline and one round trip. Without any wait, it has `timeout` for all its answers.
        end = deadline + ROUND_TRIP_SECONDS if deadline > loop.now else loop.now + timeout
        self._session = self._engine.sessions.use(self._ttl)
        self._session.ephemerals.add(self)
        try:
            # A place in the queue would be in the way of others that do not wait either.
            if deadline <= loop.now and self._line.lookahead and not self._line.search and await self.is_blocked(end):
                return None
            if life:
                await self._engine.leaders.require_release(TTL_RELEASE, "a time to live", min(timeout, end - loop.now))
            while True:
                try:
                    search = self._line.search
                    claim = await (self._search(search, end) if search else self._queue_up(deadline, timeout, end, life))
                    break
                except OutcomeUnknownError:
                    # The place was lost, with the session or by an operator's hand.
                    if self._line.is_placed_once:
                        raise
            # A claim that never waits is in no other caller's way.
            if claim is not None and self._line.lookahead:
                due = max(min(due, loop.now + (life or math.inf)), loop.now + _PROMPT_SECONDS)
                if due < loop.now + FOREVER_SECONDS / 2:
                    self._timers.append(loop.at(due, self._take_back))
            return claim
        finally:
            if claim is None and not self._is_given_up:
                self._is_given_up = True
                self._leave(ROUND_TRIP_SECONDS)

    async def _queue_up(self, deadline: float, timeout: float, end: float, life: float | None) -> Item | None:
        """Enter the queue, and return the claim at its turn, or None at the deadline. Raises OutcomeUnknownError if the place is lost."""
        loop, line = self._loop, self._line
        read = Range(line.prefix, limit=1 + line.lookahead, descending=True)
        self._entry = _operation(Transaction((), (Append(line.prefix, line.value, ephemeral=True), read), ()))
        entered: Branch = await self._call(self._entry, min(end, loop.now + timeout))
        page, key = expect(entered.results[1], Found), appended_key(line.prefix, entered.revision)
        while page.items and page.items[0].key == key:
            try:
                is_first = len(page.items) == 1 and not page.more
                if is_first or (obstacle := await self._obstacle(page, 1, min(end, loop.now + timeout))) is None:
                    break
                if loop.now >= deadline:
                    return None
                await await_change(self._engine, obstacle, page.revision, deadline - loop.now, only_removal=True)
                own = Range(line.prefix, appended_key(line.prefix, entered.revision + 1), limit=1 + line.lookahead, descending=True)
                page = await self._read(own, min(end, loop.now + timeout))
            except NotDoneError as error:
                # Until the deadline, wait for the cluster to come back, unless another has taken its place.
                if loop.now >= deadline or self._thread.is_closed or isinstance(error, OtherClusterError):
                    raise
                await loop.sleep(loop.now + PAUSE_SECONDS)
        else:
            raise OutcomeUnknownError("the caller lost its place", "")
        return await self._begin(page.items[0], life, min(end, loop.now + timeout))

    async def _search(self, search: ClaimFree, deadline: float) -> Item | None:
        """Return a claim to the first free key, or None if there is none. Raises OutcomeUnknownError if the session has ended."""
        self._entry = _operation(search)
        self.found = next(iter(expect(await self._call(self._entry, deadline), Claimed).keys), None)
        return None if self.found is None else await self._begin(self.found.claim, None, deadline)

    async def _begin(self, claim: Item, life: float | None, deadline: float) -> Item | None:
        """Prepare a claim whose turn has come for its holder. Returns None if the line's opening fails."""
        assert self._session is not None
        if (opening := self._line.opening) is not None:
            guarded = replace(opening, conditions=(guard_for(claim), *opening.conditions))
            self.opened = expect(await self._call(_operation(guarded), deadline), Branch)
            if not self.opened.succeeded:
                return None
        if life:
            limited = Item(claim.key, claim.value, claim.revision, claim.created, claim.version)
            limit = Transaction((guard_for(claim),), (Expiring(Put(claim.key, claim.value), float(life)),), ())
            if not expect(await self._call(_operation(limit), deadline), Branch).succeeded:
                raise OutcomeUnknownError("the caller lost its place", "")
            self._session.ephemerals.discard(self)
            claim = limited
            self._timers.append(self._loop.at(self._loop.now + life, partial(self._thread.kept.pop, self, None)))
        elif self._loop.now > self._session.heard_at(claim.session) + _FRESH_PART * self._ttl:
            # The answer was long on its way, and the lock would count as lost from the start.
            with suppress(NotDoneError):
                await self._call(PendingOperation(), deadline)
        self._claim = claim
        return claim

    async def _obstacle(self, page: Found, skip: int, deadline: float) -> str | None:
        """Apply the rule to the claims of a descending page without its first `skip`, and if need be to all claims before them."""
        line, ahead = self._line, list(page.items[skip:])
        if not line.lookahead:
            return None
        while (obstacle := line.obstacle(ahead)) is None and page.more:
            page = await self._read(Range(line.prefix, page.items[-1].key, descending=True), deadline)
            ahead += page.items
        return obstacle

    def _take_back(self) -> None:
        """Remove a claim whose caller has not come for its turn in time, because its event loop stands still."""
        if self._taker.setdefault(None, "client") == "client":
            self.give_up()

    # ---- holding and leaving -----------------------------------------------------------------------------------------------------

    async def _watch(self) -> None:
        assert self._claim is not None
        loop, pause_seconds = self._loop, min(self._ttl / 3, _LAST_READ_SECONDS)
        while True:
            await loop.sleep(min(self.sure_until(), loop.now + pause_seconds))
            if loop.now >= self.sure_until():
                break
            with suppress(NotDoneError):  # Without an answer the clock decides.
                found = await self._read(Get(self._claim.key), min(self.sure_until(), loop.now + pause_seconds))
                if not (found.items or self.is_leaving):
                    break
        self.lose()

    def _leave(self, linger_seconds: float) -> None:
        while self._timers:
            cancel_timer(self._timers.pop())
        thread = self._thread
        thread.kept.pop(self, None)
        self.lose = _ignore  # The holder refers to this object too.
        thread.removals[self.removed] = self._line.prefix, self._loop.now + linger_seconds
        self.removed.wakers[partial(thread.removals.pop, self.removed, None)] = None
        self._loop.start(self._remove(), self.removed)

    async def _remove(self) -> bool:
        """Remove the claim if it was made, however long that takes. Raises OutcomeUnknownError if it may have been there until now."""
        try:
            if (entry := self._entry) is None or self.has_left:
                return self.has_left
            if not entry.reply.outcomes:
                self._engine.sessions.use(self._ttl).withdraw(entry)
                await self._loop.wait(entry.reply)
            match entry.reply.outcomes[0][0]:
                case Branch(revision=revision):
                    key = appended_key(self._line.prefix, revision)
                case Claimed(keys=(found,)):
                    key = found.claim.key
                case _:
                    return False  # It was never made, or has ended with its session.
            doubt: OutcomeUnknownError | None = None
            while True:
                try:
                    deleted: Deleted = await self._call(_operation(Delete(key)), math.inf)
                except OutcomeUnknownError as error:  # The session has ended, but a claim with a time limit outlasts it.
                    doubt = error
                except NotDoneError:
                    if self._thread.is_closed:
                        raise
                    await self._loop.sleep(self._loop.now + PAUSE_SECONDS)
                else:
                    if doubt is not None and not deleted.count:
                        raise doubt
                    return bool(deleted.count)
        finally:
            if self._session is not None:
                self._session.ephemerals.discard(self)

    # ---- asking the cluster ------------------------------------------------------------------------------------------------------

    async def _call(self, pending: PendingOperation, deadline: float) -> Any:
        """Return an operation's result. Raises NotDoneError at the deadline, and OutcomeUnknownError if the session has ended."""
        session, began = self._engine.sessions.use(self._ttl), self._loop.now
        session.submit(pending)
        if not await self._loop.wait(pending.reply, deadline):
            session.withdraw(pending)
            raise self._silence(deadline - began)
        if self._thread.is_closed and isinstance(pending.reply.outcomes[0][1], OutcomeUnknownError):
            raise NotDoneError(CLOSED)
        return pending.reply.take()

    async def _read(self, question: Get | Range, deadline: float) -> Found:
        seconds = round(deadline - self._loop.now, 3)
        return expect(decode_answer(await self._engine.reads.ask(KEY_VALUE, encode_query(question), "linearizable", "", seconds)), Found)

    def _silence(self, seconds: float) -> NotDoneError:
        return self._thread.engine.connection.silence(f"no answer within {seconds:.1f} s")


def _operation(command: KeyValueCommand) -> PendingOperation:
    return PendingOperation(KEY_VALUE, encode_query(command), decode_answer)
