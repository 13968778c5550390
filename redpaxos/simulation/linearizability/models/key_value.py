"""One key of a key-value store, with compare-and-set by value and by revision.

    put(value) → null | revision            get() → value | [value, revision]
    delete() → null | existed | revision    compare_and_set(expected, value) → false | true | revision
                                            compare_and_set_revision(expected, value) → false | true | revision

Values are text or numbers. Null stands for a missing key, with revision 0. The revisions of a key rise. If the response
to a write does not have its revision, the revision is unknown until a get returns it.

The methods are explained in `Model`. The output UNKNOWN stands for an operation that got no response. The value
ANYTHING stands for a key whose value is not known, because the search began in the middle of the history.
"""

from collections.abc import Hashable, Iterator, Sequence
from typing import NamedTuple, Self

from redpaxos.simulation.linearizability.history import Input, Operation, Output, Scalar, text_of
from redpaxos.simulation.linearizability.models.base import (
    ANYTHING,
    NOTHING,
    UNKNOWN,
    UNSEEN,
    Model,
    ObservedOutput,
    is_number,
    is_value,
    refuse,
)

_USAGE = "put(value), get(), delete(), compare_and_set(expected, value) and compare_and_set_revision(expected, value)"


class Number(NamedTuple):
    """A revision or fencing token that is known either exactly or only by a lower bound.

    Numbers need not be consecutive, since other keys may use the ones in between.
    """

    # The number itself if `exact`, else a lower number from some response.
    reported: int
    exact: bool
    # Numbers that an inexact number cannot be.
    ruled_out: frozenset[int] = frozenset()

    def may_be(self, number: int) -> bool:
        """Return whether the history allows this number to equal the given one."""
        return number == self.reported if self.exact else number > self.reported and number not in self.ruled_out

    def is_not(self, number: int) -> Number | None:
        """Return a copy that rules out the given number, or None if this number is known to equal it."""
        if not self.may_be(number):
            return self
        return None if self.exact else self._replace(ruled_out=self.ruled_out | {number})

    def next(self, output: object) -> Number | None:
        """Return the next number, which is `output` if that is an integer, and otherwise unknown.

        Return None if `output` is not higher than the last reported number.
        """
        if isinstance(output, int) and not isinstance(output, bool):
            return Number(output, exact=True) if output > self.reported else None
        return Number(self.reported, exact=False)

    @classmethod
    def first(cls) -> Self:
        """Return the initial number, 0."""
        return cls(0, exact=True)


class KeyState(NamedTuple):
    """The value and revision of the key."""

    # None if the key does not exist.
    value: object
    # The revision of the last write or deletion.
    revision: Number


_EMPTY = KeyState(None, Number.first())
_MIDWAY = KeyState(ANYTHING, Number(0, exact=False))


class KeyValueModel(Model[KeyState]):
    """One key of a store, which does not exist at first."""

    name = "key-value"
    unknown_only_enables = True

    def __init__(self, mentioned: frozenset[Scalar] | None = None, initial: KeyState = _EMPTY) -> None:
        # The values that any operation reads or expects. None if the history is not known, so that each value may
        # matter.
        self._mentioned = mentioned
        self._initial = initial

    def initial(self) -> KeyState:
        return self._initial

    def step(self, state: KeyState, input: Input, output: ObservedOutput) -> KeyState | None:
        if state.value is ANYTHING:
            return self._step_midway(state, input, output)
        match input:
            case ("get",):
                return _get(state, output)
            case ("put", value):
                return _write(state, value, output)
            case ("compare_and_set", expected, value):
                if output is False:
                    return state if state.value != expected else None
                return _write(state, value, output) if state.value == expected else None
            case ("delete",):
                if state.value is None:
                    # There was no key to delete, which fits unless the response says true or names a revision.
                    may_have_missed = output is None or output is False or output is UNKNOWN
                    return state if may_have_missed else None
                return None if output is False else _write(state, None, output)
            case ("compare_and_set_revision", int(expected), value):
                return _write_at_revision(state, expected, value, output)
        raise refuse(self, input, output, _USAGE)

    def _step_midway(self, state: KeyState, input: Input, output: ObservedOutput) -> KeyState | None:
        """Apply an operation to an unknown state, assuming that the key has the value that the operation needs.

        If the operation needs no particular value, the key's value stays unknown or is overwritten.
        """
        need = self.needs(input, output)
        # A failed compare-and-set changes nothing, and does not reveal the value.
        if output is False and need is ANYTHING:
            return state
        if need not in (ANYTHING, NOTHING):
            return self.step(KeyState(need, state.revision), input, output)
        # The remaining case is a write that needs no particular value. Assume that it took effect.
        return _write(state, None if input[0] == "delete" else input[-1], output)

    def validate(self, input: Input, output: ObservedOutput) -> None:
        match input:
            case ("get",):
                good = output is UNKNOWN or is_value(output) or (isinstance(output, tuple) and _is_pair(output))
            case ("put", value):
                good = is_value(value) and value is not None and (output in (None, UNKNOWN) or is_number(output))
            case ("delete",):
                good = output in (None, UNKNOWN) or isinstance(output, int)
            case ("compare_and_set", expected, value):
                good = is_value(expected) and is_value(value) and (output is UNKNOWN or isinstance(output, int))
            case ("compare_and_set_revision", expected, value):
                good = is_number(expected) and is_value(value) and (output is UNKNOWN or isinstance(output, int))
            case _:
                good = False
        if not good:
            raise refuse(self, input, output, _USAGE)

    def for_history(self, operations: Sequence[Operation]) -> Self:
        mentioned = frozenset(
            value for operation in operations for value in _mentions(operation.input, operation.output)
        )
        return type(self)(mentioned, self._initial)

    def midway(self) -> Self:
        return type(self)(self._mentioned, _MIDWAY)

    def canonical(self, input: Input) -> tuple[object, ...]:
        """Replace a value that no operation reads or expects with UNSEEN, since all such values are equivalent."""
        *rest, value = input
        has_value = len(input) > 1 and value is not None
        is_unseen = self._mentioned is not None and value not in self._mentioned
        return (*rest, UNSEEN) if has_value and is_unseen else input

    def observes(self, input: Input, output: ObservedOutput) -> bool:
        # False is the output of a failed compare-and-set, or of a delete that found no key.
        return input[0] == "get" or (output is False and input[0] != "put")

    def needs(self, input: Input, output: ObservedOutput) -> Hashable:
        """Return the value that the key must have for this operation, or None if the key must be missing.

        Return NOTHING for a put, which is always possible. Return ANYTHING if the operation needs no single value.
        """
        match input:
            case ("get",):
                return output[0] if isinstance(output, tuple) else output
            case ("compare_and_set", expected, _) if output is not False:
                return expected
            # Only a missing key has revision 0.
            case ("compare_and_set_revision", 0, _) if output is not False:
                return None
            case ("delete",) if output is False:
                return None
            case ("put", _):
                return NOTHING
        return ANYTHING

    def shows(self, input: Input) -> Hashable:
        if input[0] == "get":
            return NOTHING
        return None if input[0] == "delete" else input[-1]

    def shown(self, state: KeyState) -> Hashable:
        return state.value

    def number(self, input: Input, output: ObservedOutput) -> int | None:
        # Only the revision of a write counts. A number from a get is the key's value.
        if input[0] == "get" or isinstance(output, bool):
            return None
        return output if isinstance(output, int) else None

    def removable(self, operations: Sequence[Operation]) -> list[frozenset[int]]:
        return super().removable(operations) + _families(operations)

    def describe(self, state: KeyState) -> str:
        if state.value is None:
            return "absent"
        if state.value is ANYTHING:
            return "anything"
        if state.revision.exact:
            return f"{text_of(state.value)} at revision {state.revision.reported}"
        return text_of(state.value)


def _get(state: KeyState, output: ObservedOutput) -> KeyState | None:
    """Return the state after a get with this output, or None if that is impossible. A get may reveal the revision."""
    if output is UNKNOWN:
        return state
    if not isinstance(output, tuple):
        return state if state.value == output else None
    value, revision = output
    if state.value != value or not isinstance(revision, int):
        return None
    if value is None:
        return state if revision == 0 else None
    if not state.revision.may_be(revision):
        return None
    return state if state.revision.exact else KeyState(value, Number(revision, exact=True))


def _write(state: KeyState, value: object, output: ObservedOutput) -> KeyState | None:
    """Return the state after a write, or None if the revision in its output is not higher than the key's."""
    revision = state.revision.next(output)
    return None if revision is None else KeyState(value, revision)


def _write_at_revision(state: KeyState, expected: int, value: Scalar, output: ObservedOutput) -> KeyState | None:
    """Return the state after a compare-and-set by revision with this output, or None if that is impossible."""
    # A missing key has revision 0, and a key that exists never has it.
    if state.value is None or expected == 0:
        matches = state.value is None and expected == 0
        if output is False:
            return None if matches else state
        return _write(state, value, output) if matches else None
    if output is False:
        revision = state.revision.is_not(expected)
        return None if revision is None else KeyState(state.value, revision)
    if not state.revision.may_be(expected):
        return None
    return _write(KeyState(state.value, Number(expected, exact=True)), value, output)


def _is_pair(output: tuple[Scalar, ...]) -> bool:
    return len(output) == 2 and is_value(output[0]) and is_number(output[1])


def _mentions(input: Input, output: Output) -> Iterator[Scalar]:
    """Yield the values that an operation reads or expects."""
    if input[0] == "get":
        yield output[0] if isinstance(output, tuple) else output
    if input[0] == "compare_and_set":
        yield input[1]


def _families(operations: Sequence[Operation]) -> list[frozenset[int]]:
    """Group the operations that write and read the same values into families.

    A valid order stays valid if a whole family is removed: the key keeps its previous value instead, and no remaining
    operation can observe the difference. This does not hold if an operation observed that the key did *not* have some
    value. In that case, return no families.
    """
    reported = {revision for operation in operations for revision in _reported_revisions(operation)}
    # A trait is a value or a revision. The traits of one operation are joined, as in a union-find, so that any one of
    # them then stands for the operation's family.
    roots: dict[Hashable, Hashable] = {}
    first_traits: list[Hashable] = []
    for operation in operations:
        traits = _traits(operation, reported)
        if traits is None:
            return []
        first, *others = traits
        first_traits.append(first)
        for other in others:
            roots[_root(roots, other)] = _root(roots, first)
    families: dict[Hashable, set[int]] = {}
    for index, trait in enumerate(first_traits):
        families.setdefault(_root(roots, trait), set()).add(index)
    return [frozenset(family) for family in families.values()]


def _root(roots: dict[Hashable, Hashable], trait: Hashable) -> Hashable:
    """Return the root of this trait's set in a union-find forest, and compress the path to the root."""
    while (root := roots.setdefault(trait, trait)) != trait:
        next_root = roots.setdefault(root, root)
        roots[trait] = next_root
        trait = next_root
    return trait


def _reported_revisions(operation: Operation) -> Iterator[Scalar]:
    """Yield the revision in the operation's response, if there is one."""
    reported = operation.output
    if isinstance(reported, tuple):
        yield reported[1]
    elif operation.input[0] != "get" and is_number(reported):
        yield reported


def _traits(operation: Operation, reported: set[Scalar]) -> set[Hashable] | None:
    """Return the *traits* of an operation: the values and revisions that it writes or reads.

    `reported` holds the revisions that occur in responses. Return None if the operation observed that the key did not
    have some value, or if the operation depends on a value that it does not specify.
    """
    traits: set[Hashable] = {("revision", revision) for revision in _reported_revisions(operation)}
    output = operation.output
    match operation.input:
        case ("get",):
            return traits | {("value", output[0] if isinstance(output, tuple) else output)}
        case ("put", value):
            return traits | {("value", value)}
        case ("compare_and_set", expected, value) if output is not False:
            return traits | {("value", expected), ("value", value)}
        case ("compare_and_set_revision", 0, value) if output is not False:
            return traits | {("value", None), ("value", value)}
        # The expected revision links this operation to the write before it, but only if a response names that revision.
        case ("compare_and_set_revision", expected, value) if output is not False and expected in reported:
            return traits | {("revision", expected), ("value", value)}
        case ("delete",) if output is None:
            return {("value", None)}
    return None
