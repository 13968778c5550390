"""The runner: it has the user's object, calls its methods, and finds what they have changed.

The runner shares nothing with the replica. It gets a *job* with the replica's state and the waiting reads and calls,
and returns bytes. So a node can run it on another thread, where a slow method delays only its own class.
"""

from collections.abc import Callable
from copy import copy
from typing import ClassVar, get_origin, get_type_hints

from msgspec import Struct
from msgspec.msgpack import encode

from redpaxos.paxos.machines.changes import (
    CHANGE_BYTES,
    FIRST_VERSION,
    CallOutcome,
    Edit,
    Tables,
    decode_edits,
    next_version,
)
from redpaxos.paxos.machines.exact import Unknown, ValueCodec, is_same
from redpaxos.paxos.machines.exceptions import details_of
from redpaxos.paxos.machines.live import LiveField
from redpaxos.paxos.machines.noting import FieldWatch, Places
from redpaxos.paxos.machines.raised import Raised
from redpaxos.paxos.machines.replicated import (
    NO_SUCH_METHOD,
    Answer,
    Method,
    NoResult,
    bind_call,
    result_for_caller,
    result_of_exception,
    why_missing,
)

# After so many bytes of answers, the other reads wait for the next job.
_ANSWER_BYTES = 512 * 1024


class FieldError(Exception):
    """A field, or else a result, cannot be stored or loaded."""

    def __init__(self, field: str, why: str) -> None:
        super().__init__(f"field {field!r} {why}" if field else why)
        self.field = field


class RunnerJob(Struct, frozen=True):
    """Reads and calls for a runner, with what brings the runner to the replica's version."""

    version: int
    # A copy of the replica's tables; None if the runner's own lack only the `missed` edits.
    tables: Tables | None
    missed: list[bytes]
    reads: list[bytes]
    calls: list[bytes]


class Blueprint:
    """The fields of a replicated class, and their first values."""

    def __init__(self, instance: object) -> None:
        hints = get_type_hints(type(instance), include_extras=True)
        self.codecs = {
            name: ValueCodec(hint) for name, hint in hints.items() if ClassVar not in (hint, get_origin(hint))
        }
        self.instance = copy(instance)
        # Why this node has no code of the class; empty if it has.
        self.why_missing = why_missing(type(instance))
        self.first_tables = {edit.field: edit.written for edit in self.whole_state(instance)}

    def whole_state(self, instance: object) -> list[Edit]:
        """Return edits that write all fields of an object, which stays as it is. Raises FieldError."""
        places = Places()
        fields = [LiveField(name, codec, places, {}) for name, codec in self.codecs.items()]
        for field in fields:
            # No value of the user's is this one, so the whole field differs.
            field.value = object()
        return _edits(instance, fields, places, lambda _: True)


def _edits(instance: object, fields: list[LiveField], places: Places, is_reached: Callable[[str], bool]) -> list[Edit]:
    """Return how the fields of an object differ from their tables. Raises FieldError."""
    edits = []
    for field in fields:
        try:
            edit = field.edit_for(getattr(instance, field.name), is_reached=is_reached(field.name))
        except BaseException as error:
            raise FieldError(field.name, f"cannot be stored ({Raised.of(error)})") from None
        if edit is not None:
            edits.append(edit)
    # The fields have counted their mutable objects in `places`. One that is in two places would be loaded as two.
    if name := places.field_that_shares():
        raise FieldError(name, "cannot be stored: it has an object that is in two places; store a copy")
    if undeclared := getattr(instance, "__dict__", {}).keys() - {field.name for field in fields}:
        raise FieldError(min(undeclared), "needs an annotation in the body of the class")
    return edits


class _LiveObject:
    """The user's object, made from tables. A field without a table has its first value."""

    def __init__(self, blueprint: Blueprint, tables: Tables) -> None:
        try:
            self.instance = copy(blueprint.instance)
        except BaseException as error:
            raise FieldError("", f"its object cannot be copied ({Raised.of(error)})") from None
        self._watch = FieldWatch(self.instance)
        self._tables = tables
        self._places = Places()
        # The attributes of stored records that this version of the class does not declare. The fields share this dict,
        # because a method may move a record from one field to another.
        unknown: Unknown = {}
        self._fields = {name: LiveField(name, codec, self._places, unknown) for name, codec in blueprint.codecs.items()}
        for name, first in blueprint.first_tables.items():
            table = tables.get(name) or dict(first)
            try:
                self._fields[name].load(table)
            except BaseException as error:
                raise FieldError(name, f"cannot be loaded ({Raised.of(error)})") from None
        self._set_fields()

    def follow(self, edit: Edit) -> bool:
        """Apply another node's edit to its table and the object. Return False if the object must be made again."""
        field = self._fields.get(edit.field)
        # A field that this version of the class lacks only needs its table. One that had no table holds its first
        # value, which the edit does not build on, so the object is made again.
        if field is None or edit.field not in self._tables:
            edit.apply_to(self._tables.setdefault(edit.field, {}))
            return field is None
        try:
            field.follow(edit)
            self._set_fields()
        except BaseException:
            # The table has the edit, and loading it tells what is wrong.
            return False
        return True

    def run(self, method: Callable[[], object]) -> object:
        """Call a method of the object, and note which fields it reaches if that saves comparing one."""
        is_needed = any(field.is_compared_whole for field in self._fields.values())
        return self._watch.run(method, is_needed=is_needed)

    def find_aliases(self) -> None:
        """Note what the next method could change without reaching its field."""
        for field in self._fields.values():
            field.find_aliases()

    def edits(self) -> list[Edit]:
        """Return what the last method has changed. Unless these edits are kept, the object must be made again."""
        edits = _edits(self.instance, list(self._fields.values()), self._places, self._watch.may_have_reached)
        self._set_fields()
        return edits

    def with_first_values(self, edits: list[Edit]) -> list[Edit]:
        """Return the edits, after ones that write the fields that have no table yet.

        So a first value stays what callers have seen, though another node or version may have another one.
        """
        lacking = [field for field in self._fields.values() if field.name not in self._tables]
        return [Edit(field.name, [], dict(field.table), is_replaced=True) for field in lacking] + edits

    def keep(self, edits: list[Edit]) -> None:
        """Apply the object's own edits to the tables."""
        for edit in edits:
            # A field's first table is the one that its LiveField has, so that both go on with the same dict.
            edit.apply_to(self._tables.setdefault(edit.field, self._fields[edit.field].table))

    def _set_fields(self) -> None:
        """Give the object its fields. Raises FieldError if the class refuses one, as a validator may."""
        for name, field in self._fields.items():
            try:
                setattr(self.instance, name, field.value)
            except BaseException as error:
                raise FieldError(name, f"cannot be set ({Raised.of(error)})") from None


class Runner:
    """Runs the methods of one replicated class on one node, one job at a time."""

    def __init__(self, blueprint: Blueprint) -> None:
        self._blueprint = blueprint
        self._tables: Tables = {}
        # The version of the tables. After a job with calls it is ahead of the replica's.
        self.version = FIRST_VERSION
        # None if the object has to be made from the tables before the next method.
        self._live: _LiveObject | None = None
        # Why the class is missing, or the object could not be made in the last job that tried; empty if it could.
        self.problem = blueprint.why_missing
        # The method that is running, if any. Other threads may read this.
        self.method = ""

    def run(self, job: RunnerJob) -> tuple[list[bytes], list[bytes]]:
        """Return the answers to the job's first reads, and the encoded outcomes of its first calls.

        The reads come first, because they must not see changes that the log does not have yet.
        """
        self._catch_up(job)
        # Each job tries to load the object anew, because the state may fit the class by now.
        self.problem = self._blueprint.why_missing
        self._load()
        answers: list[bytes] = []
        size = 0
        for question in job.reads:
            answers.append(encode(self._read(question)))
            self._find_aliases()
            size += len(answers[-1])
            if size >= _ANSWER_BYTES:
                break
        outcomes: list[bytes] = []
        size = 0
        for command in job.calls:
            outcomes.append(encode(self._call(command)))
            self._find_aliases()
            size += len(outcomes[-1])
            # This bounds what one job proposes. The other calls wait for the next job.
            if size >= CHANGE_BYTES:
                break
        return answers, outcomes

    def field_that_differs(self) -> str:
        """Return a field of the object that is not what the tables have; empty if none is.

        This loads and compares the whole state, so only the simulator asks.
        """
        if self._live is None:
            return ""
        stored = _LiveObject(self._blueprint, self._tables).instance
        for name in self._blueprint.codecs:
            if not is_same(getattr(self._live.instance, name), getattr(stored, name)):
                return name
        return ""

    def _catch_up(self, job: RunnerJob) -> None:
        """Bring the tables, and the object if there is one, to the job's version."""
        self.version = job.version
        if job.tables is not None:
            self._tables = job.tables
            self._live = None
        for edit in (edit for encoded in job.missed for edit in decode_edits(encoded)):
            if self._live is None:
                edit.apply_to(self._tables.setdefault(edit.field, {}))
            elif not self._live.follow(edit):
                self._live = None

    def _load(self) -> _LiveObject | None:
        """Return the object, or None if this version of the class cannot load the state."""
        if self._live is None and not self.problem:
            try:
                self._live = _LiveObject(self._blueprint, self._tables)
            except FieldError as error:
                self.problem = f"this node's version of the class does not fit the stored state: {error}"
        return self._live

    def _read(self, question: bytes) -> Answer:
        """Call a read, and undo what it has changed. For any other method, only answer that it exists."""
        live = self._load()
        if live is None:
            return NoResult(self.problem)
        bound = _bound(live.instance, question)
        if isinstance(bound, NoResult):
            return bound
        method, call = bound
        if not method.is_read:
            return b""
        result = self._result(live, question, method, call)
        if isinstance(result, BaseException):
            result = NoResult(f"it raised {Raised.of(result)}", Raised.of(result), details_of(result))
        try:
            changed = [edit.field for edit in live.edits()]
        except FieldError as error:
            changed = [error.field]
        if changed:
            # Dropping the object undoes the change, because the next method gets one that is made from the tables.
            self._live = None
            return NoResult(f"it is marked as a read, but changed field {changed[0]!r}; the change was undone")
        return result

    def _call(self, command: bytes) -> CallOutcome:
        """Call a method, and keep what it has changed if that can be stored."""
        live = self._load()
        if live is None:
            return self._rejection(NoResult(self.problem))
        bound = _bound(live.instance, command)
        if isinstance(bound, NoResult):
            return self._rejection(bound)
        ending = self._result(live, command, *bound)
        if isinstance(ending, NoResult):
            # The result cannot be sent. Dropping the object undoes the call, since the tables are as before.
            self._live = None
            return self._rejection(ending)
        # An exception is a result like any other: what the method has changed until then stays.
        result = result_of_exception(command, ending) if isinstance(ending, BaseException) else encode(ending)
        try:
            edits = live.with_first_values(live.edits())
            encoded = encode(edits) if edits else b""
            _check_size(edits, len(encoded), len(result))
        except FieldError as error:
            self._live = None
            return self._rejection(NoResult(f"{error}; the call was undone"))
        outcome = CallOutcome(self.version, encoded, result)
        if edits:
            live.keep(edits)
            self.version = next_version(self.version, encoded)
        return outcome

    def _rejection(self, reason: NoResult) -> CallOutcome:
        """Return the outcome of a call that has changed nothing. The log carries it too, so that it stays true."""
        return CallOutcome(self.version, b"", encode(reason))

    def _result(
        self, live: _LiveObject, body: bytes, method: Method, call: Callable[[], object]
    ) -> Answer | BaseException:
        """Return a method's encoded result, why that cannot be sent, or whatever the method raises."""
        self.method = method.name
        try:
            return _encoded(body, method, live.run(call))
        except BaseException as error:
            # The frames of the traceback would look like aliases of what the method has used.
            return error.with_traceback(None)
        finally:
            self.method = ""

    def _find_aliases(self) -> None:
        """Prepare for the next method. The last one's arguments must be gone, or they look like aliases."""
        if self._live is not None:
            self._live.find_aliases()


def _encoded(body: bytes, method: Method, result: object) -> Answer:
    """Return a method's encoded result, or why it would not arrive as it is."""
    try:
        return result_for_caller(body, method.result.encode(result))
    except TypeError as error:
        return NoResult(f"{Raised.of(error).text}; the call was undone", Raised.of(error))


def _bound(instance: object, body: bytes) -> tuple[Method, Callable[[], object]] | NoResult:
    """Return a call's method and a function that calls it, or why there is none."""
    try:
        return bind_call(instance, body, has_zones=True) or NO_SUCH_METHOD
    except BaseException as error:
        # Decoding an argument may run the user's code.
        return NoResult(f"its arguments cannot be decoded ({Raised.of(error)})")


def _check_size(edits: list[Edit], edit_bytes: int, result_bytes: int) -> None:
    """Raise FieldError if one slot cannot carry a call's edits and its result."""
    size = edit_bytes + result_bytes
    if size <= CHANGE_BYTES:
        return
    limit = f"one call may change and return {CHANGE_BYTES} bytes, and this one has {size}"
    if result_bytes > edit_bytes:
        raise FieldError("", f"its result is too large: {limit}")
    largest = max(edits, key=lambda edit: len(encode(edit)))
    raise FieldError(largest.field, f"has changed too much: {limit}")
