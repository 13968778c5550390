"""The network of an exhaustive search: the messages that an actor may receive next.

An actor may receive everything that was ever sent to it, any number of times. Two kinds of message are generated
instead of stored, which saves many states:
- A proposer may get a Nack at each of its ballots from each acceptor that has used a higher ballot. Acceptors do send
  these, and a Nack does not change the acceptor.
- A proposer may learn a chosen value at any time, as from a learner that has counted the votes. Learners that count are
  actors of their own.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import product
from typing import Any

from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.messages.wire import Nack
from tests.simulation.exhaustive.actors import Actors, Event, Received, State
from tests.simulation.exhaustive.verdict import chosen_by_votes
from tests.simulation.scripted.actor_checker import Fact

System = tuple[int, ...]
"""The states of all actors in the order of `Case.names()`, and the number of crashes left."""

Waiting = tuple[tuple[int, ...], tuple[int, ...]]
"""What one actor may receive: sets of bits for the messages of each other actor, and generated events."""


class Network:
    """Computes which messages the actors of a search may receive."""

    def __init__(self, actors: Actors) -> None:
        self._actors = actors
        self._case = actors.case
        self._derived_events: dict[tuple[Any, ...], tuple[int, ...]] = {}

    def waiting(self, system: System, position: int) -> Waiting:
        """Return everything that the actor at this position may receive next."""
        actor_states = self._actors.actor_states
        sent = tuple([actor_states[state].sent[position] for state in system[:-1]])
        return sent, self._derive_events(system, position)

    def deliveries(self, waiting: Waiting) -> list[int]:
        """Return the numbers of the events that these messages cause."""
        sent, news = waiting
        actors = self._actors
        received = (
            actors.event(Received(source, actors.messages[number]))
            for source, bits in zip(actors.names, sent, strict=True)
            for number in _positions(bits)
        )
        return [*received, *news]

    def facts(self, states: Sequence[State]) -> list[tuple[str, Fact]]:
        """Return what the first actors of a system have voted for, proposed and learned."""
        pairs = zip(self._actors.names, states, strict=False)
        return [(name, fact) for name, state in pairs for fact in _sorted(self._actors.actor_states[state].facts)]

    def _derive_events(self, system: System, position: int) -> tuple[int, ...]:
        name = self._actors.names[position]
        if name not in self._case.proposers:
            return ()
        actor_states = self._actors.actor_states
        acceptors = system[: len(self._case.acceptors)]
        key = (name, actor_states[system[position]].ballots, *[actor_states[state].verdict for state in acceptors])
        if key not in self._derived_events:
            self._derived_events[key] = tuple(
                map(self._actors.event, self._work_out(name, system[position], acceptors))
            )
        return self._derived_events[key]

    def _work_out(self, name: str, state: State, acceptors: Sequence[State]) -> Iterator[Event]:
        actor_states = self._actors.actor_states
        known = {} if self._case.proposers_learn else chosen_by_votes(self.facts(acceptors), self._case.majority_count)
        for slot, values in known.items():
            yield from (Received(name, Chosen(slot, ballot, value)) for value, ballot in values.items())
        for acceptor, speaking in zip(self._case.acceptors, acceptors, strict=True):
            pairs = product(sorted(actor_states[state].ballots), sorted(actor_states[speaking].ballots))
            yield from (Received(acceptor, Nack(ballot, higher)) for ballot, higher in pairs if ballot < higher)


def _positions(bits: int) -> Iterator[int]:
    while bits:
        lowest = bits & -bits
        yield lowest.bit_length() - 1
        bits ^= lowest


def _sorted(facts: Iterable[Fact]) -> list[Fact]:
    return sorted(facts, key=lambda fact: (fact.kind, fact.slot, fact.ballot, fact.value))
