"""Record the operations of a cluster's clients, and check that the log and each decree, key and lock are linearizable.

A `Chronicle` creates clients that record every operation and its outcome, whichever test uses them. Operations that
promise no order are omitted: stale reads, watches, and custom state machines. So are streams and filtered reads, which
the log's model lacks; the simulator and tests/verification/nemesis check those.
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

from redpaxos.client import Client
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
from redpaxos.protocol.messages.keys import Add, Append, Changes, KeyValueCommand, KeyValueQuestion, KeyValueResult
from redpaxos.protocol.values import Entry
from redpaxos.rpc.arguments import to_json
from redpaxos.rpc.handles import QueryClient, SessionHandle
from redpaxos.simulation.linearizability.check import Linearizable, check
from redpaxos.simulation.linearizability.history import HistoryError, Input, Operation, Output, RecordedOutcome
from redpaxos.simulation.linearizability.models import AppendOnlyLog, Decree, KeyValueModel
from redpaxos.simulation.linearizability.models.base import Model
from redpaxos.transport.base import Transport
from redpaxos.transport.open import open_transport
from tests.simulation.fenced_lock import FencedLock

LOG, DECREE, KV, LOCK = "log", "decree", "kv", "lock"
"""The model that checks each prefix of an operation's key."""

MODELS: dict[str, Model[Any]] = {
    LOG: AppendOnlyLog(),
    DECREE: Decree(),
    KV: KeyValueModel(),
    LOCK: FencedLock(expires=True),
}

_DELETE_PREFIX: Input = ("delete prefix",)


def contradictions(history: Iterable[Operation]) -> Iterator[str]:
    """Yield a line for each area whose history is not linearizable, or could not be checked."""
    parts: dict[str, list[Operation]] = {area: [] for area in MODELS}
    for operation in history:
        parts[operation.key.partition("/")[0]].append(operation)
    for area, part in parts.items():
        verdict = check(part, MODELS[area])
        if not isinstance(verdict, Linearizable):
            yield verdict.text()


def label_of(id: str, text: bytes) -> str:
    """Return a command's label in histories. It depends on the id and the value, but not on the JSON formatting."""
    value = json.loads(text, parse_int="number {}".format, parse_float="number {}".format)
    return f"{id}: {json.dumps(value, sort_keys=True)}"


# ---- recording -------------------------------------------------------------------------------------------------------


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
    """The complete history of one cluster. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._recorder = Recorder()
        # Every key of the key-value store that any operation has named.
        self._keys: set[str] = set()

    def connect(self, url: str, *, cluster: str) -> Client:
        """Return a recorded client, like redpaxos.connect()."""
        return self.client(open_transport(url), cluster)

    def client(self, transport: Transport, cluster: str, **options: Any) -> Client:
        """Return a recorded client on this transport."""
        return _RecordedClient(self, transport, cluster, **options)

    def begin(self, client: str, key: str, input: Input, invoked: int | None = None) -> int:
        """Record the start of an operation, which is unknown until it ends, and return its number."""
        with self._lock:
            if key.startswith(f"{KV}/") and input != _DELETE_PREFIX:
                self._keys.add(key)
            return self._recorder.invoke(client, key, input, time.monotonic_ns() if invoked is None else invoked)

    def done(self, number: int, output: Output) -> None:
        """Record that the operation took effect, with this result."""
        with self._lock:
            self._recorder.done(number, output, time.monotonic_ns())

    def not_done(self, *numbers: int) -> None:
        """Record that these operations had no effect, and never will."""
        with self._lock:
            for number in numbers:
                self._recorder.not_done(number, time.monotonic_ns())

    @contextmanager
    def asking(self, *numbers: int) -> Iterator[None]:
        """Record these operations as not done if the block raises a rejection or NotDoneError."""
        try:
            yield
        except RejectedError, NotDoneError:
            self.not_done(*numbers)
            raise

    def saw(self, client: str, key: str, input: Input, output: Output, invoked: int) -> None:
        """Record a completed read."""
        self.done(self.begin(client, key, input, invoked), output)

    def saw_page(self, client: str, question: Range, found: Found, invoked: int) -> None:
        """Record a page as a read of every key in its range.

        A key that no operation has named yet was absent, which needs no check.
        """
        # Lock keys are created and deleted in other ways.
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
        """Return all recorded operations, for merging into the chronicle of another process."""
        with self._lock:
            return self._recorder.operations()

    def take_in(self, operations: Iterable[Operation]) -> None:
        """Merge the operations from another chronicle of the same cluster."""
        for operation in operations:
            number = self.begin(operation.client, operation.key, operation.input, operation.invoked)
            with self._lock:
                match operation.outcome:
                    case RecordedOutcome.DONE:
                        self._recorder.done(number, operation.output, operation.responded or 0)
                    case RecordedOutcome.NOT_DONE:
                        self._recorder.not_done(number, operation.responded or 0)

    def contradictions(self) -> list[str]:
        """Return the linearizability violations, if any."""
        return list(contradictions(self._history()))

    def _history(self) -> Iterator[Operation]:
        """Yield the recorded operations in the form that the models expect."""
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
    """Merge the proposals of one command with one id into one operation. Later responses count as reads."""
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
    """Return whether a page would include this key if it existed."""
    last = found.items[-1].key if found.items else ""
    in_range = key.startswith(question.first) if question.end is None else question.first <= key < question.end
    return in_range and (question.after is None or key > question.after) and (not found.more or key <= last)


# ---- the clients -----------------------------------------------------------------------------------------------------


class _RecordedClient(Client):
    """A client that records its requests and their results."""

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

    def _stored_entries(self, from_revision: int | None, **options: Any) -> Iterator[Entry]:
        invoked, seen = time.monotonic_ns(), []
        try:
            for entry in super()._stored_entries(from_revision, **options):
                seen.append(label_of(entry.id, entry.value))
                yield entry
        finally:
            # Without a quorum read, a node may be behind, so the end of its log proves nothing.
            if seen and not options.get("prefix") and not options.get("since"):
                self._saw(LOG, ("read", from_revision, len(seen)), tuple(seen), invoked)

    def _saw(self, key: str, input: Input, output: Output, invoked: int) -> None:
        self._chronicle.saw(self.name, key, input, output, invoked)


class _RecordedLock(Lock):
    """A lock that records each acquisition under a unique name."""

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
            # The claim ahead need not have held the lock: its owner may just have given up.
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
    """A store that records every command and every linearizable query."""

    def __init__(self, chronicle: Chronicle, client: str, session: SessionHandle, questions: QueryClient) -> None:
        super().__init__(session, questions)
        self._chronicle = chronicle
        self._client = client

    def submit(self, command: KeyValueCommand, *, timeout: float = 10.0) -> Future[KeyValueResult]:
        settle = self._begin(command)
        future = super().submit(command, timeout=timeout)

        def end(future: Future[KeyValueResult]) -> None:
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
        """Record the request, and return a function that records its result."""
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
    """Return a request's operation on each key. A transaction's possible writes are recorded as unknown."""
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
            # An appended key is not known in advance, and locks have their own histories.
            return []


def _told(result: KeyValueResult) -> Output:
    """Convert the result of a single-key operation to the model's output."""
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
    """Return a distinct string for each value."""
    return value.decode("latin-1")
