"""Actors and fixtures for the tests of each role."""

import pykka
import pytest

from redpaxos.actors import (
    memory_network,
)
from tests.helpers.inbox import wait_until

SECONDS = 30
THREE = [1, 2, 3]


@pytest.fixture(autouse=True)
def stop_all_leaves_no_thread(watch_threads):
    pykka.ActorRegistry.stop_all()  # The tests compare the whole registry, where another file may have left an actor.
    threads = watch_threads()
    yield
    pykka.ActorRegistry.stop_all()
    assert pykka.ActorRegistry.get_all() == []
    wait_until(lambda: not threads.running(), "all threads have ended", SECONDS)


@pytest.fixture
def network():
    return memory_network()


def scripted(role, receive):
    """Return a subclass whose on_receive() calls `receive(message, pass_on)`."""

    class Scripted(role):
        def on_receive(self, message):
            receive(message, super().on_receive)

    return Scripted


def logging_to(seen, role):
    return scripted(role, lambda message, pass_on: (seen.put(message), pass_on(message)))


class Collector(pykka.ThreadingActor):
    def __init__(self, seen, may_work=None):
        super().__init__()
        self._seen = seen
        self._may_work = may_work

    def on_receive(self, message):
        if self._may_work is not None:
            self._may_work.wait(6 * SECONDS)  # The test makes hundreds of appends meanwhile.
            self._may_work.set()  # A failed test must not wait for each message.
        self._seen.put(message)
