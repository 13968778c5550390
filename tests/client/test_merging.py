"""Concurrent calls of one client share requests, and each gets what it would get alone."""

import asyncio
import gc
import logging
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import redpaxos.asyncio
from redpaxos.asyncio.bridge import when_settled
from redpaxos.client import thread_of
from redpaxos.errors import ConflictError, IdUsedError
from redpaxos.protocol.messages.wire import SubmitMerged
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.refusals import public_type
from redpaxos.testing import LocalCluster


@pytest.fixture
def client():
    with LocalCluster("memory") as nodes, nodes.connect(timeout=60) as connected:
        connected.propose("first", id="first")
        yield connected


def test_threads_get_their_own_entries_and_errors(client):
    def call(number):
        try:
            match number % 4:
                case 0:
                    return client.propose(number).value
                case 1:
                    return client.stream(f"order/{number}").append(number, if_version=0)[0].value
                case 2:
                    client.propose(number, stream="missing", if_version=7)
                case 3:
                    client.propose(number, id="first")
        except (ConflictError, IdUsedError) as error:
            return public_type(error)

    with ThreadPoolExecutor(16) as pool:
        results = list(pool.map(call, range(200)))
    assert results == [(number, number, ConflictError, IdUsedError)[number % 4] for number in range(200)]
    assert sorted(entry.value for entry in client.log(2)) == [number for number in range(200) if number % 4 < 2]


def test_tasks_share_requests_and_a_cancelled_one_affects_no_other(client, monkeypatch):
    sent = []
    connection = thread_of(client).engine.connection
    send = connection.send
    monkeypatch.setattr(connection, "send", lambda *arguments: sent.append(arguments[2]) or send(*arguments))

    async def main():
        cluster = redpaxos.asyncio.Client(client)
        tasks = [asyncio.create_task(cluster.propose(number, id=str(number))) for number in range(200)]
        await asyncio.sleep(0)
        for task in tasks[::2]:
            task.cancel()
        return await asyncio.gather(*tasks[1::2])

    assert [(entry.id, entry.value) for entry in asyncio.run(main())] == [(str(n), n) for n in range(1, 200, 2)]
    assert max(len(each.commands) for each in sent if isinstance(each, SubmitMerged)) > 1
    ids = [entry.id for entry in client.log()]
    assert len(ids) == len(set(ids))


def test_concurrent_calls_with_one_id_append_once_and_the_others_are_repeats(client, monkeypatch):
    # After a resend, a call may be unable to tell whose request came first.
    for module in ("commands", "merging"):
        monkeypatch.setattr(f"redpaxos.rpc.{module}.FIRST_ATTEMPT_SECONDS", 30)
    with ThreadPoolExecutor(16) as pool:
        entries = list(pool.map(lambda _: client.propose("once", id="same"), range(16)))
    assert {entry.revision for entry in entries} == {2}
    assert [entry.is_repeat for entry in entries].count(False) == 1


def test_an_id_may_be_a_subclass_of_str(client):
    class Safe(str):
        __slots__ = ()

    assert client.propose(1, id=Safe("order")).id == "order"


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_reply_after_the_end_of_an_event_loop_does_not_keep_that_loop(is_cancelled):
    reply, loop = Reply(), asyncio.new_event_loop()
    task = loop.create_task(when_settled(reply))
    task._log_destroy_pending = False  # noqa: SLF001
    loop.run_until_complete(asyncio.sleep(0))
    if is_cancelled:
        task.cancel()
        loop.run_until_complete(asyncio.wait([task]))
        reply.finish()
    loop.close()
    reply.finish()
    reference = weakref.ref(loop)
    del loop, task
    gc.collect()
    assert reference() is None


def test_the_request_log_shows_a_merged_call(client, caplog):
    with caplog.at_level(logging.DEBUG, "redpaxos.requests"):
        client.propose(1, id="order")
    assert "request 'order': committed at revision 2 (answered by" in caplog.text
