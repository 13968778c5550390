"""The base class of models, which specify how a shared object behaves under sequential operations.

Only `initial` and `step` are required. The other methods have safe defaults, and overriding them speeds up the search.
Each docstring states a contract. If an override violates it, verdicts may be wrong.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from enum import Enum
from typing import Final, Self

from redpaxos.simulation.linearizability.history import HistoryError, Input, Operation, Output, RecordedOutcome, text_of


class Sign(Enum):
    """Sentinel values that never occur in a history."""

    # The output of an operation whose outcome the client does not know.
    UNKNOWN = "unknown"
    # Stands for each value that is written but never read or expected.
    UNSEEN = "a value that no operation reads"
    # Any operation may help.
    ANYTHING = "anything"
    # No operation can help.
    NOTHING = "nothing"


UNKNOWN: Final = Sign.UNKNOWN
UNSEEN: Final = Sign.UNSEEN
ANYTHING: Final = Sign.ANYTHING
NOTHING: Final = Sign.NOTHING

ObservedOutput = Output | Sign


class Model[State: Hashable](ABC):
    """A deterministic object for one key. States are hashable and never None."""

    name = "model"

    # Contract: an unknown operation never has to be placed directly before a completed operation that is possible
    # without it; placing it later or omitting it works equally well. This holds if operations only overwrite or read.
    unknown_only_enables = False

    @abstractmethod
    def initial(self) -> State:
        """Return the state before the first operation."""

    @abstractmethod
    def step(self, state: State, input: Input, output: ObservedOutput) -> State | None:
        """Return the state after an operation with this output, or None if that is impossible.

        The output UNKNOWN means that the operation took effect, with any result.
        """

    def validate(self, input: Input, output: ObservedOutput) -> None:  # noqa: B027 - optional.
        """Raise HistoryError if this model does not support the operation."""

    def for_history(self, operations: Sequence[Operation]) -> Self:
        """Return a version of this model that is specialized for the whole history of one key."""
        return self

    def midway(self) -> Self | None:
        """Return a variant of this model that starts in an unknown state, or None if there is no such variant.

        This lets a search start in the middle of a long history, and check only the operations around a suspect one
        (look_nearby() in shrinking.py).

        Contract: if a sequence of operations is possible from some state, it is also possible from the initial state of
        the returned model.
        """
        return None

    def canonical(self, input: Input) -> tuple[object, ...]:
        """Return the operation's input with irrelevant details removed.

        Contract: operations of unknown outcome are equivalent if they have the same canonical input.
        """
        return input

    def observes(self, input: Input, output: ObservedOutput) -> bool:
        """Return whether the operation only reads.

        Contract: an operation with this output never changes the object, in any state.
        """
        return False

    def needs(self, input: Input, output: ObservedOutput) -> Hashable:
        """Return the value that shown() must return for this operation to be possible.

        Contract: if this operation is impossible in some state, only an operation for which shows() returns this value
        can make it possible.
        """
        return ANYTHING

    def shows(self, input: Input) -> Hashable:
        """Return the value that shown() returns immediately after this operation takes effect."""
        return ANYTHING

    def shown(self, state: State) -> Hashable:
        """Return the part of a state that operations depend on.

        Contract: an operation is impossible in this state if its needs() value differs from the value returned here.
        """
        return ANYTHING

    def number(self, input: Input, output: ObservedOutput) -> int | None:
        """Return the sequence number in the output, or None.

        Contract: operations with a sequence number take effect in increasing order.
        """
        return None

    def removable(self, operations: Sequence[Operation]) -> list[frozenset[int]]:
        """Return the sets of operations, by index, that shrinking may remove.

        Contract: a linearizable history stays linearizable if whole sets are removed.
        """
        return [
            frozenset((index,))
            for index, operation in enumerate(operations)
            if self.observes(operation.input, observed_output(operation))
        ]

    def describe(self, state: State) -> str:
        """Return a short, human-readable description of the state."""
        return text_of(state)


def observed_output(operation: Operation) -> ObservedOutput:
    """Return the output that the client received, or UNKNOWN."""
    return operation.output if operation.outcome is RecordedOutcome.DONE else UNKNOWN


def refuse[State: Hashable](model: Model[State], input: Input, output: ObservedOutput, usage: str) -> HistoryError:
    """Return the error for an operation that the model does not support."""
    description = "" if output is UNKNOWN else f" → {text_of(output)}"
    return HistoryError(f"the {model.name} model has no operation {text_of(input)}{description}; it has {usage}")


def is_number(value: object) -> bool:
    """Return whether the value is an integer and not a boolean."""
    return isinstance(value, int) and not isinstance(value, bool)


def is_value(value: object) -> bool:
    """Return whether the value is text, a number or null.

    Python treats true as 1, so true and false are not allowed.
    """
    return value is None or isinstance(value, str) or is_number(value)
