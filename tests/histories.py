"""What the clients of a cluster were told, judged: does one order explain it, for the log, for each decree, each key
and each lock?

A `Chronicle` hands out clients that write down every operation and its outcome, whichever test uses them and for what.
Left out is what promises no order: reads that may be stale, watches, and machines of one's own.
"""

import json
import secrets
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from redpaxos.client import Client, to_json
from redpaxos.decisions import Decision
from redpaxos.errors import IdUsedError, LockLostError, NotDoneError, RedpaxosError, RejectedError, UndecidedError
from redpaxos.kv import (
    CompareAndSet,
    Consistency,
    Delete,
    Deleted,
    Expiring,
    Found,
    Get,
    KeyValueStore,
    Put,
    Range,
    Transaction,
    Written,
)
from redpaxos.locks import LOCKS, Lock
from redpaxos.paxos.machines.kv.messages import Add, Append, Changes, KeyValueCommand, KeyValueQuestion, KeyValueResult
from redpaxos.paxos.values import Entry
from redpaxos.rpc.handles import QueryClient, SessionHandle
from redpaxos.simulation.linearizability.check import Linearizable, check
from redpaxos.simulation.linearizability.history import HistoryError, Input, Operation, Output, RecordedOutcome
from redpaxos.simulation.linearizability.models import AppendOnlyLog, Decree, KeyValueModel
from redpaxos.simulation.linearizability.models.base import Model
from redpaxos.transport.base import Transport
from redpaxos.transport.open import open_transport
from tests.simulation.fenced_lock import FencedLock

LOG, DECREE, KV, LOCK = "log", "decree", "kv", "lock"
"""The first part of an operation's key, and the model that judges it."""

MODELS: dict[str, Model[Any]] = {
    LOG: AppendOnlyLog(),
    DECREE: Decree(),
    KV: KeyValueModel(),
    LOCK: FencedLock(expires=True),
}

_DELETE_PREFIX: Input = ("delete prefix",)


def contradictions(history: Iterable[Operation]) -> Iterator[str]:
    """A line for each area whose history is not linearizable, or could not be judged."""
    parts: dict[str, list[Operation]] = {area: [] for area in MODELS}
    for operation in history:
        parts[operation.key.partition("/")[0]].append(operation)
    for area, part in parts.items():
        verdict = check(part, MODELS[area])
        if not isinstance(verdict, Linearizable):
            yield verdict.text()


def label_of(id: str, text: bytes) -> str:
    """A command as histories have it: the same value under another id is another one, the same JSON written otherwise
    is not.
    """
    value = json.loads(text, parse_int="number {}".format, parse_float="number {}".format)
    return f"{id}: {json.dumps(value, sort_keys=True)}"


# ---- writing down ----------------------------------------------------------------------------------------------------


class Recorder:
    """Record a history.

    Operations without a reported end are unknown. Each thread needs its own recorder; join their lists with `+`.
    """

    def __init__(self) -> None:
        # Every operation in the order of invocation.
        self._operations: list[Operation] = []

    def invoke(self, client: str, key: str, input: Input, time: int) -> int:
        """Record that a client is about to send an operation. Return the number to report its end with."""
        self._operations.append(Operation(client, key, input, invoked=time, outcome=RecordedOutcome.UNKNOWN))
        return len(self._operations) - 1

    def done(self, number: int, output: Output, time: int) -> None:
        """Record that the operation took effect, and its answer."""
        self._end(number, output, time, RecordedOutcome.DONE)

    def not_done(self, number: int, time: int) -> None:
        """Record that the operation has had no effect and never will."""
        self._end(number, None, time, RecordedOutcome.NOT_DONE)

    def operations(self) -> list[Operation]:
        """Return the history so far."""
        return list(self._operations)

    def _end(self, number: int, output: Output, time: int, outcome: RecordedOutcome) -> None:
        begun = self._operations[number]
        if begun.outcome is not RecordedOutcome.UNKNOWN:
            raise HistoryError(f"{begun.text()} of {begun.client} has ended already")
        self._operations[number] = msgspec.structs.replace(begun, output=output, responded=time, outcome=outcome)


class Chronicle:
    """The history of one cluster from its beginning on; safe to share between threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._recorder = Recorder()
        # Every key of the key-value store that somebody named.
        self._keys: set[str] = set()

    def connect(self, url: str, *, cluster: str) -> Client:
        """What redpaxos.connect() does, for a client that is recorded."""
        return self.client(open_transport(url), cluster)

    def client(self, transport: Transport, cluster: str, **options: Any) -> Client:
        """A client that is recorded."""
        return _RecordedClient(self, transport, cluster, **options)

    def begin(self, client: str, key: str, input: Input, invoked: int | None = None) -> int:
        """Write down an operation, which is unknown until it ends; the number to end it under."""
        with self._lock:
            if key.startswith(f"{KV}/") and input != _DELETE_PREFIX:
                self._keys.add(key)
            return self._recorder.invoke(client, key, input, time.monotonic_ns() if invoked is None else invoked)

    def done(self, number: int, output: Output) -> None:
        """It took effect, and this is what its client was told."""
        with self._lock:
            self._recorder.done(number, output, time.monotonic_ns())

    def not_done(self, *numbers: int) -> None:
        """They had no effect, and never will have."""
        with self._lock:
            for number in numbers:
                self._recorder.not_done(number, time.monotonic_ns())

    @contextmanager
    def asking(self, *numbers: int) -> Iterator[None]:
        """Whoever is told here that it was refused, or is not done, was told so of these operations."""
        try:
            yield
        except (RejectedError, NotDoneError):
            self.not_done(*numbers)
            raise

    def saw(self, client: str, key: str, input: Input, output: Output, invoked: int) -> None:
        """A reading that is over."""
        self.done(self.begin(client, key, input, invoked), output)

    def saw_page(self, client: str, question: Range, found: Found, invoked: int) -> None:
        """A page tells of every key in its range.

        One that nobody has named yet was absent, which need not be judged.
        """
        # Keys of locks come and go by other ways.
        items = {
            f"{KV}/{item.key}": (_text(item.value), item.revision)
            for item in found.items
            if not item.key.startswith(LOCKS)
        }
        with self._lock:
            covered = {key for key in self._keys if _covers(question, found, key.partition("/")[2])}
        for key in covered | items.keys():
            self.saw(client, key, ("get",), items.get(key, (None, 0)), invoked)

    def operations(self) -> list[Operation]:
        """All that was written down, for the chronicle of another process to take in."""
        with self._lock:
            return self._recorder.operations()

    def take_in(self, operations: Iterable[Operation]) -> None:
        """What another chronicle of the same cluster has written down."""
        for operation in operations:
            number = self.begin(operation.client, operation.key, operation.input, operation.invoked)
            with self._lock:
                match operation.outcome:
                    case RecordedOutcome.DONE:
                        self._recorder.done(number, operation.output, operation.responded or 0)
                    case RecordedOutcome.NOT_DONE:
                        self._recorder.not_done(number, operation.responded or 0)

    def contradictions(self) -> list[str]:
        """What no order explains; empty if all is well."""
        return list(contradictions(self._history()))

    def _history(self) -> Iterator[Operation]:
        """What was written down, as the models know it."""
        proposals: dict[Input, list[Operation]] = {}
        for operation in self._recorder.operations():
            if operation.input[0] == "propose":
                proposals.setdefault(operation.input, []).append(operation)
            elif operation.input == _DELETE_PREFIX:
                named = [key for key in self._keys if key.startswith(operation.key)]
                yield from (replace(operation, key=key, input=("delete",), output=None) for key in named)
            else:
                yield operation
        for attempts in proposals.values():
            yield from _executed_once(attempts)


def _executed_once(attempts: Sequence[Operation]) -> Iterator[Operation]:
    """Proposals of one command under one id are one operation; who was told of it after another has read it."""
    invoked = min(attempt.invoked for attempt in attempts)
    done = sorted(
        (attempt for attempt in attempts if attempt.outcome is RecordedOutcome.DONE),
        key=lambda attempt: attempt.responded or 0,
    )
    unknown = [attempt for attempt in attempts if attempt.outcome is RecordedOutcome.UNKNOWN]
    yield from (replace(attempt, invoked=invoked) for attempt in (done or unknown)[:1])
    for later in done[1:]:
        if isinstance(later.output, int):
            yield replace(later, input=("read", later.output, 1), output=(later.input[1],))


def _covers(question: Range, found: Found, key: str) -> bool:
    """Whether a page would have this key, if it was there."""
    last = found.items[-1].key if found.items else ""
    in_range = key.startswith(question.first) if question.end is None else question.first <= key < question.end
    return in_range and (question.after is None or key > question.after) and (not found.more or key <= last)


# ---- the clients -----------------------------------------------------------------------------------------------------


class _RecordedClient(Client):
    """Writes down what it is asked and what it answers."""

    def __init__(self, chronicle: Chronicle, transport: Transport, cluster: str, **options: Any) -> None:
        super().__init__(transport, cluster, **options)
        self._chronicle = chronicle

    @property
    def kv(self) -> KeyValueStore:
        return _RecordedStore(self._chronicle, self.name, self._kv.session, self._query_client)

    def lock(self, name: str, *, holder: str = "", ttl: float = 10.0, **options: Any) -> Lock:
        return _RecordedLock(self._chronicle, self.name, self._store(ttl), name, holder, **options)

    def propose(
        self, value: Any, *, id: str | None = None, if_last_revision: int | None = None, timeout: float = 10.0
    ) -> Decision:
        chosen = secrets.token_hex(16) if id is None else id
        number = self._chronicle.begin(self.name, LOG, ("propose", label_of(chosen, to_json(value))))
        try:
            with self._chronicle.asking(number):
                decision = super().propose(value, id=chosen, if_last_revision=if_last_revision, timeout=timeout)
        except IdUsedError as error:
            found = error.decision
            self._saw(LOG, ("read", found.revision, 1), (label_of(found.id, found.json),), time.monotonic_ns())
            raise
        self._chronicle.done(number, decision.revision)
        return decision

    def decide(self, name: str, value: Any, *, id: str | None = None, timeout: float = 10.0) -> Decision:
        chosen = secrets.token_hex(16) if id is None else id
        number = self._chronicle.begin(self.name, f"{DECREE}/{name}", ("decide", label_of(chosen, to_json(value))))
        with self._chronicle.asking(number):
            decision = super().decide(name, value, id=chosen, timeout=timeout)
        self._chronicle.done(number, label_of(decision.id, decision.json))
        return decision

    def decision(self, name: str, *, timeout: float = 10.0) -> Decision:
        invoked = time.monotonic_ns()
        try:
            decision = super().decision(name, timeout=timeout)
        except UndecidedError:
            self._saw(f"{DECREE}/{name}", ("query",), None, invoked)
            raise
        self._saw(f"{DECREE}/{name}", ("query",), label_of(decision.id, decision.json), invoked)
        return decision

    def learned(self, name: str, *, timeout: float = 0.0) -> Decision | None:
        invoked = time.monotonic_ns()
        decision = super().learned(name, timeout=timeout)
        if decision is not None:
            self._saw(f"{DECREE}/{name}", ("query",), label_of(decision.id, decision.json), invoked)
        return decision

    def entries(self, from_revision: int = 1, *, timeout: float = 10.0, **options: Any) -> Iterator[Entry]:
        invoked, seen = time.monotonic_ns(), []
        try:
            for entry in super().entries(from_revision, timeout=timeout, **options):
                seen.append(label_of(entry.id, entry.value))
                yield entry
        finally:
            # Without a quorum a node may be behind: that there was no more says nothing.
            if seen:
                self._saw(LOG, ("read", from_revision, len(seen)), tuple(seen), invoked)

    def _saw(self, key: str, input: Input, output: Output, invoked: int) -> None:
        self._chronicle.saw(self.name, key, input, output, invoked)


class _RecordedLock(Lock):
    """Writes down who had the lock, each time under a name of its own."""

    def __init__(
        self, chronicle: Chronicle, client: str, store: KeyValueStore, name: str, holder: str, **options: Any
    ) -> None:
        super().__init__(store, name, holder, **options)
        self._chronicle = chronicle
        self._client = client
        self._owner = ""

    def acquire(self, *wait: Any, **options: Any) -> bool:
        owner = secrets.token_hex(8)
        number = self._chronicle.begin(self._client, f"{LOCK}/{self.name}", ("acquire", owner))
        with self._chronicle.asking(number):
            has_it = super().acquire(*wait, **options)
        if has_it:
            self._chronicle.done(number, self.token)
            self._owner = owner
        else:
            # Who was ahead need not have held it: that may have been somebody who had just given up.
            self._chronicle.not_done(number)
        return has_it

    def release(self, *, timeout: float = 10.0) -> None:
        number = self._chronicle.begin(self._client, f"{LOCK}/{self.name}", ("release", self._owner, self.token))
        try:
            with self._chronicle.asking(number):
                super().release(timeout=timeout)
        except LockLostError:
            self._chronicle.done(number, False)
            raise
        self._chronicle.done(number, True)


class _RecordedStore(KeyValueStore):
    """Writes down every command, and every question whose answer must be fresh."""

    def __init__(self, chronicle: Chronicle, client: str, session: SessionHandle, questions: QueryClient) -> None:
        super().__init__(session, questions)
        self._chronicle = chronicle
        self._client = client

    def submit(self, command: KeyValueCommand, *, timeout: float = 10.0) -> "Future[KeyValueResult]":
        settle = self._begin(command)
        future = super().submit(command, timeout=timeout)

        def end(future: "Future[KeyValueResult]") -> None:
            with suppress(RedpaxosError):
                settle(future.result)

        future.add_done_callback(end)
        return future

    def call(self, command: KeyValueCommand, timeout: float) -> KeyValueResult:
        return self._begin(command)(partial(super().call, command, timeout))

    def _ask(self, question: KeyValueQuestion, consistency: Consistency, node: str, timeout: float) -> KeyValueResult:
        ask = partial(super()._ask, question, consistency, node, timeout)
        return self._begin(question)(ask) if consistency == "linearizable" else ask()

    def _begin(
        self, asked: KeyValueCommand | KeyValueQuestion
    ) -> Callable[[Callable[[], KeyValueResult]], KeyValueResult]:
        """Write down what is asked; what comes back gets the result, and writes that down."""
        invoked = time.monotonic_ns()
        numbers = [
            self._chronicle.begin(self._client, f"{KV}/{key}", operation) for key, operation in _operations(asked)
        ]

        def end(get: Callable[[], KeyValueResult]) -> KeyValueResult:
            with self._chronicle.asking(*numbers):
                result = get()
            if isinstance(asked, Range) and isinstance(result, Found):
                self._chronicle.saw_page(self._client, asked, result, invoked)
            elif not isinstance(asked, Transaction):
                for number in numbers:
                    self._chronicle.done(number, _told(result))
            return result

        return end


def _operations(asked: KeyValueCommand | KeyValueQuestion) -> list[tuple[str, Input]]:
    """What it does to which key. Of a transaction all that it may write, which is then left unknown."""
    match asked:
        case Put(key, value):
            return [(key, ("put", _text(value)))]
        case Delete(key, prefix):
            return [(key, _DELETE_PREFIX if prefix else ("delete",))]
        case CompareAndSet(key, revision, value):
            return [(key, ("compare_and_set_revision", revision, None if value is None else _text(value)))]
        case Get(key):
            return [(key, ("get",))]
        case Transaction(_, then, otherwise):
            return [write for one in (*then, *otherwise) if isinstance(one, Put | Delete) for write in _operations(one)]
        case Expiring():
            # The key changes without a request, so tests read it only by watches, or by a client that is not recorded.
            return []
        case Add():
            # The model has no addition, so tests read a counter only through the results of add().
            return []
        case Range() | Changes() | Append():
            # What is appended has a key that nobody knows before; locks have histories of their own.
            return []


def _told(result: KeyValueResult) -> Output:
    """The result of an operation on one key, in the words of its model."""
    match result:
        case Written(revision):
            return revision
        case Deleted(revision, count):
            return revision if count else None
        case Found(items):
            return (_text(items[0].value), items[0].revision) if items else (None, 0)
        case _:
            return False


def _text(value: bytes) -> str:
    """One text for each value."""
    return value.decode("latin-1")
