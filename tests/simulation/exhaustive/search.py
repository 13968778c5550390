"""Search every schedule of a small system with the real code of the roles.

The network is the set of all messages ever sent. Messages may be lost, repeated and delivered in any order. Timers may
expire whenever they run, and actors may crash and restart from their disks at any time, within the bounds of the case.
Every state is checked. The first violation gives a counterexample with the fewest events.

These reductions make the search fast without hiding a violation:
- Each state of an actor has a number, and each step from it is computed once (actors.py).
- An event is unobserved if the actor sends no new message, votes for nothing and learns nothing. It commutes with all
  events of other actors, because messages never leave the network. So it is delayed until just before the actor's next
  observed event, and both form one move.
- Acceptors differ only in their names, so only one of their permutations is kept. Proposers are not interchangeable,
  since their names order their ballots.
- Nacks and chosen values are generated instead of stored (network.py).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby, pairwise, permutations, product

from msgspec import Struct

from tests.simulation.exhaustive.actors import Actors, Crashed, Event, Received, State
from tests.simulation.exhaustive.case import DECREE, Case
from tests.simulation.exhaustive.counterexample import Happened, draw_counterexample
from tests.simulation.exhaustive.network import Network, System, Waiting
from tests.simulation.exhaustive.verdict import judge

_LONGEST_MOVE = 100
_PROGRESS_INTERVAL_COUNT = 10_000


class EndlessError(Exception):
    """An actor reaches new states forever without any effect, so the search would not end."""


class Move(Struct, frozen=True):
    """Some unobserved events of one actor, then an observed one."""

    state: State
    event_count: int
    crash_count: int


class Counterexample(Struct, frozen=True):
    """A violation, and the shortest list of events that leads to it."""

    violation: str
    event_count: int
    ladder: str


class Result(Struct, frozen=True):
    """The result of a search. All schedules of up to `depth` events were searched."""

    states: int
    depth: int
    # Whether all schedules within the bounds of the case were searched.
    exhausted: bool
    # The number of systems that differ in what other actors can observe, if all were searched.
    publicly_distinct: int
    counterexample: Counterexample | None

    def __str__(self) -> str:
        extent = "all that the bounds allow" if self.exhausted else f"every schedule of up to {self.depth} events"
        found = f"{self.states:,} distinct states, {extent}"
        if self.counterexample is None:
            return f"{found}: no violation"
        return f"{found}\n{self.counterexample.violation}\n\n{self.counterexample.ladder}"


def search(case: Case = DECREE, *, states: int = 100_000, saw: Callable[[int], None] = lambda count: None) -> Result:
    """Search breadth-first until all states are found, a rule is violated, or this many distinct states are checked.

    `saw` is called from time to time with the number of states so far.
    """
    return _Search(case).run(states, saw)


class _Search:
    """Searches a case in layers, by the number of events that lead to each system."""

    def __init__(self, case: Case) -> None:
        self._case = case
        self._actors = Actors(case)
        self._network = Network(self._actors)
        self._acceptor_count = len(case.acceptors)
        self._moves: dict[tuple[State, Waiting, int], list[Move]] = {}
        # The permutations that sort the states of the acceptors, each with the new names.
        self._orders: dict[tuple[State, ...], list[tuple[tuple[int, ...], tuple[str, ...]]]] = {}
        self._verdicts: dict[tuple[int, ...], str] = {}
        # The system from which each system was first reached.
        self._parents: dict[System, System | None] = {}
        self._depths: dict[System, int] = {}
        self._checked_count = 0

    def run(self, state_count: int, saw: Callable[[int], None]) -> Result:
        first = (*(self._actors.first(name) for name in self._case.names()), self._case.crashes)
        layers: dict[int, list[System]] = {0: [first]}
        self._parents[first], self._depths[first] = None, 0
        depth = 0
        while layers:
            for system in layers.pop(depth, ()):
                if self._depths[system] < depth:
                    continue
                if self._checked_count == state_count:
                    return self._result(depth - 1)
                self._checked_count += 1
                if self._checked_count % _PROGRESS_INTERVAL_COUNT == 0:
                    saw(self._checked_count)
                if violation := self._violation(system):
                    return self._result(depth, system, violation)
                for child, event_count in self._children(system):
                    self._reach(child, system, depth + event_count, layers)
            depth += 1
        return self._result(depth - 1, exhausted=True)

    def _reach(self, child: System, parent: System, depth: int, layers: dict[int, list[System]]) -> None:
        known = self._depths.get(child)
        if known is None or depth < known:
            self._depths[child] = depth
            self._parents[child] = parent
            layers.setdefault(depth, []).append(child)

    def _result(
        self, depth: int, broken: System | None = None, violation: str = "", *, exhausted: bool = False
    ) -> Result:
        story = None if broken is None else self._make_counterexample(broken, violation)
        return Result(self._checked_count, depth, exhausted, self._count_public() if exhausted else 0, story)

    def _count_public(self) -> int:
        actor_states = self._actors.actor_states
        count = self._acceptor_count
        publics = ([actor_states[state].public for state in system[:-1]] for system in self._parents)
        return len({(*sorted(public[:count]), *public[count:]) for public in publics})

    # ---- moves -------------------------------------------------------------------------------------------------------

    def _children(self, system: System) -> Iterator[tuple[System, int]]:
        """Yield every system after one move, and its number of events."""
        for position in range(len(system) - 1):
            for move in self._moves_of(system, position):
                yield self._canonical(_moved(system, position, move))[0], move.event_count

    def _moves_of(self, system: System, position: int) -> list[Move]:
        """Return the moves of the actor at this position, after everything that was sent to it."""
        _state, _crashes = system[position], system[-1]
        key = (system[position], self._network.waiting(system, position), system[-1])
        moves = self._moves.get(key)
        if moves is None:
            moves = self._moves[key] = list(
                self._explore(system[position], self._network.deliveries(key[1]), system[-1])
            )
        return moves

    def _explore(self, start: State, deliveries: Sequence[int], crashes: int) -> Iterator[Move]:
        """Walk through unobserved events breadth-first, and yield each observed event as the end of a move."""
        for found, path, left in self._walk(start, deliveries, crashes):
            if self._actors.actor_states[found].public != self._actors.actor_states[start].public:
                yield Move(found, len(path), crashes - left)

    def _walk(
        self, start: State, deliveries: Sequence[int], crashes: int
    ) -> Iterator[tuple[State, tuple[int, ...], int]]:
        """Yield the states that the actor can reach, each with its events and the crashes left."""
        actor_states = self._actors.actor_states
        seen = {(start, crashes)}
        reached: list[tuple[State, tuple[int, ...], int]] = [(start, (), crashes)]
        for state, path, left in reached:
            if len(path) == _LONGEST_MOVE:
                raise EndlessError(
                    f"{actor_states[start].kind}: {len(path)} events without any effect; does a counter never stop?"
                )
            for event, cost in self._events(state, deliveries, left):
                after = self._actors.step(state, event)
                if after is None or (after, left - cost) in seen:
                    continue
                seen.add((after, left - cost))
                step = (after, (*path, event), left - cost)
                if actor_states[after].public == actor_states[start].public:
                    reached.append(step)
                else:
                    yield step

    def _events(self, state: State, deliveries: Iterable[int], crashes: int) -> Iterator[tuple[int, int]]:
        actor_state = self._actors.actor_states[state]
        yield from ((event, 0) for event in deliveries)
        yield from ((self._actors.event(event), 0) for event in actor_state.own_events)
        if crashes:
            yield from ((self._actors.event(event), 1) for event in actor_state.crash_events)

    # ---- symmetry ----------------------------------------------------------------------------------------------------

    def _canonical(self, system: System) -> tuple[System, tuple[int, ...]]:
        """Return the canonical permutation of the acceptors: the system, and the old positions in their new order."""
        acceptors = system[: self._acceptor_count]
        orders = self._orders.get(acceptors)
        if orders is None:
            orders = self._orders[acceptors] = [(order, self._names_in(order)) for order in _sorting_orders(acceptors)]
        return min([(self._permuted(system, order, names), order) for order, names in orders])

    def _names_in(self, order: Sequence[int]) -> tuple[str, ...]:
        """Return the new name of each acceptor after this permutation."""
        return tuple(self._case.acceptors[order.index(old)] for old in range(len(order)))

    def _permuted(self, system: System, order: tuple[int, ...], names: tuple[str, ...]) -> System:
        if names == self._case.acceptors:
            return system
        others = [self._actors.renamed(state, names) for state in system[self._acceptor_count : -1]]
        return (*[system[old] for old in order], *others, system[-1])

    # ---- checks ------------------------------------------------------------------------------------------------------

    def _violation(self, system: System) -> str:
        """Return what is wrong in this system, or an empty string."""
        actor_states = [self._actors.actor_states[state] for state in system[:-1]]
        key = tuple([actor_state.verdict for actor_state in actor_states])
        if key not in self._verdicts:
            broken = next((actor_state.violation for actor_state in actor_states if actor_state.violation), "")
            self._verdicts[key] = broken or judge(
                self._network.facts(system[:-1]), self._case.majority_count, self._case.checks
            )
        return self._verdicts[key]

    # ---- counterexamples ---------------------------------------------------------------------------------------------

    def _make_counterexample(self, broken: System, violation: str) -> Counterexample:
        systems = [broken]
        while (parent := self._parents[systems[-1]]) is not None:
            systems.append(parent)
        systems.reverse()
        happened: list[Happened] = []
        # The first name of each acceptor in the current system.
        called = {name: name for name in self._case.acceptors}
        for system, child in pairwise(systems):
            position, path, order = self._shortest_move(system, child)
            actor = self._actors.names[position]
            happened += [
                Happened(called.get(actor, actor), _renamed(self._actors.events[event], called)) for event in path
            ]
            called = {
                name: called[self._case.acceptors[old]] for name, old in zip(self._case.acceptors, order, strict=True)
            }
        return Counterexample(violation, len(happened), draw_counterexample(self._actors.names, happened, violation))

    def _shortest_move(self, system: System, child: System) -> tuple[int, tuple[int, ...], tuple[int, ...]]:
        """Return the shortest move between two systems, as the actor's position, the events and the permutation."""
        edges = []
        for position in range(len(system) - 1):
            deliveries = self._network.deliveries(self._network.waiting(system, position))
            for state, path, left in self._walk(system[position], deliveries, system[-1]):
                canonical, order = self._canonical(_moved(system, position, Move(state, len(path), system[-1] - left)))
                if canonical == child:
                    edges.append((len(path), position, path, order))
        _, position, path, order = min(edges)
        return position, path, order


def _moved(system: System, position: int, move: Move) -> System:
    return (*system[:position], move.state, *system[position + 1 : -1], system[-1] - move.crash_count)


def _sorting_orders(numbers: Sequence[int]) -> Iterator[tuple[int, ...]]:
    """Yield every permutation that sorts these numbers. Equal numbers give several."""
    ranked = sorted(range(len(numbers)), key=lambda position: numbers[position])
    ties = [list(group) for _, group in groupby(ranked, key=lambda position: numbers[position])]
    for choice in product(*(permutations(tie) for tie in ties)):
        yield tuple(position for tie in choice for position in tie)


def _renamed(event: Event, called: dict[str, str]) -> Event:
    return event if isinstance(event, Crashed) else Received(called.get(event.source, event.source), event.message)
