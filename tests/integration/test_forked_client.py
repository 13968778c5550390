"""A client in a fork of its process. The fork shares the sockets, names and numbers, but has no threads."""

import os
import pickle
from collections.abc import Callable

import pytest

import redpaxos.asyncio
from redpaxos.client import Client
from tests.integration.test_closed_client import ASK

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]
pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")

REFUSED = "RejectedError: the client was created before this process was forked: connect in the process that uses it"


def in_a_fork(call: Callable[[], object]) -> str:
    """Call a function in a fork of this process, and return the exception as text."""
    reading, writing = os.pipe()
    if not (child := os.fork()):
        message = "nothing"
        try:
            call()
        except BaseException as error:
            message = f"{type(error).__name__}: {error}"
        finally:
            os.write(writing, message.encode())
            os._exit(0)
    os.close(writing)
    with os.fdopen(reading) as pipe:
        message = pipe.read()
    os.waitpid(child, 0)
    return message


@pytest.mark.parametrize("ask", ASK.values(), ids=ASK)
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
