"""The state machine of a replicated class, which stores the fields as bytes and applies the changes in the log.

This machine never runs the code of the class. The leader's runner does that (redpaxos/classes/runner.py).

A log from before release 5 carries calls, and every replica executes them
(redpaxos/classes/replicated.py). The resulting state is the *old state*. The leader replaces that state with the
*conversion*: a change that carries all fields. If an old state cannot be converted, the replicas keep it, and execute
calls on it as before.

An old state depends on the node's version of the class, and can differ between replicas. So the old state never
determines whether a change applies. The conversion is a change to the empty tables, and the executor compares slots to
detect whether a call logged in the meantime has made the conversion stale.
"""

import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property, partial
from itertools import chain
from typing import cast

from msgspec.msgpack import decode, encode

from redpaxos.classes.changes import (
    CHANGE_BYTES,
    FIRST_VERSION,
    CallOutcome,
    Edit,
    Table,
    Tables,
    decode_edits,
    decode_outcome,
    next_version,
)
from redpaxos.classes.replicated import NoResult, ReplicatedClass
from redpaxos.classes.runner import Blueprint, FieldError, Runner, RunnerJob
from redpaxos.classes.zones import KEEP_UTC
from redpaxos.machines.checksums import verified_sizes
from redpaxos.machines.class_port import ClassMachine
from redpaxos.machines.raised import Raised
from redpaxos.protocol.releases import CHANGES_RELEASE
from redpaxos.protocol.store.snapshot import split_into_parts

# A snapshot of tables starts with this byte, which never starts the MessagePack of an old state.
OF_TABLES = b"\xc1"
# The total size of the recent edits that are retained. A runner that is further behind gets all tables.
_RECENT_BYTES = 4 * 1024 * 1024
# The approximate memory overhead of a retained edit.
_EDIT_BYTES = 128
# The per-entry overhead that is charged against the quota. Replicas must agree on it.
_OVERHEAD_BYTES = 256
_NOT_HERE = encode(NoResult("a replica does not run the methods of this class"))


def _conversion(old: ReplicatedClass, blueprint: Blueprint) -> bytes:
    """Return the content of a change that writes all fields of the old state. Raises FieldError."""
    edits = encode([*blueprint.whole_state(old.instance), KEEP_UTC])
    if len(edits) > CHANGE_BYTES:
        raise FieldError("", f"its fields have {len(edits)} bytes, and one change may have {CHANGE_BYTES}")
    return encode(CallOutcome(FIRST_VERSION, edits, b""))


def _counted_bytes(entries: Iterable[tuple[bytes, bytes]]) -> int:
    """Return the size of these table entries, as counted against the quota."""
    # Most edits have one entry, for which a loop is faster than sum().
    size_bytes = 0
    for key, value in entries:
        size_bytes += len(key) + len(value) + _OVERHEAD_BYTES
    return size_bytes


def _lost_entries(edit: Edit, table: Table) -> Iterable[tuple[bytes, bytes]]:
    """Return the entries of a table that an edit removes or overwrites."""
    if edit.is_replaced:
        return table.items()
    return [(key, table[key]) for key in {*edit.removed, *edit.written} if key in table]


class StoredClass(ClassMachine):
    """The state of one replicated class in one replica."""

    def __init__(self, instance: object) -> None:
        """Raises TypeError or AmbiguousClassError if the object's class cannot be replicated."""
        # Executes the calls in the log; None once the first change has been applied.
        self._old: ReplicatedClass | None = ReplicatedClass(instance)
        self.has_old_state = False
        self.old_use_count = 0
        try:
            self.blueprint = Blueprint(instance)
        except FieldError as error:
            raise TypeError(str(error)) from None
        self.why_missing = self.blueprint.why_missing
        self._release = 1
        self._tables: Tables = {}
        self._version = FIRST_VERSION
        # The sum of the checksums of all entries.
        self._checksum = 0
        # The most recent encoded edits, each with its base version, and their total size.
        self._recent: deque[tuple[int, bytes]] = deque()
        self._recent_bytes = 0
        self.met_count = 0
        self.quota = None

    @property
    def takes_calls(self) -> bool:
        """Whether the replica executes the calls in the log.

        After the first change, only a deposed leader can still propose a call.
        """
        return self._old is not None

    @property
    def needs_code(self) -> bool:
        """Whether this replica has executed a call, or may yet do so. Otherwise its state came from changes alone."""
        return self.takes_calls or self.old_use_count > 0

    @property
    def version(self) -> int:
        """The version of the tables. They are empty while there is an old state."""
        return self._version

    def apply(self, content: bytes, *, is_conversion: bool = False) -> bytes | Raised | None:
        """Apply a change and return its result, or None if it is *stale*, that is, based on another version.

        A call that exceeds the quota changes nothing. A conversion is exempt, since its state already exists.
        """
        outcome = decode_outcome(content)
        if outcome.base != self.version:
            return None
        if not outcome.edits:
            return outcome.result
        edits = decode_edits(outcome.edits)
        if self.quota and not is_conversion and not self.quota.has_room(self._growth_bytes(edits)):
            return encode(NoResult(self.quota.rejection))
        self._edit(outcome, edits)
        return outcome.result

    def _growth_bytes(self, edits: list[Edit]) -> int:
        """Return the growth in quota usage that these edits would cause."""
        growth_bytes = 0
        # A field may have two edits: its initial value, and the call's change to it, which is relative to this table.
        first_tables: Tables = {}
        for edit in edits:
            table = self._tables.get(edit.field) or first_tables.get(edit.field, {})
            growth_bytes += _counted_bytes(edit.written.items()) - _counted_bytes(_lost_entries(edit, table))
            first_tables[edit.field] = edit.written
        return growth_bytes

    def _edit(self, outcome: CallOutcome, edits: list[Edit]) -> None:
        """Apply a change's edits, retain them for lagging runners, and drop the old state."""
        for edit in edits:
            self._edit_table(edit)
        self._version = next_version(outcome.base, outcome.edits)
        # The conversion is not retained: after it, a runner gets all tables.
        if not self.has_old_state:
            self._recent.append((outcome.base, outcome.edits))
            self._recent_bytes += len(outcome.edits) + _EDIT_BYTES
        while self._recent_bytes > _RECENT_BYTES:
            _, oldest = self._recent.popleft()
            self._recent_bytes -= len(oldest) + _EDIT_BYTES
        self._drop_old()

    def _edit_table(self, edit: Edit) -> None:
        """Apply one edit, and keep the checksum and the quota's count up to date."""
        table = self._tables.setdefault(edit.field, {})
        lost = _lost_entries(edit, table)
        self._count(_counted_bytes(edit.written.items()) - _counted_bytes(lost))
        for key, value in lost:
            self._checksum -= zlib.crc32(key + value)
        for key, value in edit.written.items():
            self._checksum += zlib.crc32(key + value)
        edit.apply_to(table)

    def _count(self, growth_bytes: int) -> None:
        if self.quota:
            self.quota.count_class_bytes(growth_bytes)

    def _drop_old(self) -> None:
        self._old = None
        self.has_old_state = False

    def converter(self) -> Callable[[], bytes]:
        """Return a function that encodes the conversion of the old state, or raises FieldError.

        Encoding a large state takes seconds, so the function can be called on any thread. Its result or exception is
        valid only if `old_use_count` has not changed in the meantime.
        """
        return partial(_conversion, cast(ReplicatedClass, self._old), self.blueprint)

    def new_runner(self) -> Runner:
        """Return a runner that has no state yet."""
        return Runner(self.blueprint)

    def job_for(self, runner_version: int, reads: list[bytes], calls: list[bytes]) -> RunnerJob:
        """Return a job on the current state, for a runner that has this version. The state must be in tables."""
        # Walk back through the recent edits to the runner's version. If it is not found, send all tables.
        missed: list[bytes] = []
        reached = self._version
        for base, edits in reversed(self._recent):
            if reached == runner_version:
                break
            missed.append(edits)
            reached = base
        if reached == runner_version:
            return RunnerJob(self._version, None, missed[::-1], reads, calls)
        return RunnerJob(self._version, self._copy_of_tables(), [], reads, calls)

    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the current tables (machines/checksums.py)."""
        return self._verify(self._copy_of_tables())

    def _verify(self, tables: Tables) -> Iterator[int]:
        entries = (key + value for table in tables.values() for key, value in table.items())
        return verified_sizes(entries, self._checksum, "the fields of a replicated class")

    def _copy_of_tables(self) -> Tables:
        return {field: table.copy() for field, table in self._tables.items()}

    # ---- the state machine interface ---------------------------------------------------------------------------------

    def turn_to(self, release: int) -> None:
        """Record the cluster version."""
        self._release = release

    def execute(self, command: bytes) -> bytes:
        """Run a call on the old state."""
        if self._old is None:
            return _NOT_HERE
        self.has_old_state = True
        self.old_use_count += 1
        return self._old.execute(command)

    def query(self, question: bytes) -> bytes:
        """Run a read on the caller's thread.

        A node calls this method only before the class is converted to tables. A checker calls it for any state.
        """
        if self._old is not None:
            self.old_use_count += 1
            return self._old.query(question)
        (answer,), _ = self._own_runner.run(self.job_for(self._own_runner.version, [question], []))
        return answer

    @cached_property
    def _own_runner(self) -> Runner:
        return self.new_runner()

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        """Return a function that responds immediately, since methods never wait."""
        # Only the runner may run a method, unless the replicas still run this class's calls.
        runs_here = self.has_old_state or self._release < CHANGES_RELEASE
        return lambda: self.query(question) if runs_here else _NOT_HERE

    def digest(self) -> int:
        """Return a checksum of the version and all entries, or of the old state."""
        return self._version ^ self._checksum if self._old is None else self._old.digest()

    def snapshot(self) -> Iterator[bytes]:
        """Return the state in parts. A class that was never called has no parts, so any version can restore it."""
        if self._old is not None:
            # In an old log, save the same snapshot as release 4, even for a class that was never called.
            is_needed = self.has_old_state or self._release < CHANGES_RELEASE
            return self._old.snapshot() if is_needed else iter(())
        tables = self._copy_of_tables()
        entries = ((field, *entry) for field, table in tables.items() for entry in table.items())
        return chain([OF_TABLES + encode(self._version)], split_into_parts(entries, self._verify(tables)))

    def restore(self, parts: Iterable[bytes]) -> None:
        """Load tables, or an old state."""
        rest = iter(parts)
        first = next(rest, b"")
        if first.startswith(OF_TABLES):
            self._restore_tables(decode(first[1:], type=int), rest)
        elif first and self._old is not None:
            self._old.restore(chain([first], rest))
            # An object with only its initial values needs no conversion.
            self.has_old_state = self._old.digest() != FIRST_VERSION

    def _restore_tables(self, version: int, parts: Iterable[bytes]) -> None:
        if self._release < CHANGES_RELEASE:
            raise ValueError(f"its state needs release {CHANGES_RELEASE}, and the cluster version is {self._release}")
        self._drop_old()
        self._version = version
        for part in parts:
            for field, key, value in decode(part, type=list[tuple[str, bytes, bytes]]):
                self._tables.setdefault(field, {})[key] = value
                self._checksum += zlib.crc32(key + value)
        for table in self._tables.values():
            self._count(_counted_bytes(table.items()))
