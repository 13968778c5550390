"""The base class of sequential models: an object that the clients seem to share, used by one at a time.

Only `initial` and `step` are required. The other methods have defaults that are always right; overriding them makes
searches shorter. Each one has a promise in its docstring. If an override breaks the promise, verdicts may be wrong.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from enum import Enum
from typing import Final, Generic, Self, TypeVar

from redpaxos.simulation.linearizability.history import HistoryError, Input, Operation, Output, RecordedOutcome, text_of

State = TypeVar("State", bound=Hashable)


class Sign(Enum):
    """Special values that no history contains."""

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

Heard = Output | Sign


class Model(ABC, Generic[State]):
    """A deterministic object for one key. States are hashable and never None."""

    name = "model"

    # Promise: an unknown operation need never be placed right before a done operation that is possible without it.
    # Placing it later, or not at all, explains as much. This is true for objects whose operations overwrite or observe.
    unknown_only_enables = False

    @abstractmethod
    def initial(self) -> State:
        """Return the state before the first operation."""

    @abstractmethod
    def step(self, state: State, input: Input, output: Heard) -> State | None:
        """Return the state after an operation with this output, or None if that is impossible.

        The output UNKNOWN means that the operation took effect, with any answer.
        """

    def validate(self, input: Input, output: Heard) -> None:
        """Raise HistoryError if this model does not have the operation."""

    def for_history(self, operations: Sequence[Operation]) -> Self:
        """Return this model, extended by what it can learn from the whole history of its key."""
        return self

    def midway(self) -> Self | None:
        """Return a variant of this model that starts in an unknown state, or None if there is no such variant.

        With it, a search can begin in the middle of a long history. It then checks only the operations around a
        suspect one, and not all that came before (look_nearby() in shrinking.py).

        Promise: what is possible from any state is possible from the initial state of the returned model.
        """
        return None

    def canonical(self, input: Input) -> tuple[object, ...]:
        """Return the input without irrelevant details.

        Promise: unknown operations with the same canonical input are equivalent.
        """
        return input

    def observes(self, input: Input, output: Heard) -> bool:
        """Return whether the operation only reads.

        Promise: with this output it never changes the object, whatever its state.
        """
        return False

    def needs(self, input: Input, output: Heard) -> Hashable:
        """Return what the object must show for this operation.

        Promise: if the operation is impossible, only an operation that `shows` this can make it possible.
        """
        return ANYTHING

    def shows(self, input: Input) -> Hashable:
        """Return what the object shows right after this operation took effect."""
        return ANYTHING

    def shown(self, state: State) -> Hashable:
        """Return what a state shows.

        Promise: if the object shows something else, operations that need this are impossible.
        """
        return ANYTHING

    def number(self, input: Input, output: Heard) -> int | None:
        """Return the number in the output, or None. Promise: operations with a number take effect in rising order."""
        return None

    def removable(self, operations: Sequence[Operation]) -> list[frozenset[int]]:
        """Return sets of operations, by index.

        Promise: a linearizable history stays linearizable if whole sets are removed.
        """
        return [
            frozenset((index,))
            for index, operation in enumerate(operations)
            if self.observes(operation.input, heard(operation))
        ]

    def describe(self, state: State) -> str:
        """Return the state in a few words, for people."""
        return text_of(state)


def heard(operation: Operation) -> Heard:
    """Return the output that the client got, or UNKNOWN."""
    return operation.output if operation.outcome is RecordedOutcome.DONE else UNKNOWN


def refuse(model: Model[State], input: Input, output: Heard, usage: str) -> HistoryError:
    """Return the error for an operation that the model does not have."""
    told = "" if output is UNKNOWN else f" → {text_of(output)}"
    return HistoryError(f"the {model.name} model has no operation {text_of(input)}{told}; it has {usage}")


def is_number(value: object) -> bool:
    """Return whether the value is an integer, and not true or false."""
    return isinstance(value, int) and not isinstance(value, bool)


def is_value(value: object) -> bool:
    """Return whether the value is text, a number or null.

    Python treats true as 1, so true and false are not allowed.
    """
    return value is None or isinstance(value, str) or is_number(value)
