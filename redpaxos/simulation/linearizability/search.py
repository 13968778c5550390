"""Search for an order of the operations on one key that the model allows.

The method is from Wing and Gong, "Testing and verifying concurrent objects" (1993), and Lowe, "Testing for
linearizability" (2017). The search walks through the responses in time order, and places an operation in the order only
when a response requires it. A search node is a WalkPosition. Two paths that reach the same node have the same
continuations, so only one is explored.

An *unknown* operation got no response, so its outcome is unknown. These rules limit how often such operations are
tried:
- Equivalent operations, which the model cannot distinguish, are used in the order of their invocation.
- Node A subsumes an otherwise equal node B if A has used a subset of the unknown operations that B has used.
- If the model allows it, an unknown operation is placed only directly before a call that is otherwise impossible. The
  search then tries only the unknown operations that produce the value that this call needs.

An operation that only observes is placed as soon as its response fits, because that never prevents a later operation.

A *call* is an operation as a `Placeable`, and a *moment* is the index of a response. The model defines two values for
each call. The call *needs* the object to have one value beforehand, such as the value that a read returned. The object
*shows* the other value afterwards, such as the value that the call wrote.
"""

import sys
from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, NamedTuple

from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome
from redpaxos.simulation.linearizability.models.base import ANYTHING, UNKNOWN, Model

# How many responses to look ahead for needed values. This prunes dead ends early, but a larger number would stop the
# search too far from the contradiction.
_LOOKAHEAD_COUNT = 100

# The calls placed so far as nested pairs, the latest first, so that nodes share their prefixes.
Trail = tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class Placeable:
    """An operation, prepared for the search."""

    operation: Operation
    # The canonical input of the model.
    input: Any
    # UNKNOWN if the outcome is unknown.
    output: Any
    # A bit in the masks of the search. It is unique among the calls running at the same time, or among the unknown
    # operations.
    bit: int
    # Equal for calls that differ only in their times.
    kind: int
    observes: bool
    needs: Hashable
    shows: Hashable
    # The number in the response, or None. Calls with a number take effect in increasing order.
    number: int | None
    # The index of the first response after the invocation.
    first_moment: int
    # The index of its response. For an unknown operation, the index after the last response.
    last_moment: int

    def is_unplaced(self, moment: int, placed: int) -> bool:
        """Return whether this call is still unplaced, given the current moment and the mask of placed calls."""
        return self.last_moment >= moment and (self.first_moment > moment or not placed & self.bit)


@dataclass(frozen=True, slots=True)
class Response:
    """The response of one call."""

    call: Placeable
    # The calls in flight, including this one, in the order of their responses.
    in_flight: tuple[Placeable, ...]
    # The running calls that only observe.
    observers: tuple[Placeable, ...]
    # The running calls with a number, in increasing order.
    numbered: tuple[Placeable, ...]
    # How many unknown operations have been invoked.
    unknown_count: int


class EquivalentCalls:
    """Operations of unknown outcome that differ only in when they were invoked. They are used in that order."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.calls: list[Placeable] = []
        # The bits of all calls.
        self._mask = 0

    def add(self, call: Placeable) -> None:
        """Add the call that was invoked next."""
        self.calls.append(call)
        self._mask |= call.bit

    def next_unused(self, used: int, unknown_count: int) -> Placeable | None:
        """Return the first unused call, if it is among the `unknown_count` operations invoked so far."""
        # The calls are used in order, so the number of used ones is the index of the next.
        count = (used & self._mask).bit_count()
        # The nth unknown operation has the nth bit, so the shift leaves 0 if the call has begun.
        if count < len(self.calls) and self.calls[count].bit >> unknown_count == 0:
            return self.calls[count]
        return None


def _last_moment(call: Placeable) -> int:
    return call.last_moment


class Timeline:
    """The responses and the unknown operations of one key."""

    def __init__(self, model: Model[Any], operations: Sequence[Operation]) -> None:
        self.model = model
        # The responses in order of time. A moment is an index into this list.
        self.moments: list[Response] = []
        self.unknown_groups: list[EquivalentCalls] = []
        # Groups of equivalent unknown operations, by what they show.
        self._showing: dict[Hashable, list[EquivalentCalls]] = {}
        # The same groups by the text of their canonical input.
        self._groups_by_input: dict[str, EquivalentCalls] = {}
        # Calls by what they need, in the order of their responses.
        self._calls_by_need: dict[Hashable, list[Placeable]] = {}
        # For each value that calls show, the first moments of those calls.
        self._supplied_at: dict[Hashable, list[int]] = {}
        # A number for each canonical input and output. The key is text, because Python treats true as 1.
        self._kinds: dict[str, int] = {}
        self._unknown_count = 0
        self._lay_out(operations)

    def groups_that_show(self, need: Hashable) -> Iterable[EquivalentCalls]:
        """Return the groups of unknown operations that may produce the needed value."""
        return self._showing.get(need, []) + self._showing.get(ANYTHING, [])

    def needed_by(self, shown: Hashable, moment: int, placed: int) -> int | None:
        """Return the first moment at which an unplaced call needs this value, or None."""
        calls = self._calls_by_need.get(shown, [])
        start = bisect_left(calls, moment, key=_last_moment)
        return next((call.last_moment for call in islice(calls, start, None) if call.is_unplaced(moment, placed)), None)

    def is_supplied(self, need: Hashable, moment: int, placed: int, used: int, deadline: int) -> bool:
        """Return whether an unplaced operation may produce `need` by the moment `deadline`.

        Candidates are calls in flight, calls invoked before the deadline, and unused unknown operations.
        """
        if any(call.shows in (need, ANYTHING) and not placed & call.bit for call in self.moments[moment].in_flight):
            return True
        for invocations in (self._supplied_at.get(need, ()), self._supplied_at.get(ANYTHING, ())):
            following = bisect_right(invocations, moment)
            if following < len(invocations) and invocations[following] <= deadline:
                return True
        unknown_count = self.moments[deadline].unknown_count
        return any(group.next_unused(used, unknown_count) for group in self.groups_that_show(need))

    def _lay_out(self, operations: Sequence[Operation]) -> None:
        """Process all invocations and responses in time order, and build the moments and the lookup tables."""
        events = _events(operations)
        responses = [index for _, is_response, index in events if is_response]
        last_moments = {index: moment for moment, index in enumerate(responses)}
        in_flight: dict[int, Placeable] = {}
        free_bits: list[int] = []
        for _, is_response, index in events:
            operation = operations[index]
            if is_response:
                self._add_moment(in_flight[index], in_flight.values())
                call = in_flight.pop(index)
                free_bits.append(call.bit)
                self._calls_by_need.setdefault(call.needs, []).append(call)
            elif operation.outcome is RecordedOutcome.DONE:
                # The bits of calls that have responded are used again, which keeps the masks small.
                bit = free_bits.pop() if free_bits else 1 << len(in_flight)
                call = self._call(operation, operation.output, bit, last_moments[index])
                in_flight[index] = call
                self._supplied_at.setdefault(call.shows, []).append(call.first_moment)
            elif not self.model.observes(operation.input, UNKNOWN):
                # An unknown operation that only observes has neither a response nor an effect, and is left out.
                self._add_unknown(self._call(operation, UNKNOWN, 1 << self._unknown_count, len(responses)))

    def _call(self, operation: Operation, output: Any, bit: int, last_moment: int) -> Placeable:
        """Build the Placeable for an operation that is invoked at the current moment."""
        model = self.model
        model.validate(operation.input, output)
        canonical: Any = model.canonical(operation.input)
        return Placeable(
            operation=operation,
            input=canonical,
            output=output,
            bit=bit,
            kind=self._kinds.setdefault(repr((canonical, output)), len(self._kinds)),
            observes=model.observes(operation.input, output),
            needs=model.needs(operation.input, output),
            shows=model.shows(canonical),
            number=model.number(operation.input, output),
            first_moment=len(self.moments),
            last_moment=last_moment,
        )

    def _add_moment(self, call: Placeable, in_flight: Iterable[Placeable]) -> None:
        """Append the response of a call, with the calls that are running at that moment."""
        calls = sorted(in_flight, key=_last_moment)
        numbered = sorted((number, call.bit, call) for call in calls if (number := call.number) is not None)
        self.moments.append(
            Response(
                call=call,
                in_flight=tuple(calls),
                observers=tuple(call for call in calls if call.observes),
                numbered=tuple(call for _, _, call in numbered),
                unknown_count=self._unknown_count,
            )
        )

    def _add_unknown(self, call: Placeable) -> None:
        """Add an unknown operation to the group of those with the same canonical input."""
        self._unknown_count += 1
        group = self._groups_by_input.get(repr(call.input))
        if group is None:
            group = EquivalentCalls(len(self.unknown_groups))
            self._groups_by_input[repr(call.input)] = group
            self.unknown_groups.append(group)
            self._showing.setdefault(call.shows, []).append(group)
        group.add(call)


def _events(operations: Sequence[Operation]) -> list[tuple[int, bool, int]]:
    """Return the time of each event, whether it is a response, and the index of its operation.

    At equal times invocations come first, so that the operations overlap.
    """
    events = []
    for index, operation in enumerate(operations):
        if operation.outcome is not RecordedOutcome.NOT_DONE:
            events.append((operation.invoked, False, index))
        if operation.outcome is RecordedOutcome.DONE and operation.responded is not None:
            events.append((operation.responded, True, index))
    events.sort()
    return events


class WalkPosition(NamedTuple):
    """A search node: the next response, the placed operations, and the state of the object."""

    # The index of the next response. All operations with earlier responses are placed.
    moment: int
    # The bits of the placed calls that have not responded yet.
    placed: int
    # The bits of the unknown operations that took effect.
    used: int
    state: Any
    # The state before the latest unknown operation, as long as no placed call has needed that operation; else None.
    before: Any
    trail: Trail


class Ordered(NamedTuple):
    """The history is linearizable, in this order."""

    order: list[Operation]


class Stuck(NamedTuple):
    """The history is not linearizable.

    `order` is the longest valid order, and `culprit` is the next operation to respond, which cannot be placed.
    """

    order: list[Operation]
    culprit: Operation


class OutOfSteps(NamedTuple):
    """The search stopped early, because it used up its budget or stopped making progress."""

    # The next operation to respond at the furthest node reached.
    culprit: Operation


class Budget:
    """The number of model steps that are left."""

    def __init__(self, steps: int) -> None:
        self.left = steps


def search(model: Model[Any], operations: Sequence[Operation], budget: Budget) -> Ordered | Stuck | OutOfSteps:
    """Search for an order of one key's operations that the model allows and that agrees with their times."""
    return Search(model, operations, budget).run()


class Search:
    """A depth-first search with an explicit stack. `run` can resume a search that stopped for lack of progress."""

    def __init__(self, model: Model[Any], operations: Sequence[Operation], budget: Budget) -> None:
        self._model = model.for_history(operations)
        self._timeline = Timeline(self._model, operations)
        self._budget = budget
        # For each response, placed calls and state: the sets of unknown operations that walks had used there.
        self._seen: dict[tuple[int, int, Any], list[int]] = {}
        start = WalkPosition(moment=0, placed=0, used=0, state=self._model.initial(), before=None, trail=())
        # The node with the latest response and, among these, with the most placed calls.
        self._furthest = start
        # The stack: for each node of the current walk, its successors that are not tried yet.
        self._untried: list[Iterator[WalkPosition]] = [iter((start,))]

    def run(self, stall_steps: int = sys.maxsize) -> Ordered | Stuck | OutOfSteps:
        """Search until there is a result, the budget is used up, or the given number of steps has made no progress."""
        moments = self._timeline.moments
        give_up_at = self._budget.left - stall_steps
        while self._untried:
            if self._budget.left < max(0, give_up_at):
                return OutOfSteps(moments[self._furthest.moment].call.operation)
            node = next(self._untried[-1], None)
            if node is None:
                self._untried.pop()
                continue
            node = self._advance(node)
            if node.moment == len(moments):
                return Ordered(_order(node.trail))
            if self._is_known(node):
                continue
            if node.moment > self._furthest.moment:
                give_up_at = self._budget.left - stall_steps
            self._furthest = max(self._furthest, node, key=_progress)
            self._untried.append(self._successors(node))
        return Stuck(_order(self._furthest.trail), moments[self._furthest.moment].call.operation)

    def _advance(self, node: WalkPosition) -> WalkPosition:
        """Place the reads that match the state, and advance past the responses of placed calls."""
        index, placed, used, state, before, trail = node
        moments = self._timeline.moments
        step = self._model.step
        while index < len(moments):
            moment = moments[index]
            for call in moment.observers:
                if not placed & call.bit and step(state, call.input, call.output) == state:
                    placed |= call.bit
                    trail = (trail, call)
                    # The observer may have needed the latest unknown operation, so no later call has to justify that
                    # one.
                    before = None
            self._budget.left -= 1 + len(moment.observers)
            bit = moment.call.bit
            if not placed & bit:
                break
            # The response is passed, so a later call may use its bit.
            placed &= ~bit
            index += 1
        return WalkPosition(index, placed, used, state, before, trail)

    def _is_known(self, node: WalkPosition) -> bool:
        """Return whether an earlier visit to this node subsumes this one. If not, record this visit."""
        passed = self._seen.setdefault((node.moment, node.placed, node.state), [])
        used = node.used
        # An earlier visit subsumes this one if it used a subset of the unknown operations used here.
        if any(fewer & ~used == 0 for fewer in passed):
            return True
        passed.append(used)
        return False

    def _successors(self, node: WalkPosition) -> Iterator[WalkPosition]:
        """Yield all ways to place one more operation, the most likely first.

        The *due* call is the one whose response is next. A call is *stuck* if the model forbids it in this state.
        """
        moment = self._timeline.moments[node.moment]
        due = moment.call
        lowest = _lowest_number(node, moment)
        after = self._model.step(node.state, due.input, due.output)
        # Calls with a number take effect in increasing order, so of those only the lowest may be placed now.
        is_next = due.number is None or due.number == lowest
        if after is not None and is_next:
            yield from self._place(node, due, after)
        self._budget.left -= 1 + len(moment.in_flight)
        stuck = [] if after is not None else [due]
        possible: list[tuple[Placeable, Any]] = []
        # Of calls that differ only in their times, it is enough to try the one that responds first.
        kinds = {due.kind}
        for call in moment.in_flight:
            if node.placed & call.bit or call.kind in kinds:
                continue
            kinds.add(call.kind)
            other = self._model.step(node.state, call.input, call.output)
            if other is None:
                stuck.append(call)
            elif call.number is None or call.number == lowest:
                possible.append((call, other))
        if after is None:
            # The due call does not fit, so first try the calls that show what it needs.
            possible.sort(key=lambda pair: pair[0].shows != due.needs)
            while possible and possible[0][0].shows == due.needs:
                yield from self._place(node, *possible.pop(0))
            yield from self._place_unknown(node, moment, stuck)
        for call, other in possible:
            yield from self._place(node, call, other)
        # The due call fits as it is, so unknown operations are tried last.
        if after is not None:
            yield from self._place_unknown(node, moment, stuck)

    def _place(self, node: WalkPosition, call: Placeable, after: Any) -> Iterator[WalkPosition]:
        """Yield the node in which this call takes effect next, unless it can be pruned."""
        if self._is_justified(node, call, after):
            placed = WalkPosition(
                node.moment, node.placed | call.bit, node.used, after, before=None, trail=(node.trail, call)
            )
            if not self._is_dead_end(node, placed):
                yield placed

    def _is_dead_end(self, node: WalkPosition, after: WalkPosition) -> bool:
        """Return whether this node cannot lead to a valid order.

        That is the case if an upcoming operation needs the overwritten value, and no other operation can restore it.
        """
        shown = self._model.shown(node.state)
        if shown is ANYTHING or shown == self._model.shown(after.state):
            return False
        deadline = self._timeline.needed_by(shown, after.moment, after.placed)
        if deadline is None or deadline > node.moment + _LOOKAHEAD_COUNT:
            return False
        return not self._timeline.is_supplied(shown, after.moment, after.placed, after.used, deadline)

    def _is_justified(self, node: WalkPosition, call: Placeable, after: Any) -> bool:
        """Return whether this call justifies placing the latest unknown operation before it.

        That is the case if, without the unknown operation, the call would be impossible or lead to a different state.
        Otherwise the unknown operation can just as well be placed later.
        """
        if node.before is None:
            return True
        without = self._model.step(node.before, call.input, call.output)
        # In such a model, an unknown operation is needed only to enable a completed call, so a different resulting
        # state does not justify it.
        if self._model.unknown_only_enables and call.output is not UNKNOWN:
            return without is None
        return bool(without != after)

    def _place_unknown(self, node: WalkPosition, moment: Response, stuck: list[Placeable]) -> Iterator[WalkPosition]:
        """Yield the nodes in which an unknown operation takes effect now, if that may help."""
        for group in self._helpers(node, moment, stuck):
            call = group.next_unused(node.used, moment.unknown_count)
            if call is None:
                continue
            self._budget.left -= 1
            after = self._model.step(node.state, call.input, UNKNOWN)
            has_effect = after is not None and after != node.state
            if has_effect and self._is_justified(node, call, after):
                placed = WalkPosition(
                    node.moment, node.placed, node.used | call.bit, after, before=node.state, trail=(node.trail, call)
                )
                if not self._is_dead_end(node, placed):
                    yield placed

    def _helpers(self, node: WalkPosition, moment: Response, stuck: list[Placeable]) -> Sequence[EquivalentCalls]:
        """Return the unknown operations that may make a stuck call possible, alone or in a chain."""
        timeline = self._timeline
        # Without that guarantee, any unknown operation may matter.
        if not self._model.unknown_only_enables:
            return timeline.unknown_groups
        helpers: dict[int, EquivalentCalls] = {}
        wanted = [call.needs for call in stuck]
        # The list grows while the loop runs, and so follows chains of helpers.
        for need in wanted:
            if need is ANYTHING:
                return timeline.unknown_groups
            for group in timeline.groups_that_show(need):
                if group.number in helpers or group.next_unused(node.used, moment.unknown_count) is None:
                    continue
                helpers[group.number] = group
                first = group.calls[0]
                self._budget.left -= 1
                if self._model.step(node.state, first.input, UNKNOWN) in (None, node.state):
                    # This helper cannot change the state yet, so the loop continues with what the helper needs.
                    wanted.append(first.needs)
        return list(helpers.values())


def _lowest_number(node: WalkPosition, moment: Response) -> int | None:
    """Return the lowest sequence number among the unplaced calls, or None."""
    return next((call.number for call in moment.numbered if not node.placed & call.bit), None)


def _progress(node: WalkPosition) -> tuple[int, int]:
    return node.moment, node.placed.bit_count()


def _order(trail: Trail) -> list[Operation]:
    """Return the operations in a linked list of placed calls, the earliest first."""
    order: list[Operation] = []
    while trail:
        trail, call = trail
        order.append(call.operation)
    order.reverse()
    return order
