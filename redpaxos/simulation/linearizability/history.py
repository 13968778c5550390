"""Histories: the operations of clients, with their responses and times.

A history is a list of operations, from a simulated run or from clients of real servers. A file has one operation on
each line, as JSON. linearizability/check.py checks histories.

Times are integers of any unit, from one monotonic clock. Only their order counts. An operation comes before another one
if its response is earlier than the other's invocation. If these times are equal, the two overlap.
"""

from collections.abc import Iterable
from enum import StrEnum

import msgspec

from redpaxos.rpc.invalid import struct_from_json

Scalar = None | bool | int | str
Input = tuple[Scalar, ...]
Output = Scalar | tuple[Scalar, ...]


class HistoryError(ValueError):
    """A history is invalid: an operation is self-contradictory, or the model does not support it."""


class RecordedOutcome(StrEnum):
    """What the client knows about the effect of its operation."""

    DONE = "done"
    # The operation had no effect, and never will.
    NOT_DONE = "not done"
    # The operation may take effect at any time after its invocation, or never.
    UNKNOWN = "unknown"


class Operation(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One client operation on one key. `input` is the verb with its arguments, and `output` is the result."""

    client: str
    key: str
    input: Input
    output: Output = None
    invoked: int = 0
    # The time of the response. None without a response, as for every operation of unknown outcome.
    responded: int | None = None
    outcome: RecordedOutcome = RecordedOutcome.DONE

    def __post_init__(self) -> None:
        if not self.input or not isinstance(self.input[0], str):
            raise HistoryError(f"the input {self.input!r} does not start with a verb, as in ('put', 'red')")
        if self.outcome is RecordedOutcome.DONE and self.responded is None:
            raise HistoryError(f"{self.text()} is done but has no response time; give one, or call it unknown")
        if self.outcome is not RecordedOutcome.DONE and self.output is not None:
            raise HistoryError(
                f"{self.text()} is {self.outcome} but has the output {text_of(self.output)}; "
                "only a done operation has one"
            )
        if self.outcome is RecordedOutcome.UNKNOWN and self.responded is not None:
            raise HistoryError(
                f"{self.text()} is unknown but has a response time; give none, or call it done or not done"
            )
        if self.responded is not None and self.responded < self.invoked:
            raise HistoryError(
                f"{self.text()} has its response at {self.responded}, before its invocation at {self.invoked}"
            )

    def text(self) -> str:
        """Format the operation for display, as in put("red") → 7."""
        verb, *arguments = self.input
        call = f"{verb}({', '.join(text_of(argument) for argument in arguments)})"
        if self.outcome is not RecordedOutcome.DONE:
            return f"{call} → {'?' if self.outcome is RecordedOutcome.UNKNOWN else 'not done'}"
        return f"{call} → {text_of(self.output)}"


def text_of(value: object) -> str:
    """Return a value as JSON, or its repr if it cannot be encoded."""
    try:
        return msgspec.json.encode(value).decode()
    except TypeError:
        return repr(value)


def write_history(operations: Iterable[Operation]) -> bytes:
    """Return the operations as JSON lines."""
    return msgspec.json.Encoder().encode_lines(list(operations))


def read_history(lines: Iterable[bytes | str]) -> list[Operation]:
    """Parse operations from JSON lines or an open file.

    Skip empty lines. Raise HistoryError with the number of a bad line.
    """
    operations = []
    for number, line in enumerate(lines, start=1):
        if not line.strip():
            continue
        try:
            operations.append(struct_from_json(line.encode() if isinstance(line, str) else line, Operation))
        except ValueError as error:
            raise HistoryError(f"line {number} of the history: {error}") from error
    return operations
