"""A decree: the first decided value wins, and every later response has this value.

decide(value) → winner        query() → winner, or null while undecided

The methods are explained in `Model`. The output UNKNOWN stands for an operation that got no response.
"""

from collections.abc import Hashable

from redpaxos.simulation.linearizability.history import Input, text_of
from redpaxos.simulation.linearizability.models.base import NOTHING, UNKNOWN, Model, ObservedOutput, is_value, refuse

_USAGE = "decide(value) and query(); no value is null"

# A tuple with the decided value, or an empty one.
Winner = tuple[object, ...]


def _can_be_decided(value: object) -> bool:
    return is_value(value) and value is not None


class Decree(Model[Winner]):
    """A decree that is undecided at first."""

    name = "decree"
    unknown_only_enables = True

    def initial(self) -> Winner:
        return ()

    def step(self, state: Winner, input: Input, output: ObservedOutput) -> Winner | None:
        match input:
            case ("query",):
                decided = state[0] if state else None
                return state if output is UNKNOWN or output == decided else None
            case ("decide", value):
                winner = state or (value,)
                return winner if output is UNKNOWN or output == winner[0] else None
        raise refuse(self, input, output, _USAGE)

    def validate(self, input: Input, output: ObservedOutput) -> None:
        match input:
            case ("query",):
                good = output is UNKNOWN or is_value(output)
            case ("decide", value):
                good = _can_be_decided(value) and (output is UNKNOWN or _can_be_decided(output))
            case _:
                good = False
        if not good:
            raise refuse(self, input, output, _USAGE)

    def observes(self, input: Input, output: ObservedOutput) -> bool:
        # A decide that returned another value has lost, and therefore changed nothing.
        return input[0] == "query" or (output is not UNKNOWN and output != input[1])

    def needs(self, input: Input, output: ObservedOutput) -> Hashable:
        # No operation can enable a query that found the decree undecided, and one without a response is always
        # possible.
        return NOTHING if output is None or output is UNKNOWN else output

    def shows(self, input: Input) -> Hashable:
        # Only a decide has an argument.
        return input[1] if len(input) == 2 else NOTHING

    def shown(self, state: Winner) -> Hashable:
        return state[0] if state else NOTHING

    def describe(self, state: Winner) -> str:
        return text_of(state[0]) if state else "undecided"
