"""A whole number that starts at 0.

add(amount) → the new sum
"""

from redpaxos.simulation.linearizability.history import Input
from redpaxos.simulation.linearizability.models.base import UNKNOWN, Model, ObservedOutput, refuse


class Sum(Model[int]):
    """A counter that supports only additions."""

    name = "sum"

    def initial(self) -> int:
        return 0

    def step(self, state: int, input: Input, output: ObservedOutput) -> int | None:
        match input:
            case ("add", int(amount)):
                return state + amount if output in (UNKNOWN, state + amount) else None
        raise refuse(self, input, output, "add(amount)")
