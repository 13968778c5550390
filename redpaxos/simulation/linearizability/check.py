"""Check whether a history is linearizable. Simulated runs and runs against real servers both use this.

A history is linearizable if its operations have an order that the model allows and that respects real time: if one
operation ended before another began, it comes first. So each operation seems to take effect at one instant between its
invocation and its response. Keys are independent, so each is checked separately (Herlihy and Wing, "Linearizability: a
correctness condition for concurrent objects", 1990, section 3.1: locality).

    verdict = check(read_history(open("history.jsonl")), KeyValueModel())

There are three verdicts. If a search takes too many steps, the verdict is Inconclusive.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome
from redpaxos.simulation.linearizability.models.base import Model, observed_output
from redpaxos.simulation.linearizability.search import Budget, Ordered, OutOfSteps, Search, Stuck
from redpaxos.simulation.linearizability.shrinking import Broken, look_nearby, shrink

# The maximum number of model steps for one key. They take about 10 s on one core.
STEP_BUDGET = 5_000_000
# After this many steps without progress, the search looks for a contradiction around the culprit.
_STALL_STEPS = 50_000


@dataclass(frozen=True)
class Step:
    """One operation of an order, and the state of the object after it."""

    operation: Operation
    state: str


@dataclass(frozen=True)
class Linearizable:
    """A positive verdict, with an order for each key. Unanswered operations that are left out had no effect."""

    orders: Mapping[str, tuple[Operation, ...]]

    def text(self) -> str:
        """Return the verdict as one line."""
        return f"linearizable: {sum(map(len, self.orders.values()))} operations on {len(self.orders)} keys"


@dataclass(frozen=True)
class NotLinearizable:
    """A negative verdict, with a small set of operations on one key that have no valid order."""

    model: str
    key: str
    # The operations involved in the contradiction, sorted by invocation. An operation that completed after the culprit
    # appears as unknown.
    region: tuple[Operation, ...]
    # The first state of the object, or "anything" if the earlier operations do not matter.
    initial: str
    # The longest order of these operations that the model allows.
    longest_order: tuple[Step, ...]
    # The first operation whose answer fits no order. It is in `longest_order` only if other clients saw its effect.
    culprit: Operation
    # How many operations of the key were checked.
    operation_count: int

    @property
    def final_state(self) -> str:
        """Return the state of the object after the longest order."""
        return self.longest_order[-1].state if self.longest_order else self.initial

    def text(self) -> str:
        """Return the verdict as one line."""
        return (
            f"not linearizable: {self.model}, key {self.key!r}: "
            f"{self.culprit.text()} of client {self.culprit.client} fits nowhere;"
            f" the longest order ends with: {self.final_state}"
        )


@dataclass(frozen=True)
class Inconclusive:
    """The verdict when no contradiction was found, but the search ran out of steps for these keys."""

    keys: tuple[str, ...]
    step_budget: int

    def text(self) -> str:
        """Return the verdict as one line."""
        return (
            f"undecided: budget exceeded, {self.step_budget} steps were not enough for {len(self.keys)} keys, "
            f"such as {self.keys[0]!r}"
        )


Verdict = Linearizable | NotLinearizable | Inconclusive


def check(operations: Iterable[Operation], model: Model[Any], step_budget: int = STEP_BUDGET) -> Verdict:
    """Check a history against a single-key model. One contradiction makes the whole history non-linearizable."""
    orders: dict[str, tuple[Operation, ...]] = {}
    undecided: list[str] = []
    for key, part in _by_key(operations).items():
        match _judge(model, part, step_budget):
            case Ordered(order):
                orders[key] = tuple(order)
            case Broken() as broken:
                return _explain(broken, key, len(part), step_budget)
            case OutOfSteps():
                undecided.append(key)
    return Inconclusive(tuple(undecided), step_budget) if undecided else Linearizable(orders)


def _judge(model: Model[Any], part: list[Operation], step_budget: int) -> Ordered | Broken | OutOfSteps:
    """Search for an order of one key's operations.

    Whenever the search makes no progress, check only the operations around the culprit. The culprit is the operation
    whose result fits no order so far. This local check finds a contradiction much sooner than trying all orders of the
    earlier operations.
    """
    budget = Budget(step_budget)
    stall_steps = _STALL_STEPS
    search = Search(model, part, budget)
    while True:
        result = search.run(stall_steps)
        if isinstance(result, Ordered):
            return result
        nearby = look_nearby(model, part, result.culprit)
        if nearby is not None:
            return nearby
        # Stuck means that every order was tried. Otherwise the search has only paused, and continues while steps
        # remain.
        if isinstance(result, Stuck):
            return Broken(model, part, result.culprit)
        if budget.left < 0:
            return result
        stall_steps *= 2


def _by_key(operations: Iterable[Operation]) -> dict[str, list[Operation]]:
    """Group the operations by key, without those that had no effect."""
    parts: dict[str, list[Operation]] = {}
    for operation in operations:
        if operation.outcome is not RecordedOutcome.NOT_DONE:
            parts.setdefault(operation.key, []).append(operation)
    return parts


def _explain(broken: Broken, key: str, operation_count: int, step_budget: int) -> NotLinearizable:
    """Shrink a non-linearizable history to its contradiction, and return the verdict."""
    contradiction = shrink(broken, step_budget)
    model = contradiction.model
    return NotLinearizable(
        model=model.name,
        key=key,
        region=tuple(contradiction.region),
        initial=model.describe(model.initial()),
        longest_order=_with_states(model, contradiction.order),
        culprit=contradiction.culprit,
        operation_count=operation_count,
    )


def _with_states(model: Model[Any], order: list[Operation]) -> tuple[Step, ...]:
    """Run the operations through the model, and return each with the state after it."""
    steps = []
    state = model.initial()
    for operation in order:
        state = model.step(state, operation.input, observed_output(operation))
        steps.append(Step(operation, model.describe(state)))
    return tuple(steps)
