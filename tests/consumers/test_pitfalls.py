"""A run that would silently do nothing, or do harm, gets one warning that names the remedy."""

import asyncio
from concurrent.futures import Future

import pytest

import redpaxos.asyncio
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import SHARD_COUNT, Record, Shard
from tests.helpers.cluster import eventually

both_clients = pytest.mark.parametrize("is_async", [False, True])


def run(consumer, *, is_async, handler=None, **options):
    if is_async:
        handler = handler or (lambda entry: asyncio.sleep(0))
        asyncio.run(redpaxos.asyncio.Consumer(consumer).run(handler, follow=False, **options))
    else:
        consumer.run(handler or id, follow=False, **options)


def finished_future(entry):
    future = Future()
    future.set_result(None)
    return future


@both_clients
def test_a_run_after_a_stop_warns_once(workers, caplog, is_async):
    workers.append(1)
    run(workers.billing, is_async=is_async, handler=lambda entry: workers.billing.stop())
    assert "stop()" not in caplog.text
    for _ in range(2):
        run(workers.billing, is_async=is_async)
    assert caplog.text.count("get a new object from client.consumer()") == 1


@pytest.mark.parametrize(
    ("handler", "options", "count"),
    [
        (id, {"concurrency": 2}, 1),
        (id, {"time_limit": 60}, 1),
        (id, {"concurrency": 1}, 0),
        (lambda entry: asyncio.sleep(0), {"concurrency": 2}, 0),
        (finished_future, {"time_limit": 60}, 0),
    ],
)
def test_asyncio_warns_if_its_options_cannot_affect_a_plain_function(workers, caplog, handler, options, count):
    workers.append(3)
    run(workers.billing, is_async=True, handler=handler, **options)
    assert caplog.text.count("use `async def`") == count


@both_clients
def test_an_asterisk_is_refused_unless_a_stream_has_it_or_the_consumer_exists(workers, client, caplog, is_async):
    workers.append(3)
    with pytest.raises(redpaxos.RejectedError, match="use 'order/'"):
        run(workers.billing, is_async=is_async, prefix="order/*")
    assert client.consumers() == []
    client.stream("order/*/1").append(0)
    run(workers.billing, is_async=is_async, prefix="order/*")
    assert "wildcard" not in caplog.text
    ConsumerKeys(client.kv, "audit").create(Record("cart/*", [Shard(1)] * SHARD_COUNT), 60)  # As 0.14 allowed.
    run(client.consumer("audit"), is_async=is_async, prefix="cart/*")
    assert "use 'cart/', after `redpaxos consumer del audit`" in caplog.text


@pytest.mark.parametrize("method", ["log", "entries", "streams"])
def test_a_read_warns_of_an_asterisk_only_if_nothing_matches(client, caplog, method):
    client.append_to_streams({"order/1": [0], "star*": [0]})
    assert [len(list(getattr(client, method)(prefix=each))) for each in ("star*", "other/", "order/*")] == [1, 0, 0]
    assert caplog.text.count("wildcard") == caplog.text.count("use 'order/'") == 1


def test_a_follower_warns_of_an_asterisk_before_it_waits(client, caplog):
    async def main():
        first = asyncio.ensure_future(anext(redpaxos.asyncio.Client(client).log(prefix="*", follow=True)))
        await asyncio.to_thread(eventually, lambda: "leave the prefix out" in caplog.text, 60)
        await asyncio.to_thread(client.stream("*").append, "found")
        return await first

    assert asyncio.run(main()).value == "found"
    assert caplog.text.count("wildcard") == 1


@pytest.mark.parametrize(
    "prefix",
    ['"order/"', "'order/*'", "`order/`", " order/", "order/\r", "\ufefforder/", "order/\xa0", "\u201corder/\u201d"],
    ids=ascii,
)
def test_stray_characters_are_refused_only_if_nothing_matches(workers, client, prefix):
    workers.append(3)
    with pytest.raises(redpaxos.RejectedError, match=r"has matched nothing.*use 'order/'"):
        run(workers.billing, is_async=False, prefix=prefix)
    assert client.consumers() == []
    client.stream(f"{prefix}1").append(0)
    run(workers.billing, is_async=False, prefix=prefix)


@pytest.mark.parametrize("prefix", ["", "order/", "chef's order/", "café/"])
def test_a_plausible_prefix_may_match_nothing(workers, caplog, prefix):
    run(workers.billing, is_async=False, prefix=prefix)
    assert "prefix" not in caplog.text


def test_a_prefix_of_a_stream_whose_entries_are_trimmed_is_accepted(workers, client):
    client.append_to_streams({"star*/1": ["old"]})
    client.trim(2)
    workers.drain(prefix="star*")
    assert workers.status().prefix == "star*"
