"""One of several candidates leads, is told to stop, and campaigns again."""

import asyncio
import threading
from queue import SimpleQueue

import anyio
import pytest

import redpaxos.asyncio
from redpaxos import RejectedError
from redpaxos.client import Client, thread_of
from redpaxos.transport.memory import MemoryTransport
from tests.helpers.cluster import eventually
from tests.helpers.logs import own_records, records_of

TTL = 0.9


class Works:
    """Creates the work functions of candidates, and records in order when each starts and ends."""

    def __init__(self, loop):
        self._loop = loop
        self._notes = SimpleQueue()
        self.terms = []
        self.may_end = threading.Event()
        self.may_end.set()

    def until_stopped(self, name):
        def work(term):
            self._begin(name, term)
            term.stop.wait()
            self.may_end.wait(60)
            self._notes.put(f"{name} ends")

        async def work_until_cancelled(term):
            self._begin(name, term)
            try:
                await asyncio.Event().wait()
            finally:
                assert term.stop.is_set()
                await asyncio.to_thread(self.may_end.wait, 60)
                self._notes.put(f"{name} ends")

        return work if self._loop is None else work_until_cancelled

    def immediate(self, name, *errors):
        """Return work that raises these errors, one in each term, and then returns."""
        errors = list(errors)

        def work(term):
            self._begin(name, term)
            if errors:
                raise errors.pop()

        async def work_in_a_task(term):
            work(term)

        return work if self._loop is None else work_in_a_task

    def _begin(self, name, term):
        self.terms.append(term)
        self._notes.put(f"{name} begins")

    def next(self, count=1):
        return [self._notes.get(timeout=60) for _ in range(count)]


@pytest.fixture
def works(loop):
    return Works(loop)


def queued(cluster, count):
    eventually(lambda: len(cluster.lock("job").claims()) == count)


def test_the_next_candidate_leads_only_when_the_work_of_a_stopped_one_has_ended(cluster, connect, works):
    first = cluster.lead("job", works.until_stopped("a"))
    assert works.next() == ["a begins"]
    with connect().lead("job", works.until_stopped("b")) as second:
        queued(cluster, 2)
        assert (first.is_leading, second.is_leading) == (True, False)
        works.may_end.clear()
        assert not first.stop(0.05)
        assert (first.is_leading, len(works.terms)) == (False, 1)
        works.may_end.set()
        assert works.next(2) == ["a ends", "b begins"]
        assert first.wait(60)
        assert [cluster.kv.txn([term.guard], []).succeeded for term in works.terms] == [False, True]
    assert works.next() == ["b ends"]
    assert not cluster.lock("job").locked()


@pytest.mark.slow
def test_a_leader_that_is_cut_off_stops_before_the_next_begins_and_campaigns_again(cluster, cable, connect, works):
    with cluster.lead("job", works.until_stopped("a"), ttl=TTL):
        assert works.next() == ["a begins"]
        with connect().lead("job", works.until_stopped("b")):
            cable.is_cut = True
            assert works.next(2) == ["a ends", "b begins"]
            cable.is_cut = False
        assert works.next(2) == ["b ends", "a begins"]
    tokens = [term.token for term in works.terms]
    assert tokens == sorted(set(tokens))


def test_work_that_fails_is_logged_and_run_again_and_work_that_returns_ends_the_campaign(cluster, works, caplog):
    leader = cluster.lead("job", works.immediate("a", ZeroDivisionError()), ttl=TTL)
    assert leader.wait(60)
    assert works.next(2) == ["a begins", "a begins"]
    records = records_of(caplog, "redpaxos.locks", "asyncio")
    assert [record.exc_info[0] for record in records if record.exc_info] == [ZeroDivisionError]
    assert not cluster.lock("job").locked()


def test_a_candidate_that_is_stopped_leaves_the_queue_and_never_works(cluster, works):
    with cluster.lock("job"):
        with cluster.lead("job", works.immediate("a")) as leader:
            queued(cluster, 2)
        assert leader.wait(60)
        queued(cluster, 1)
    assert works.terms == []


def test_closing_the_client_stops_the_work_first(cluster, connect, works):
    leader = cluster.lead("job", works.until_stopped("a"), ttl=600)
    assert works.next() == ["a begins"]
    with connect().lead("job", works.until_stopped("b")):
        queued(cluster, 2)
        cluster.close()
        assert works.next(2) == ["a ends", "b begins"]
    assert leader.wait(60)


def test_a_campaign_survives_a_cluster_outage(connect, cable, works, caplog):
    cable.is_cut = True
    with connect(cable, timeout=0.2).lead("job", works.until_stopped("a"), ttl=TTL):
        eventually(lambda: ", retrying: " in caplog.text)
        cable.is_cut = False
        assert works.next() == ["a begins"]


def test_observe_yields_each_leader_and_no_candidate(cluster, works):
    seen = cluster.observe("job")
    assert next(seen) is None
    first = cluster.lead("job", works.until_stopped("a"), holder="a")
    assert next(seen).holder == "a"
    with cluster.lead("job", works.until_stopped("b"), holder="b") as second:
        queued(cluster, 2)
        assert next(second.observe()).holder == "a"
        first.stop()
        assert next(seen).holder == "b"
    assert next(seen) is None


def test_the_synchronous_client_refuses_a_coroutine_function(hub):
    with Client(MemoryTransport(hub), "test") as client, pytest.raises(RejectedError, match=r"redpaxos\.asyncio"):
        client.lead("job", asyncio.sleep)


def test_a_program_that_ends_without_stopping_its_leader_cancels_the_work_and_resigns(hub, caplog):
    async def main():
        terms = asyncio.Queue()

        async def work(term):
            terms.put_nowait(term)
            await asyncio.Event().wait()

        redpaxos.asyncio.Client(client).lead("left", work)
        return await terms.get()

    with Client(MemoryTransport(hub), "test") as client:
        term = asyncio.run(main())
        eventually(lambda: not client.lock("left").locked())
    assert term.stop.is_set()
    # The node that this file's tests share may log too, for example after a stall.
    of_client = [record for record in records_of(caplog, "redpaxos") if record.threadName == "redpaxos-client"]
    assert of_client + own_records(caplog) + records_of(caplog, "redpaxos.locks", "asyncio") == []


class Timeout(BaseException):
    """Like gevent's timeout exception."""


@pytest.mark.parametrize("error", [SystemExit("no database"), Timeout("no database")], ids=repr)
def test_work_that_exits_is_logged_and_run_again(cluster, works, caplog, error):
    assert cluster.lead("job", works.immediate("a", error), ttl=0.6).wait(60)
    assert works.next(2) == ["a begins", "a begins"]
    assert "no database" in caplog.text


def test_a_campaign_that_is_cancelled_twice_resigns_only_when_its_work_has_ended(hub):
    async def main():
        began, cleans_up, may_end = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def work(term):
            began.set()
            try:
                await asyncio.Event().wait()
            finally:
                cleans_up.set()
                await may_end.wait()

        leader = cluster.lead("twice", work)
        await began.wait()
        (campaign,) = (task for task in asyncio.all_tasks() if task.get_name() == "redpaxos-lead-twice")
        campaign.cancel()
        await cleans_up.wait()
        campaign.cancel()
        assert not await leader.wait(0.02)
        assert await cluster.lock("twice").locked()
        may_end.set()
        assert await leader.wait(60)

    with Client(MemoryTransport(hub), "test") as client:
        cluster = redpaxos.asyncio.Client(client)
        asyncio.run(main())


class SlowToEnd:
    """Async work that continues after its cancellation until `may_end` is set, and then writes under its term."""

    def __init__(self, cluster):
        self._cluster = cluster
        self.began, self.cleans_up, self.may_end = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self.still_led = None

    async def __call__(self, term):
        self.began.set()
        try:
            await asyncio.Event().wait()
        finally:
            self.cleans_up.set()
            await self.may_end.wait()
            self.still_led = (await self._cluster.kv.txn([term.guard], [])).succeeded


@pytest.fixture
def for_tasks(hub):
    """Return a client for asyncio."""
    with Client(MemoryTransport(hub), "test") as client:
        yield redpaxos.asyncio.Client(client)


def test_a_cancelled_close_continues_and_keeps_the_lock_until_the_work_has_ended(for_tasks):
    async def main():
        work = SlowToEnd(for_tasks)
        leader = for_tasks.lead("cancelled close", work, ttl=600)
        await work.began.wait()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(for_tasks.close(), 0.02)
        await work.cleans_up.wait()
        assert await for_tasks.lock("cancelled close").locked()
        other = for_tasks.lock("another")
        assert await other.acquire()
        work.may_end.set()
        assert await leader.wait(60)
        assert work.still_led
        assert await other.lost.wait(60)  # The client has closed by itself.

    asyncio.run(main())


@pytest.mark.parametrize("block", ["client", "leader"])
def test_a_with_that_is_cancelled_again_and_again_waits_for_the_work(for_tasks, block):
    async def serve(work):
        leader = for_tasks.lead(f"again {block}", work, ttl=600)
        async with for_tasks if block == "client" else leader:
            await asyncio.Event().wait()

    async def main():
        work = SlowToEnd(for_tasks)
        serving = asyncio.create_task(serve(work))
        await work.began.wait()
        serving.cancel()
        await work.cleans_up.wait()
        for _ in range(3):
            assert serving.cancel()
            assert await for_tasks.lock(f"again {block}").locked()
        work.may_end.set()
        await asyncio.wait([serving])
        assert (serving.cancelled(), work.still_led) == (True, True)

    asyncio.run(main())


def test_work_that_does_not_end_delays_a_cancelled_with_and_a_close_only_for_a_while(for_tasks):
    async def main():
        work = SlowToEnd(for_tasks)
        with anyio.CancelScope() as scope:
            async with for_tasks, for_tasks.lead("stuck", work, ttl=TTL):
                await work.began.wait()
                scope.cancel()
        assert (scope.cancelled_caught, work.cleans_up.is_set(), work.still_led) == (True, True, None)

    asyncio.run(main())


def test_a_campaign_that_is_stopped_before_its_task_starts_counts_as_ended(for_tasks):
    async def main():
        async with for_tasks.lead("brief", SlowToEnd(for_tasks)) as leader:
            pass
        assert await leader.wait(20)

    asyncio.run(main())


def test_a_close_whose_caller_cannot_wait_keeps_the_locks_of_all_leaders_until_their_work_has_ended(hub):
    works = Works(None)
    works.may_end.clear()
    with Client(MemoryTransport(hub), "test") as client:
        leaders = [client.lead(f"unwaited {name}", works.until_stopped(name), ttl=600) for name in "ab"]
        works.next(2)
        thread_of(client).post(client.close)  # Like a finalizer that the collector runs on the client's thread.
        assert all(term.stop.wait(60) for term in works.terms)
        assert all(client.kv.txn([term.guard], []).succeeded for term in works.terms)
        works.may_end.set()
        assert all(leader.wait(60) for leader in leaders)


def test_work_that_closes_its_client_does_not_wait_for_itself(hub):
    client = Client(MemoryTransport(hub), "test")
    assert client.lead("closing", lambda term: client.close(), ttl=600).wait(60)
