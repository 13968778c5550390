"""Pykka never answers a call that raises SystemExit, but the worker ends and leaves the entry to the next."""

import asyncio
import sys
from functools import partial

import pykka
import pytest

import redpaxos.asyncio


class Exits(pykka.ThreadingActor):
    def on_receive(self, message):
        sys.exit("the database is gone")

    def handle(self, *arguments):
        pytest.fail("the database is gone")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("kind", ["ask", "proxy", "partial"])
def test_a_run_ends_when_its_actor_exits(workers, kind, is_async):
    workers.append(1)
    actor = Exits.start()
    handler = {"ask": actor.ask, "proxy": actor.proxy().handle, "partial": partial(actor.proxy().handle, 1)}[kind]

    def run():
        if is_async:
            asyncio.run(redpaxos.asyncio.Consumer(workers.billing).run(handler))
        else:
            workers.billing.run(handler)

    with pytest.raises(pykka.ActorDeadError, match="stopped while handling"):
        run()
    workers.drain()
    workers.check()
