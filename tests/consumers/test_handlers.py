"""Functions, coroutines and actors as handlers."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pykka
import pytest

import redpaxos.asyncio
from redpaxos import RejectedError
from tests.consumers.workers import failing


class Cashier(pykka.ThreadingActor):
    def on_receive(self, entry):
        failing(2)(entry)


@pytest.fixture
def actor():
    actor = Cashier.start()
    yield actor
    actor.stop()


@pytest.mark.parametrize("is_async", [False, True])
def test_the_error_of_an_actor_or_a_future_is_a_failure(client, actor, is_async):
    def run(name, handler):
        if is_async:
            asyncio.run(redpaxos.asyncio.Client(client).consumer(name).run(handler, attempts=1, follow=False))
        else:
            client.consumer(name).run(handler, attempts=1, follow=False)

    client.propose_many(list("abc"))
    run("ask", actor.ask)
    run("proxy", actor.proxy().on_receive)
    with ThreadPoolExecutor(1) as pool:
        run("pool", lambda entry: pool.submit(failing(2), entry))
    actor.stop()
    with pytest.raises(pykka.ActorDeadError):
        run("stopped", actor.ask)
    assert [(each.next_revision, len(each.parked)) for each in client.consumers()] == [(2, 1)] * 3 + [(1, 0)]


def test_bad_arguments_create_nothing(client, actor):
    billing = client.consumer("billing")
    for handler in (None, actor.tell, actor.proxy().on_receive.defer, asyncio.sleep, lambda entry: (yield)):
        with pytest.raises(RejectedError, match="handler"):
            billing.run(handler, follow=False)
    for options in ({"attempts": 0}, {"prefix": None}, {"from_revision": 0}, {"from_revision": 2}):
        with pytest.raises(RejectedError):
            billing.run(print, follow=False, **options)
    for name in ("", "a/b", "a" * 65, None):
        with pytest.raises(RejectedError):
            client.consumer(name)
    assert client.consumers() == []


def test_a_coroutine_that_nothing_awaits_handles_nothing(workers):
    workers.append(1)
    with pytest.raises(RejectedError, match="asyncio"):
        workers.billing.run(lambda entry: asyncio.sleep(0))
    assert workers.status().lag == 1


@pytest.mark.parametrize(("is_in_call", "next_revision"), [(True, 3), (False, 4)])
def test_a_cancelled_task_commits_its_finished_calls_and_leaves(workers, client, is_in_call, next_revision):
    async def handle(entry):
        if entry.revision == 3:
            asyncio.current_task().cancel()
        if is_in_call:
            await asyncio.sleep(0)

    workers.append(3)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(redpaxos.asyncio.Client(client).consumer("billing").run(handle))
    status = workers.status()
    assert (status.next_revision, status.workers, status.parked) == (next_revision, [], [])


def test_a_consumer_runs_in_the_fixture_on_fakeredis(redpaxos_nodes):
    client, seen = redpaxos_nodes.connect(), []
    client.propose_many(list("abc"))
    client.consumer("billing").run(seen.append, from_revision=2, follow=False)
    assert seen == list(client.log(2))
