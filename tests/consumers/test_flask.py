"""Calls that can overlap never share Flask's application context, which holds the database session."""

import asyncio
import threading

import flask
import pytest

import redpaxos.asyncio
from redpaxos.cli.actor_process.tasks import for_event_loop


def identity_of_context():
    return flask.g.setdefault("identity", object())


def contexts_of_calls(workers, *, is_async, **options):
    """Identify the contexts of the command, and of three calls and a dead letter. Check that each was torn down."""

    def note(*_):
        seen.append(identity_of_context())

    def handle(entry):
        note()
        if entry.revision == 3:
            raise ValueError

    async def handle_in_task(entry):
        await asyncio.to_thread(handle, entry)

    app, seen, closed = flask.Flask("shop"), [], []
    app.teardown_appcontext(lambda _: closed.append(identity_of_context()))
    options |= {"follow": False, "attempts": 1, "dead_letter": note}
    workers.append(3)
    with app.app_context():
        if is_async:
            asyncio.run(redpaxos.asyncio.Consumer(workers.billing).run(handle_in_task, **options))
        else:
            workers.billing.run(handle, **options)
        own = identity_of_context()
    assert set(map(id, closed)) == set(map(id, [own, *seen]))
    return own, seen


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("options", [{"concurrency": 2}, {"time_limit": 60}], ids=str)
def test_each_call_that_can_overlap_has_a_context_of_its_own(workers, is_async, options):
    own, seen = contexts_of_calls(workers, is_async=is_async, **options)
    assert len(set(map(id, [own, *seen]))) == 5


@pytest.mark.parametrize("is_async", [False, True])
def test_serial_calls_stay_in_the_context_of_their_command(workers, is_async):
    own, seen = contexts_of_calls(workers, is_async=is_async)
    assert [each is own for each in seen] == [True] * 4


def test_a_plain_function_beside_an_async_handler_keeps_its_context_after_the_tasks_has_ended():
    def bury():
        flask.g.row = "added"
        has_begun.set()
        assert may_end.wait(60)
        return flask.g.row

    app, torn_down = flask.Flask("shop"), []
    has_begun, may_end = threading.Event(), threading.Event()
    app.teardown_appcontext(lambda _: torn_down.append(flask.g.pop("row", None)))
    with app.app_context():
        outcome = for_event_loop(bury, 1)()
        assert has_begun.wait(60)
    may_end.set()
    assert (outcome.result(60), torn_down) == ("added", [None, "added"])
