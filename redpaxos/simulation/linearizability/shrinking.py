"""Reduce a non-linearizable history to the few operations that contradict each other.

Removing an operation can create a new contradiction, such as a read without its write. So only these are removed:
- Operations after some point in time. The outcome of an operation in flight at that point becomes unknown.
- Operations before some point in time, if the model can start in an unknown state. Again, the outcome of an operation
  in flight becomes unknown.
- Sets of operations that the model declares removable.

Therefore, if the remainder is not linearizable, neither is the whole history. The method is delta debugging, with ever
smaller pieces: Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input" (2002).

A *region* is a part of a history.
"""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome
from redpaxos.simulation.linearizability.models.base import Model
from redpaxos.simulation.linearizability.search import Budget, Ordered, Stuck, search

# The model steps for one search around a culprit.
_LOCAL_STEPS = 100_000
# The number of responses on each side of the culprit that successive searches include.
_LOCAL_WIDTHS = (4, 8, 16, 32, 64, 128, 256, 512)


@dataclass(frozen=True)
class Contradiction:
    """A non-linearizable part of a history, its longest valid order, and the operation that does not fit."""

    # The model of the history, or its variant that starts in an unknown state.
    model: Model[Any]
    region: list[Operation]
    order: list[Operation]
    culprit: Operation


@dataclass(frozen=True)
class Broken:
    """A non-linearizable part of a history, and the operation at which the search got stuck."""

    model: Model[Any]
    operations: Sequence[Operation]
    culprit: Operation


def look_nearby(model: Model[Any], operations: Sequence[Operation], culprit: Operation) -> Broken | None:
    """Search for a contradiction among the operations that ended shortly before or after the culprit.

    Return None if none is found, which does not prove that none exists.
    """
    midway = model.midway()
    ends = _ends(operations)
    at = bisect_left(ends, _end(culprit))
    for width in _LOCAL_WIDTHS:
        # The search needs a model that can start in the middle of a history, and enough responses before the culprit.
        if midway is None or width > at:
            return None
        nearby = _since(ends[at - width], _until(ends[min(at + width, len(ends) - 1)], operations))
        verdict = search(midway, nearby, Budget(_LOCAL_STEPS))
        if isinstance(verdict, Stuck):
            return Broken(midway, nearby, verdict.culprit)
    return None


def shrink(broken: Broken, step_budget: int) -> Contradiction:
    """Return the smallest contradiction found within the budget."""
    budget = Budget(step_budget)
    region = _cut_end(broken, budget)
    while (smaller := _leave_out(broken.model, region, budget)) is not None:
        region = _cut_end(smaller, budget)
    return _name_culprit(broken.model, region, step_budget)


def _cut_end(broken: Broken, budget: Budget) -> list[Operation]:
    """Return the operations up to the first response that makes an order impossible.

    The culprit's response is the most likely cut-off point, so it is tried first.
    """
    ends = _ends(broken.operations)
    # A bisection: the history has an order up to `ends[fine]`, and none up to `ends[bad]`.
    fine = -1
    bad = len(ends) - 1
    guess = ends.index(_end(broken.culprit))
    probe = guess
    while fine + 1 < bad and budget.left >= 0:
        if isinstance(search(broken.model, _until(ends[probe], broken.operations), budget), Stuck):
            bad = probe
        else:
            fine = probe
        # The response before the guess is tried next, since that ends the bisection if the guess was right.
        probe = guess - 1 if fine < guess - 1 < bad else (fine + bad) // 2
    return _until(ends[bad], broken.operations)


def _ends(operations: Sequence[Operation]) -> list[int]:
    return sorted({operation.responded for operation in operations if operation.responded is not None})


def _until(time: int, operations: Sequence[Operation]) -> list[Operation]:
    """Return the history as it was known at this time, sorted by invocation time."""
    begun = sorted(
        (operation for operation in operations if operation.invoked <= time), key=lambda operation: operation.invoked
    )
    return [
        operation if operation.responded is None or operation.responded <= time else _unended(operation)
        for operation in begun
    ]


def _since(time: int, operations: Sequence[Operation]) -> list[Operation]:
    """Return the operations that ended at or after this time. Those that began before it get an unknown outcome."""
    ongoing = [operation for operation in operations if operation.responded is None or operation.responded >= time]
    return [operation if operation.invoked >= time else _unended(operation) for operation in ongoing]


def _unended(operation: Operation) -> Operation:
    """Return the operation as it was while in flight: without a response, and of unknown outcome."""
    return replace(operation, output=None, responded=None, outcome=RecordedOutcome.UNKNOWN)


def _leave_out(model: Model[Any], region: list[Operation], budget: Budget) -> Broken | None:
    """Remove as many removable sets as possible, in chunks of decreasing size.

    Return None if none can be removed.
    """
    smaller: Broken | None = None
    left_out: frozenset[int] = frozenset()
    sets = model.removable(region)
    size = len(sets)
    while size > 0 and budget.left >= 0:
        for start in range(0, len(sets), size):
            without = left_out.union(*sets[start : start + size])
            rest = [operation for index, operation in enumerate(region) if index not in without]
            # No search is needed if these sets are left out already.
            verdict = search(model, rest, budget) if without > left_out else None
            if isinstance(verdict, Stuck):
                left_out = without
                smaller = Broken(model, rest, verdict.culprit)
        size //= 2
    return smaller


def _name_culprit(model: Model[Any], region: list[Operation], step_budget: int) -> Contradiction:
    """Identify the culprit, and return the contradiction.

    The culprit is one of the last operations to respond. Removing the culprit, or only its result, makes the region
    linearizable.
    """
    last = max(region, key=lambda operation: -1 if operation.responded is None else operation.responded)
    for culprit in [operation for operation in region if operation.responded == last.responded]:
        others = [operation for operation in region if operation is not culprit]
        # Other clients may have seen the culprit's effect. Then the region needs the operation, without its response.
        for rest in (others, [*others, _unended(culprit)]):
            verdict = search(model, rest, Budget(step_budget))
            if isinstance(verdict, Ordered):
                return Contradiction(model, region, verdict.order, culprit)
    # No single operation explains it: several responses at the same time are wrong, or the budget ran out. So name the
    # operation at which a search of the whole region stops.
    verdict = search(model, region, Budget(step_budget))
    order = verdict.order if isinstance(verdict, Stuck) else []
    return Contradiction(model, region, order, last if isinstance(verdict, Ordered) else verdict.culprit)


def _end(culprit: Operation) -> int:
    assert culprit.responded is not None, "only a response can be stuck"
    return culprit.responded
