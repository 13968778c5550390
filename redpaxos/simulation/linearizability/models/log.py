"""An append-only log: a proposal gets the next revision, and an entry never changes.

    propose(value) → its revision, the first being 1
    read(first, count) → `count` values starting at `first`, or fewer at the end of the log
    length() → the last revision

Revisions have no gaps. If a real log has gaps because it shares its numbering with other logs, record each entry's
position instead of its number.

The methods are explained in `Model`. The output UNKNOWN stands for an operation that got no response.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Self

from redpaxos.simulation.linearizability.history import Input, Operation, RecordedOutcome, Scalar, text_of
from redpaxos.simulation.linearizability.models.base import (
    UNKNOWN,
    UNSEEN,
    Model,
    ObservedOutput,
    is_number,
    is_value,
    refuse,
)

_USAGE = "propose(value) → revision, read(first, count) → values and length() → revision"


class Entries:
    """A log state, represented as a node in the tree of all log states.

    Appending equal values to a node returns the same child, so equal states are the same object. Each node points to
    its parent and to one distant ancestor, so `at` takes logarithmic time (Myers, "An applicative random-access stack",
    1983).
    """

    __slots__ = ("_children", "_parent", "far", "length", "value")

    def __init__(self, parent: Entries | None = None, value: object = None) -> None:
        self._parent = self if parent is None else parent
        self.value = value
        self.length: int = 0 if parent is None else parent.length + 1
        self.far: Entries = self if parent is None else _far_ancestor(parent)
        # The states that have one more value, by that value. This makes equal states the same object.
        self._children: dict[object, Entries] = {}

    def append(self, value: object) -> Entries:
        """Return the state that results from appending a value."""
        child = self._children.get(value)
        if child is None:
            child = Entries(self, value)
            self._children[value] = child
        return child

    def at(self, revision: int) -> object:
        """Return the value at a revision from 1 to the length."""
        node = self
        while node.length > revision:
            node = node.far if node.far.length >= revision else node._parent
        return node.value


def _far_ancestor(parent: Entries) -> Entries:
    """Return the distant ancestor for a child of this node.

    Two jumps of equal length are merged into one, and otherwise the jump is to the parent. That keeps `at` logarithmic.
    """
    near = parent.far
    far = parent.far.far
    return far if parent.length - near.length == near.length - far.length else parent


class AppendOnlyLog(Model[Entries]):
    """A log that is empty at first."""

    name = "log"
    unknown_only_enables = True

    def __init__(
        self,
        reported: dict[int, Scalar] | None = None,
        seen: frozenset[Scalar] | None = None,
        reserved: frozenset[Scalar] = frozenset(),
    ) -> None:
        # The values at the revisions that any response mentions. Every order must have them there.
        self._reported = {} if reported is None else reported
        # All these values, or None if the history is not known.
        self._seen = seen
        # Values that are proposed no more often than answers mention them. They cannot be at any other revision.
        self._reserved = reserved

    def initial(self) -> Entries:
        return Entries()

    def step(self, state: Entries, input: Input, output: ObservedOutput) -> Entries | None:
        match input:
            case ("propose", value):
                return self._propose(state, value, output)
            case ("length",):
                return state if output is UNKNOWN or output == state.length else None
            case ("read", int(first), int(count)):
                return state if output is UNKNOWN or _holds(state, first, count, output) else None
        raise refuse(self, input, output, _USAGE)

    def _propose(self, state: Entries, value: Scalar, output: ObservedOutput) -> Entries | None:
        """Return the log with the value appended, or None if any response of the history contradicts that.

        The responses of later operations count too, which prunes invalid orders early.
        """
        revision = state.length + 1
        if output is not UNKNOWN and output != revision:
            return None
        if revision in self._reported:
            return state.append(value) if self._reported[revision] == value else None
        return None if value in self._reserved else state.append(value)

    def validate(self, input: Input, output: ObservedOutput) -> None:
        match input:
            case ("propose", value):
                good = is_value(value) and (output is UNKNOWN or is_number(output))
            case ("length",):
                good = output is UNKNOWN or is_number(output)
            case ("read", int(first), int(count)):
                has_values = isinstance(output, tuple) and all(map(is_value, output))
                is_range = first >= 1 and count >= 0
                good = is_range and (output is UNKNOWN or has_values)
            case _:
                good = False
        if not good:
            raise refuse(self, input, output, _USAGE)

    def for_history(self, operations: Sequence[Operation]) -> Self:
        """Return a model that knows which value the responses report at each revision."""
        reported: dict[int, Scalar] = {}
        for operation in operations:
            reported |= _reported(operation)
        proposed = Counter(operation.input[1] for operation in operations if operation.input[0] == "propose")
        needed = Counter(reported.values())
        return type(self)(
            reported,
            seen=frozenset(needed),
            reserved=frozenset(value for value in needed if proposed[value] <= needed[value]),
        )

    def canonical(self, input: Input) -> tuple[object, ...]:
        """Replace a value that no response mentions with UNSEEN, since all such values are equivalent."""
        hidden = input[0] == "propose" and self._seen is not None and input[1] not in self._seen
        return ("propose", UNSEEN) if hidden else input

    def observes(self, input: Input, output: ObservedOutput) -> bool:
        return input[0] != "propose"

    def number(self, input: Input, output: ObservedOutput) -> int | None:
        return output if input[0] == "propose" and isinstance(output, int) else None

    def describe(self, state: Entries) -> str:
        """Return the length of the log, and its last five values."""
        first = max(1, state.length - 4)
        shown = [text_of(state.at(revision)) for revision in range(first, state.length + 1)]
        return f"{state.length} entries{', the last ' if shown else ''}{' '.join(shown)}"


def _holds(state: Entries, first: int, count: int, output: ObservedOutput) -> bool:
    """Return whether a read of `count` entries from revision `first` gives this output."""
    last = min(first + count - 1, state.length)
    if not isinstance(output, tuple) or len(output) != max(0, last - first + 1):
        return False
    return all(state.at(first + offset) == value for offset, value in enumerate(output))


def _reported(operation: Operation) -> dict[int, Scalar]:
    """Return the values that the operation's response reports, by revision."""
    output = operation.output
    if operation.outcome is not RecordedOutcome.DONE:
        return {}
    match operation.input:
        case ("propose", value) if isinstance(output, int):
            return {output: value}
        case ("read", int(first), _) if isinstance(output, tuple):
            return {first + offset: value for offset, value in enumerate(output)}
    return {}
