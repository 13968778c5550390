"""Long histories of a correct store, also with a single wrong response."""

import random
from heapq import heapify, heappop, heappush

import pytest
from msgspec.structs import replace

from redpaxos.simulation.linearizability.check import Linearizable, NotLinearizable, check
from redpaxos.simulation.linearizability.history import Input, Operation, Output, RecordedOutcome
from redpaxos.simulation.linearizability.models import KeyValueModel


class Store:
    """A key-value store that records the responses to its clients."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        # The value before the latest write of each key, which clients that are behind expect.
        self.former: dict[str, str] = {}

    def run(self, key: str, verb: str, value: str, is_behind: bool) -> tuple[Input, Output]:
        held = self.values.get(key)
        if verb == "get":
            return (verb,), held
        expected = self.former.get(key) if is_behind else held
        if verb == "put" or expected == held:
            if held is not None:
                self.former[key] = held
            self.values[key] = value
        return ((verb, value), None) if verb == "put" else ((verb, expected, value), expected == held)


def history_of(count: int, keys: int, clients: int, seed: int) -> list[Operation]:
    """Return the operations of clients with random times. One of twenty operations gets no response."""
    rng = random.Random(seed)
    ready = [(rng.randrange(100), client) for client in range(clients)]
    heapify(ready)
    store, begun = Store(), []
    for number in range(count):
        invoked, client = heappop(ready)
        responded = invoked + rng.randrange(1, 100)
        is_unknown = rng.random() < 0.05
        instant = rng.randint(invoked, responded + 500 if is_unknown else responded)
        begun.append((instant, number, client, invoked, None if is_unknown else responded))
        heappush(ready, (responded + 1, client))
    operations = []
    for _, number, client, invoked, response_time in sorted(begun):
        key, verb = f"key{rng.randrange(keys)}", rng.choice(("get", "get", "put", "compare_and_set"))
        asked, output = store.run(key, verb, f"value{number}", rng.random() < 0.3)
        outcome = RecordedOutcome.UNKNOWN if response_time is None else RecordedOutcome.DONE
        operations.append(
            Operation(
                f"client{client}",
                key,
                asked,
                None if response_time is None else output,
                invoked,
                response_time,
                outcome,
            )
        )
    return operations


@pytest.mark.parametrize(
    ("count", "keys", "clients"),
    [(10_000, 100, 15), (5_000, 10, 20), pytest.param(100_000, 100, 15, marks=pytest.mark.prove)],
)
def test_a_large_history_is_judged(count: int, keys: int, clients: int) -> None:
    verdict = check(history_of(count, keys, clients, seed=1), KeyValueModel())
    assert isinstance(verdict, Linearizable)
    assert len(verdict.orders) == keys


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
def test_one_stale_read_among_10_000_operations_is_found_and_explained_by_a_few(seed: int) -> None:
    """Finding the few operations takes many checks of a long history."""
    operations = history_of(10_000, 3, 10, seed)
    reads = [
        index
        for index, operation in enumerate(operations)
        if operation.input == ("get",) and operation.output and operation.key == "key0"
    ]
    victim, earlier = operations[reads[-20]], operations[reads[100]]
    operations[reads[-20]] = replace(victim, output=earlier.output)
    verdict = check(operations, KeyValueModel())
    assert isinstance(verdict, NotLinearizable)
    assert verdict.culprit.output == earlier.output
    assert len(verdict.region) < 12
