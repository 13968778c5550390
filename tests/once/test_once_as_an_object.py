"""A function with `once` is an ordinary object: it can be made for each request, dropped, and pickled."""

import asyncio
import gc
import warnings
from dataclasses import dataclass
from enum import Enum
from functools import partial

import cloudpickle
import pytest

import redpaxos
from redpaxos.apscheduler import JobStore
from redpaxos.client import Client
from redpaxos.once import once
from redpaxos.transport.memory import MemoryTransport
from tests.helpers.cluster import eventually


def connect(hub):
    return Client(MemoryTransport(hub), "test")


@dataclass
class Handler:
    """An unhashable class."""

    hub: object

    def __call__(self):
        return connect(self.hub)


class Slotted:
    """A class that does not support weak references."""

    __slots__ = ("hub",)

    def __init__(self, hub):
        self.hub = hub

    def connect(self):
        return connect(self.hub)


@pytest.mark.parametrize(
    ("make", "kept_count"),
    [
        pytest.param(lambda hub: lambda: connect(hub), 0, id="lambda"),
        pytest.param(lambda hub: partial(connect, hub), 0, id="partial"),
        pytest.param(lambda hub: Handler(hub).__call__, 0, id="method"),
        pytest.param(Handler, 0, id="object"),
        pytest.param(lambda hub: Slotted(hub).connect, 4, id="slots"),
    ],
)
def test_a_client_is_closed_without_a_warning_when_its_function_is_gone(hub, client, make, kept_count, watch_threads):
    threads = watch_threads()
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        for number in range(kept_count + 1):
            assert once(make(hub), key=f"pay/{number}")(lambda: "paid")() == "paid"
        assert JobStore(make(hub)).get_all_jobs() == []
        eventually(lambda: len(threads.running("redpaxos-client")) == kept_count or gc.collect() < 0)
    assert not [warning for warning in warned if "never closed" in str(warning.message)]


def test_a_method_connects_once_for_as_long_as_its_object_exists(client):
    class Service:
        count = 0

        def connect(self):
            self.count += 1
            return client

    services = [Service() for _ in range(6)]
    for service in services * 2:
        once(service.connect, key="job")(lambda: 1)()
    assert [service.count for service in services] == [1] * 6


def test_a_client_that_the_program_still_uses_outlives_the_function_that_returned_it(hub):
    clients = [connect(hub)]
    store = clients[0].kv
    once(lambda: clients.pop(), key="job")(lambda: 1)()  # noqa: PLW0108 - a function that goes away.
    assert store.get("once/job") is not None


def test_a_function_that_has_run_is_pickled_by_value(client, monkeypatch):
    monkeypatch.setattr(redpaxos, "connect", lambda: client)

    class Unit(Enum):
        METRE = "m"

    @dataclass
    class Square:
        area: int
        unit: Unit = Unit.METRE

    @once(key="square/{side}")
    def square(side) -> Square:
        return Square(side * side)

    @once(key=lambda side: f"square/{side}")
    async def awaited(side) -> Square:
        raise AssertionError(side)

    assert square(2) == Square(4)
    copy, awaited_copy = cloudpickle.loads(cloudpickle.dumps((square, awaited)))
    assert (copy(2), copy(3), asyncio.run(awaited_copy(3))) == (Square(4), Square(9), Square(9))
    assert cloudpickle.loads(cloudpickle.dumps(copy(3))) == Square(9)  # As a worker sends it back.


def test_a_function_with_a_client_says_why_it_cannot_be_pickled(client):
    with pytest.raises(TypeError, match="connect in the process that uses it"):
        cloudpickle.dumps(once(client, key="job")(lambda: 1))
