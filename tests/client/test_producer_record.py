"""A producer id resumes exactly for as long as it is in use, and appends nothing if it cannot tell how far it got."""

import asyncio
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, wait
from contextlib import suppress
from itertools import islice
from threading import Event

import pytest

import redpaxos.asyncio
from redpaxos import Client, IdUsedError, OutcomeUnknownError, RejectedError
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.client import thread_of
from redpaxos.protocol.messages.keys import Range, SetQuota
from redpaxos.protocol.settings import Settings
from redpaxos.rpc.survey import Limits, survey
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually
from tests.helpers.producers import DAY_SECONDS, EXPIRING, KEY, await_expiry, position, send_all, values_in
from tests.helpers.retention import backup_of, running

pytestmark = pytest.mark.slow


@pytest.fixture
def client() -> Iterator[Client]:
    with LocalCluster("memory") as nodes:
        yield nodes.connect()


@pytest.fixture
def forgetful(monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """A client of nodes that drop trimmed ids immediately. Records last a day, as if their ids stayed in use."""
    report_window(monkeypatch, DAY_SECONDS)
    with LocalCluster("memory", settings=Settings(duplicate_window_days=0.001 / DAY_SECONDS)) as nodes:
        yield nodes.connect()


def report_window(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    async def fixed_survey(_: object) -> Limits:
        return Limits(seconds, None)

    monkeypatch.setattr("redpaxos.rpc.producer_record.survey", fixed_survey)


def test_resume_skips_the_appended_values_and_keeps_the_conditions(client: Client) -> None:
    for expected in (0, 3, 6):
        with client.producer(id="p", stream="ann", if_version=0, if_last_revision=0) as producer:
            assert producer.resume() == expected
            futures = [producer.send(number) for number in range(expected, expected + 3)]
            with pytest.raises(RejectedError, match="before the producer's first send"):
                producer.resume()
        assert not any(future.result().is_repeat for future in futures)
    send_all(client, range(10), id="p", stream="ann")
    assert values_in(client) == list(range(10))
    with pytest.raises(IdUsedError, match="different stream"):
        position(client)


def test_a_task_resumes(client: Client) -> None:
    async def main() -> None:
        async with redpaxos.asyncio.Client(client).producer(id="p") as producer:
            await producer.send(await producer.resume())

    send_all(client, range(3), id="p")
    asyncio.run(main())
    assert values_in(client) == list(range(4))


def test_batches_that_the_record_lacks_are_counted(client: Client) -> None:
    client.propose_many([0, 1], id="p#1")
    assert position(client) == 2
    client.propose_many([2, 3, 4], id="p#3")
    client.trim(6)
    assert position(client) == 5


def test_a_resumed_producer_does_not_send_its_old_values(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    values = [f"{number:10000}" for number in range(40)]
    with client.producer(id="p") as producer:
        for value in values:
            producer.send(value).result()
    transport = thread_of(client).transport
    publish, sizes = transport.publish, []
    monkeypatch.setattr(transport, "publish", lambda to, payload: (sizes.append(len(payload)), publish(to, payload)))
    send_all(client, values, id="p")
    assert 0 < sum(sizes) < sum(map(len, values))


@pytest.mark.parametrize("chunk_count", [1, 7])
def test_a_program_that_waits_at_the_same_values_in_each_run_resumes_after_a_trim(
    client: Client, chunk_count: int
) -> None:
    def run(value_count: int) -> list[int]:
        revisions = []
        with client.producer(id="p") as producer:
            for first in range(0, value_count, chunk_count):
                futures = [producer.send(number) for number in range(first, first + chunk_count)]
                revisions += [future.result().revision for future in futures]
        return revisions

    run(21)
    client.trim(client.end_revision())
    assert run(28) == list(range(1, 29))


@pytest.fixture
def trimmed(client: Client) -> Client:
    """A client whose log had the values 0 to 9 of producer "p", in one batch."""
    client.propose_many(list(range(10)), id="p#1")
    client.trim(11)

    def is_purged() -> bool:
        with suppress(OutcomeUnknownError):
            send_all(client, range(2), id="p")
            return False
        return True

    eventually(is_purged, 60)
    return client


def send_and_flush_each(client: Client, values: Iterable[object]) -> None:
    with client.producer(id="p") as producer:
        for value in values:
            producer.send(value)
            producer.flush()


def send_and_flush_each_in_a_task(client: Client, values: Iterable[object]) -> None:
    async def main() -> None:
        async with redpaxos.asyncio.Client(client).producer(id="p") as producer:
            for value in values:
                await producer.send(value)
                await producer.flush()

    asyncio.run(main())


@pytest.mark.parametrize("send", [send_and_flush_each, send_and_flush_each_in_a_task])
def test_a_producer_that_flushes_among_trimmed_values_resumes_only_if_they_are_equal(trimmed: Client, send) -> None:
    with pytest.raises(IdUsedError):
        send(trimmed, [0, 1, "changed", *range(3, 12)])
    with pytest.raises(OutcomeUnknownError, match="was closed"):
        send(trimmed, [0, 1, "changed"])
    assert trimmed.end_revision() == 11
    send(trimmed, range(12))
    assert [entry.value for entry in trimmed.log(None)] == [10, 11]


def test_a_producer_flushes_among_values_whose_ids_have_expired(forgetful: Client) -> None:
    forgetful.propose_many(list(range(10)), id="p#1")
    assert position(forgetful) == 10
    await_expiry(forgetful, "p#1")
    send_and_flush_each(forgetful, range(12))
    assert [entry.value for entry in forgetful.log(None)] == [10, 11]


def wait_for_callback(future: Future) -> None:
    called = Event()
    future.add_done_callback(lambda _: called.set())
    called.wait(60)


@pytest.mark.parametrize("block", [lambda one: one.exception(60), lambda one: wait([one], 60), wait_for_callback])
def test_waiting_for_a_value_that_cannot_be_compared_yet_fails_instead_of_hanging(trimmed: Client, block) -> None:
    producer = trimmed.producer(id="p", timeout=2)
    producer.send(0)
    future = producer.send(1)
    producer.flush()
    block(future)
    with pytest.raises(OutcomeUnknownError, match="got no value"):
        future.result(0)


@pytest.mark.parametrize("is_done", [lambda one: one.done(), lambda one: not one.running()], ids=["done", "running"])
def test_polling_a_value_that_cannot_be_compared_yet_fails_instead_of_hanging(trimmed: Client, is_done) -> None:
    producer = trimmed.producer(id="p", timeout=2)
    producer.send(0)
    future = producer.send(1)
    eventually(lambda: is_done(future), 20)
    with pytest.raises(OutcomeUnknownError, match="got no value"):
        future.result(0)


def test_a_task_that_polls_such_a_value_fails_too(trimmed: Client) -> None:
    async def main() -> None:
        producer = redpaxos.asyncio.Client(trimmed).producer(id="p", timeout=2)
        await producer.send(0)
        future = await producer.send(1)
        await asyncio.to_thread(eventually, future.done, 20)
        with pytest.raises(OutcomeUnknownError, match="got no value"):
            future.result()

    asyncio.run(main())


def test_a_program_may_check_a_value_and_then_pause_while_it_flushes(trimmed: Client, monkeypatch, caplog) -> None:
    monkeypatch.setattr("redpaxos.rpc.producer_queue._HELD_WARNING_SECONDS", 4.5)
    with trimmed.producer(id="p", timeout=2) as producer:
        producer.send(0)
        future = producer.send(1)
        producer.flush()
        assert not future.done()
        eventually(lambda: producer.flush() or "needs its values" in caplog.text, 60)
        for value in range(2, 11):
            producer.send(value)
    assert [entry.value for entry in trimmed.log(None)] == [10]


def test_a_task_may_pause_among_trimmed_values_unless_it_awaits_one(trimmed: Client, monkeypatch, caplog) -> None:
    monkeypatch.setattr("redpaxos.rpc.producer_queue._HELD_WARNING_SECONDS", 2.5)

    async def main() -> None:
        producer = redpaxos.asyncio.Client(trimmed).producer(id="p", timeout=2)
        await producer.send(0)
        future = await producer.send(1)
        await asyncio.to_thread(eventually, lambda: "needs its values" in caplog.text, 60)
        assert not future.done()
        with pytest.raises(OutcomeUnknownError, match="got no value"):
            await asyncio.wait_for(future, 60)

    asyncio.run(main())


def test_the_record_lasts_for_the_window_and_every_use_renews_it(client: Client) -> None:
    send_all(client, range(3), id="p")
    assert 29 * DAY_SECONDS < client.kv.ttl(KEY) <= 30 * DAY_SECONDS
    for values in (range(3), []):
        revision = client.kv.get(KEY).revision
        send_all(client, values, id="p")
        assert client.kv.get(KEY).revision > revision


def test_a_short_lived_producer_without_an_id_leaves_no_key(client: Client) -> None:
    send_all(client, range(3))
    assert not list(client.kv.items("ids/producer/#/"))


@pytest.mark.parametrize("limit", [1, 2, 1000])
def test_a_program_that_lists_or_watches_all_keys_sees_only_its_own(client: Client, limit: int) -> None:
    client.kv.put("a", "1")
    for name in ("p", "q", "r"):
        send_all(client, [1], id=name)
    assert [item.key for item in client.kv.ls(limit=limit, descending=True).items] == ["a"]
    assert client.kv.ls(after="a", limit=limit).items == ()
    client.kv.put("z", "2")
    assert [item.key for item in client.kv.ls(after="a", limit=limit).items] == ["z"]
    assert [item.key for item in client.kv.items()] == ["a", "z"]
    assert [change.key for change in islice(client.kv.watch("", 1, timeout=60), 2)] == ["a", "z"]
    assert [item.key for item in client.kv.txn([], [Range("", after="a", limit=limit)]).results[0].items] == ["z"]
    assert client.kv.delete_prefix("").count == 2
    assert len(list(client.kv.items("ids/producer/#/"))) == 3


def test_records_neither_hide_nor_replace_the_keys_of_a_program(client: Client) -> None:
    client.kv.put("redpaxos/producer/p", "own")
    generators = [client.ids(name) for name in ("producer", "producer/p")]
    assert [each.next() for each in generators] == [1, 1]
    send_all(client, [1], id="p")
    assert [each.next() for each in generators] == [2, 2]
    assert [item.key for item in client.kv.items()] == ["ids/producer/#", "ids/producer/p/#", "redpaxos/producer/p"]


def test_a_full_cluster_keeps_records(client: Client) -> None:
    client.kv.call(SetQuota(1), 10)
    send_all(client, range(3), id="p")
    assert client.kv.get(KEY) is not None


def test_at_the_record_limit_a_producer_warns_and_gets_its_record_later(client: Client, monkeypatch, caplog) -> None:
    monkeypatch.setattr("redpaxos.machines.kv.quota.MIN_RECORD_LIMIT_BYTES", 1)
    client.kv.call(SetQuota(450), 10)
    send_all(client, [0], id="other")
    with client.producer(id="p") as producer:
        producer.send(1).result()
        eventually(lambda: "for hidden records, which is 450 bytes" in caplog.text)
        assert client.kv.get(KEY) is None
        client.kv.put("own", "key")
        client.kv.call(SetQuota(1000), 10)
    assert client.kv.get(KEY) is not None
    assert values_in(client) == [0, 1]


def test_a_damaged_record_stops_the_producer(client: Client) -> None:
    client.kv.put(KEY, "something else")
    with pytest.raises(RejectedError, match="is not a producer's record"):
        send_all(client, [1], id="p")
    assert values_in(client) == []


@pytest.mark.parametrize("earlier", [[], ["other"], ["other"] * 5])
@pytest.mark.parametrize("imported_count", [0, 1])
def test_a_record_that_was_copied_from_another_cluster_is_replaced(
    client: Client, earlier: list[str], imported_count: int
) -> None:
    for value in earlier:
        client.propose(value)
    send_all(client, range(imported_count), id="p")
    with LocalCluster("memory") as nodes:
        other = nodes.connect()
        send_all(other, range(3), id="p")
        for item in other.kv.items("ids/producer/#/"):
            client.kv.put(item.key, item.value)
    assert position(client) == imported_count
    assert client.kv.get(KEY) is None or client.kv.get(KEY).value != item.value
    send_all(client, range(4), id="p")
    assert values_in(client) == [*earlier, *range(4)]


def test_a_producer_that_is_behind_does_not_lower_the_record(client: Client) -> None:
    with client.producer(id="p") as behind:
        behind.send(0).result()
        send_all(client, range(5), id="p")
        record = client.kv.get(KEY)
    assert client.kv.get(KEY) == record


def test_the_survey_finds_the_settings_of_the_nodes() -> None:
    with LocalCluster("memory", settings=Settings(duplicate_window_days=0, value_bytes=1000)) as nodes:
        client = nodes.connect()
        send_all(client, range(3), id="p")
        thread = thread_of(client)
        assert thread.run(survey, thread.engine.connection) == (float("inf"), 1000)
        assert client.kv.ttl(KEY) == float("inf")


def test_values_whose_ids_have_expired_are_recognized(forgetful: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.client.producer._WAITING_COUNT", 10)
    monkeypatch.setattr("redpaxos.rpc.producer_record._CHECKPOINT_COUNT", 4)
    options = {"id": "p", "stream": "ann", "if_version": 0}
    with forgetful.producer(**options) as producer:
        for number in range(100):
            producer.send(number).result()
    await_expiry(forgetful, "p#100")
    for values, error in [([*range(40), "changed", *range(41, 110)], IdUsedError), (range(99), OutcomeUnknownError)]:
        producer = forgetful.producer(**options)
        futures = []
        with pytest.raises(error), producer:
            futures.extend(map(producer.send, values))
        wait(futures)
        assert all(future.exception() for future in futures[40 if error is IdUsedError else 98 :])
    with pytest.raises(IdUsedError, match="different stream"):
        send_all(forgetful, range(110), id="p")
    assert forgetful.end_revision() == 101
    entries = [future.result() for future in send_all(forgetful, range(110), **options)]
    assert [(entry.value, entry.is_repeat) for entry in entries] == [(number, number < 100) for number in range(110)]
    assert [(entry.version, entry.value) for entry in forgetful.log(None)] == [(n + 1, n) for n in range(100, 110)]
    assert position(forgetful, stream="ann") == 110


@pytest.mark.parametrize("is_sent_again", [False, True])
def test_a_digest_that_was_trimmed_away_is_restored_by_sending_the_values(
    forgetful: Client, is_sent_again: bool
) -> None:
    forgetful.propose_many([0, 1, 2], id="p#1")
    with pytest.MonkeyPatch.context() as patch:
        # These nodes would drop the id of a batch that is really trimmed.
        patch.setattr("redpaxos.rpc.producer_record.has_joint_digest", lambda _: True)
        assert position(forgetful) == 3
    if is_sent_again:
        send_all(forgetful, range(3), id="p")
    await_expiry(forgetful, "p#1")
    if is_sent_again:
        send_all(forgetful, range(4), id="p")
    else:
        with pytest.raises(OutcomeUnknownError, match="no digest"):
            send_all(forgetful, range(4), id="p")
    assert position(forgetful) == forgetful.end_revision() - 1 == 3 + is_sent_again


@pytest.mark.parametrize("was_closed", [False, True])
def test_a_record_that_is_older_than_the_window_is_trusted_only_if_its_producer_was_closed(
    forgetful: Client, monkeypatch: pytest.MonkeyPatch, was_closed: bool
) -> None:
    send_all(forgetful, [0], id="p")
    if not was_closed:
        with pytest.raises(KeyboardInterrupt), forgetful.producer(id="p") as producer:  # noqa: PT012
            producer.resume()
            raise KeyboardInterrupt
        forgetful.propose_many([1], id="p#2")
    await_expiry(forgetful, "p#1" if was_closed else "p#2")
    eventually(lambda: forgetful.kv.ttl(KEY) < DAY_SECONDS - 0.5)
    report_window(monkeypatch, 0.5)
    if was_closed:
        assert position(forgetful) == 1
    else:
        with pytest.raises(OutcomeUnknownError, match="at least 1 values"):
            send_all(forgetful, range(3), id="p")
        assert forgetful.end_revision() == 3


def test_an_open_producer_keeps_its_record_and_an_unused_record_expires() -> None:
    with LocalCluster("memory", settings=EXPIRING) as nodes:
        client = nodes.connect()
        with client.producer() as producer:
            producer.send(0).result()
            await_expiry(client, f"{producer.id}#1")
        send_all(client, range(2), id=producer.id)
        assert client.end_revision() == 3
        eventually(lambda: not list(client.kv.items("ids/producer/#/")), 60)


@pytest.mark.server
@pytest.mark.processes
def test_a_producer_resumes_from_a_restored_backup(redis_server, tmp_path) -> None:
    settings = {"duplicate_window_days": 8 / DAY_SECONDS}
    with (
        running(redis_server, tmp_path / "old", **settings) as (_, client),
        client.producer(id="p", timeout=60) as producer,
    ):
        wait([producer.send(number) for number in range(5)])
        await_expiry(client, "p#1")
        producer.send(5).result()
        backup = backup_of(client)
        producer.send(6)
    with running(redis_server, tmp_path / "new") as (_, client):
        restore_backup(client, backup, timeout=60)
        send_all(client, range(8), id="p")
        assert [(entry.revision, entry.value) for entry in client.log(None)] == [(6, 5), (7, 6), (8, 7)]
