"""A client in a fork of its process. The fork shares the sockets, names and numbers, but has no threads."""

import pickle
from collections.abc import Callable

import pytest

import redpaxos.asyncio
from redpaxos.client import Client
from tests.client.client_calls import ASK
from tests.helpers.forked_calls import REFUSED, in_a_fork

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]


@pytest.mark.parametrize("ask", ASK.values(), ids=ASK)
@pytest.mark.slow
def test_every_call_in_a_fork_is_refused_immediately(redpaxos_cluster: Client, ask: Callable[[Client], object]) -> None:
    assert in_a_fork(lambda: ask(redpaxos_cluster)) == REFUSED


def test_a_fork_cannot_disturb_its_parents_client(redpaxos_cluster: Client) -> None:
    store, lock = redpaxos_cluster.kv, redpaxos_cluster.lock("job")
    with lock:
        store.put("k", b"parent 1")
        # It would have the number of the parent's next operation, which would then get this one's result.
        assert in_a_fork(lambda: store.put("k", b"child")) == REFUSED
        assert in_a_fork(lock.release) == REFUSED
        assert in_a_fork(redpaxos_cluster.close) == "nothing"
        store.put("k", b"parent 2")
        item = store.get("k")
        assert item is not None
        assert item.value == b"parent 2"
        assert lock.holds()


PARTS: dict[str, Callable[[Client], object]] = {
    "client": lambda client: client,
    "kv": lambda client: client.kv,
    "lock": lambda client: client.lock("job"),
    "machine": lambda client: client.machine("kv"),
    "client for tasks": redpaxos.asyncio.Client,
}


@pytest.mark.parametrize("part", PARTS.values(), ids=PARTS)
def test_pickling_a_client_says_to_connect_in_the_other_process(
    redpaxos_cluster: Client, part: Callable[[Client], object]
) -> None:
    with pytest.raises(TypeError, match="cannot be pickled or copied: connect in the process that uses it"):
        pickle.dumps(part(redpaxos_cluster))
