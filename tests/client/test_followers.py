"""Readers and followers of the log send few requests, and still notice what concerns them."""

import asyncio
import contextvars
import gc
import weakref
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from msgspec import defstruct
from msgspec.structs import astuple

import redpaxos.asyncio
from redpaxos.asyncio.bridge import AsyncItems
from redpaxos.client import thread_of
from redpaxos.errors import NotDoneError, TrimmedError
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.messages.log import ReadSelection, RenewPolls
from redpaxos.protocol.messages.wire import ReadLog
from redpaxos.rpc.log_reader import LogReader
from redpaxos.rpc.polls import Polls
from redpaxos.rpc.selection_reader import SelectionReader
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually


@pytest.fixture
def pool():
    with ThreadPoolExecutor(10) as threads:
        yield threads


@pytest.fixture
def nodes(pool):
    with LocalCluster("memory") as running:
        yield running


@pytest.fixture
def client(nodes):
    with nodes.connect(timeout=60) as connected:
        connected.stream("other").append(0)
        yield connected


@pytest.fixture
def sent(client, monkeypatch):
    """Return the list of the client's requests."""
    requests = []
    connection = thread_of(client).engine.connection
    send = connection.send
    monkeypatch.setattr(connection, "send", lambda *arguments: requests.append(arguments[2]) or send(*arguments))
    return requests


def await_renewals(sent, poll_count, count=1):
    """Wait for this many renewals in a row, without a request of any single follower."""

    def are_renewed():
        requests = [each for each in sent if isinstance(each, RenewPolls | ReadSelection | ReadLog)]
        last = [each for each in requests if getattr(each, "first_revision", 0) != END_SLOT][-count:]
        return [len(getattr(each, "polls", ())) for each in last] == [poll_count] * count

    eventually(are_renewed)


@pytest.mark.parametrize(
    "read",
    [
        lambda client: len(list(client.stream("other").read())),
        lambda client: len(list(client.log())),
        lambda client: len(list(client.log(limit=1))),
        lambda client: client.end_revision() - 1,
        lambda client: client.first_revision(),
    ],
)
def test_a_short_read_is_one_linearizable_request(client, sent, read):
    assert read(client) == 1
    assert sent[0].is_linearizable


def test_a_long_read_reports_a_trim(client):
    for _ in range(5):
        client.propose("x" * 300_000)
    assert [entry.revision for entry in client.log()] == [1, 2, 3, 4, 5, 6]
    entries = client.log(2, node="n1")
    eventually(lambda: client.end_revision(node="n1") == 7)
    assert [next(entries).revision for _ in range(2)] == [2, 3]
    client.trim(6)
    eventually(lambda: LogReader(thread_of(client)).first_revision(node="n1", timeout=60) == 6)
    with pytest.raises(TrimmedError):
        list(entries)


@pytest.mark.parametrize("read", ["log", "slots"])
def test_a_follower_releases_its_first_page(client, monkeypatch, read):
    pages = []
    confirmed = LogReader.confirmed

    def observed(*arguments):
        page = confirmed(*arguments)
        copy = defstruct("Observed", [], bases=(type(page),), gc=True, weakref=True)(*astuple(page))
        pages.append(weakref.ref(copy))
        return copy

    monkeypatch.setattr(LogReader, "confirmed", observed)
    followed = getattr(client, read)(follow=True)
    next(followed)
    slot = client.propose("later").slot
    while next(followed).slot < slot:
        pass
    eventually(lambda: pages[0]() is None)


def test_idle_followers_send_one_request_together_and_survive_restarts(nodes, client, sent, pool):
    reads = [client.stream(name).read(follow=True) for name in "ab"]
    reads += [client.log(2, prefix=prefix, follow=True) for prefix in ("b", "", "")]
    waiting = [pool.submit(next, read) for read in reads]
    await_renewals(sent, poll_count=4, count=2)
    for node in nodes.members:
        nodes.stop(node)
        nodes.start(node)
    client.append_to_streams({"a": [1], "b": [2]})
    assert [each.result(60).value for each in waiting] == [1, 2, 2, 1, 1]


def test_followers_of_a_prefix_pass_trimmed_entries_of_other_streams(client, sent, pool):
    waiting = [
        pool.submit(next, client.log(prefix="a", since=timedelta(hours=1), follow=True)),
        pool.submit(asyncio.run, anext(redpaxos.asyncio.Client(client).log(prefix="a", follow=True))),
    ]
    await_renewals(sent, poll_count=2)
    client.stream("other").append(1)
    client.trim(client.propose("plain").revision + 1)
    client.stream("a").append("wanted")
    assert [each.result(60).value for each in waiting] == ["wanted"] * 2


@pytest.mark.slow
def test_an_idle_follower_that_needs_a_quorum_notices_its_loss(nodes, client, sent, pool, monkeypatch):
    monkeypatch.setattr("redpaxos.rpc.selection_reader.QUIET_SECONDS", 0.05)
    waiting = pool.submit(next, client.stream("a").read(follow=True, node="n1", needs_quorum=True, timeout=3))
    await_renewals(sent, poll_count=1)
    nodes.stop("n2")
    nodes.stop("n3")
    with pytest.raises(NotDoneError, match="no quorum"):
        waiting.result(60)


def test_the_position_of_idle_pages_passes_other_streams(client):
    thread = thread_of(client)
    reader = SelectionReader(thread, LogReader(thread), timeout=60)
    pages = reader.log_pages(1, prefix="a", since=0, limit=None, follow=True, idle_seconds=0.01)
    for _ in range(3):
        revision = client.propose("plain").revision
        page = next(pages)
        assert (page.entries, page.next_position) == ((), revision + 1)


@pytest.fixture
def continued(client, sent, pool):
    """Return a worker's pages, whose node has just continued a poll."""
    thread = thread_of(client)
    reader = SelectionReader(thread, LogReader(thread), timeout=60, asks_leader=True)
    pages = reader.log_pages(1, prefix="", since=0, limit=None, follow=True)
    assert values_of(next(pages)) == [b"0"]

    def is_continued():
        page = pool.submit(next, (each for each in pages if each.entries))
        await_renewals(sent, poll_count=1)
        client.propose("first")
        return page.result(60).is_continued

    eventually(is_continued)
    return pages


def values_of(page):
    return [entry.value for entry in page.entries]


def test_a_worker_that_keeps_up_sends_no_poll_for_each_entry(client, continued, sent):
    sent.clear()
    for number in range(50):
        client.propose(number)
        assert values_of(next(continued)) == [b"%d" % number]
    # A renewal ends the poll while the worker is busy, and one is due each second.
    assert sum(isinstance(each, ReadSelection) for each in sent) < 25


def test_a_busy_worker_gets_the_continued_pages_as_one(client, continued, sent):
    def is_merged():
        sent.clear()
        for number in range(3):
            client.propose(number)
        client.end_revision()
        pages = [values_of(next(continued))]
        while sum(map(len, pages)) < 3:  # A renewal has come between.
            pages.append(values_of(next(continued)))
        assert [value for page in pages for value in page] == [b"0", b"1", b"2"]
        return len(pages) == 1 and not any(getattr(each, "waits", False) for each in sent)

    eventually(is_merged)


@pytest.mark.parametrize("lost", [1, 2])
def test_a_lost_page_of_a_continued_poll_skips_no_entry(client, continued, monkeypatch, lost):
    receive = Polls._receive  # noqa: SLF001

    def lossy(polls, node, poll, source, page):
        if values_of(page) != [b"%d" % lost]:
            receive(polls, node, poll, source, page)

    monkeypatch.setattr(Polls, "_receive", lossy)
    for number in range(4):
        client.propose(number)
    found = []
    while len(found) < 4:
        found += values_of(next(continued))
    assert found == [b"0", b"1", b"2", b"3"]


def test_a_renewal_that_crosses_a_page_ends_the_continued_poll_immediately(client, continued, pool, monkeypatch):
    connection = thread_of(client).engine.connection
    send, held, renewals = connection.send, [], []

    def holding_back(*arguments):
        if isinstance(arguments[2], RenewPolls):
            renewals.append(arguments[2])
            if not held:
                held.append(arguments)
                return True
        return send(*arguments)

    entries = (entry for page in continued for entry in page.entries)
    waiting = pool.submit(lambda: [next(entries).value for _ in range(2)])
    monkeypatch.setattr(connection, "send", holding_back)
    eventually(lambda: held)
    client.propose(1)
    thread_of(client).post(send, *held[0])
    client.propose(2)
    assert waiting.result(60) == [b"1", b"2"]
    # The second entry has not waited for the renewal of the dropped poll.
    assert held[0][2].polls[0] + 1 not in [number for each in renewals for number in each.polls]


def test_a_follower_with_a_limit_does_not_share_a_workers_poll(client, continued, sent, pool):
    polls = thread_of(client).engine.polls
    eventually(lambda: not polls._polls)  # noqa: SLF001
    start, node = client.end_revision(), thread_of(client).engine.reads.leader_for_pages()
    worker = pool.submit(next, (each for each in continued if each.entries))
    await_renewals(sent, poll_count=1)
    limited = pool.submit(list, client.log(start, follow=True, limit=1000, node=node))
    await_renewals(sent, poll_count=2)
    client.propose_many(list(range(900)))
    client.propose_many(list(range(200)))
    assert (len(worker.result(60).entries), len(limited.result(60))) == (900, 1000)


def test_a_continued_poll_ends_if_nobody_waits_for_it(client, continued):
    polls = thread_of(client).engine.polls
    eventually(lambda: not polls._polls)  # noqa: SLF001
    client.propose("later")
    assert values_of(next(continued)) == [b'"later"']


def test_an_async_iteration_moves_between_threads_and_contexts_and_is_collected(pool):
    variable = contextvars.ContextVar("variable")

    async def step(items, value):
        variable.set((value, items))
        return await anext(items)

    items = AsyncItems(lambda: iter(lambda: variable.get()[0], None))
    assert pool.submit(asyncio.run, step(items, 1)).result(60) == 1
    assert [asyncio.run(step(items, 2)), asyncio.run(step(items, 3))] == [2, 3]
    reference = weakref.ref(items)
    del items
    pool.shutdown()
    gc.collect()
    assert reference() is None
