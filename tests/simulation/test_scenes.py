"""Scenarios that run the real client on virtual time for exact timing. Mutants refer to these tests by name."""

from contextlib import contextmanager, suppress
from contextvars import Context
from functools import partial

import pytest

from redpaxos.client import Client
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Range, decode_result, encode
from redpaxos.protocol.settings import CALL_SETTINGS
from redpaxos.rpc import thread as client_thread
from redpaxos.simulation.scenarios.plan import CLUSTER, NodePlan, Plan
from tests.recipes.invariants import Interrupt
from tests.simulation.library import USER, ClientSimulation


class Scene(ClientSimulation):
    """One node without faults, and a script that runs on a virtual thread."""

    def __init__(self):
        super().__init__(
            Plan(0, (NodePlan("n1"),), ("n1",), chaos_seconds=0.2, calm_seconds=200, core=("n1",), is_admitted=True)
        )
        self.endpoint = self.network.endpoint(USER)
        self.start, self.sleep = self.threads.start, self.threads.sleep

    def play(self, script):
        """Run the script with a client."""
        self._script = partial(self._with_client, script)
        result = self.run()
        assert result.violation is None, result.report()

    def stored_keys(self):
        """Return the keys that the store has after the last chosen slot."""
        store = self.invariants.group(LOG).reference.machines[KEY_VALUE]
        return [item.key for item in decode_result(store.query(encode(Range("")))).items]

    def _with_client(self, script):
        with Client(self.endpoint, CLUSTER) as client:
            script(client)

    def _begin(self):
        super()._begin()
        self._main = self.start(self._script)

    def _has_progressed(self):
        return self._main.dead and super()._has_progressed()

    def judge(self):
        """Leave the checks to the script."""


@pytest.fixture
def scene():
    return Scene()


@contextmanager
def waiter_that_stands(scene, client):
    """Grant the lock to a caller that waits for 2 s and is blocked for 5 s. The list receives its token, or 0."""
    holder, waiter, tokens = client.lock("it"), client.lock("it"), []
    holder.acquire()
    thread = scene.start(lambda: tokens.append(waiter.token if waiter.acquire(2) else 0))
    scene.sleep(0.5)
    thread.signal(partial(scene.sleep, 5))
    holder.release()
    yield tokens
    thread.join()


@pytest.mark.slow
def test_the_first_write_after_a_pause_is_done_although_it_is_sent_twice(scene):
    def script(client):
        client.kv.put("key", "before")
        process, publish = scene.threads.process, scene.endpoint.publish
        process.is_stopped = True
        scene.world.after(1.5 * CALL_SETTINGS.expiry_seconds, partial(process.resume, scene.world.stream("resume")))
        scene.sleep(1)
        # The session has ended, and the first messages after the pause are lost, as on a connection that Redis has
        # closed.
        scene.endpoint.publish = lambda *frame: None
        scene.world.after(0.1, partial(setattr, scene.endpoint, "publish", publish))
        client.kv.put("key", "after")

    scene.play(script)


def test_a_grant_that_its_caller_does_not_pick_up_is_revoked(scene):
    def script(client):
        with waiter_that_stands(scene, client):
            assert client.lock("it").acquire(3)

    scene.play(script)


def test_a_caller_that_is_too_late_for_its_grant_does_not_get_the_lock(scene):
    def script(client):
        with waiter_that_stands(scene, client) as tokens:
            assert client.lock("it").acquire(3)
        assert tokens == [0]

    scene.play(script)


def test_a_grant_that_was_picked_up_is_not_revoked(scene):
    def script(client):
        with client.lock("it", wait=1) as lock:
            scene.sleep(5)
            assert lock.holds()

    scene.play(script)


def test_a_caller_that_is_interrupted_while_it_waits_leaves_no_claim(scene):
    def interrupt():
        raise Interrupt

    def get(client):
        with suppress(Interrupt):
            client.lock("it").acquire()

    def script(client):
        with client.lock("it") as lock:
            thread = scene.start(partial(get, client))
            scene.sleep(0.5)
            assert len(lock.claims()) == 2
            thread.signal(interrupt)
            scene.sleep(0.5)
            assert len(lock.claims()) == 1

    scene.play(script)


def test_a_flow_that_has_released_does_not_get_the_token_of_its_successor(scene):
    def script(client):
        lock, first, second = client.lock("it"), Context(), Context()
        first.run(lock.acquire)
        first.run(lock.release)
        second.run(lock.acquire)
        assert second.run(lambda: lock.token) > 0
        assert first.run(lambda: lock.token) == 0

    scene.play(script)


def test_a_release_in_the_last_exit_handler_reaches_the_cluster(scene):
    def script(client):
        lock = client.lock("it", confirm_release=False)
        lock.acquire()
        assert len(scene.stored_keys()) == 1
        handlers = [client_thread._ExitHandler(), lock.release]  # noqa: SLF001 - atexit would end the tests' own process.
        for place in range(len(handlers)):
            handlers[place]()
        handlers.clear()
        # No time has passed since, as in a process that is gone.
        assert scene.stored_keys() == []

    scene.play(script)
