"""No stored error quotes an erased or trimmed value."""

import asyncio

import pytest
from msgspec.structs import replace

import redpaxos.asyncio
from redpaxos import GiveUp, NotDoneError, Retry
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import STREAM_KEYS
from tests.helpers.cluster import eventually

REDACTED = "ValueError: <erased>"


def quote(entry):
    raise ValueError(entry.value)


def errors(workers):
    return [each.error for each in workers.status().parked]


def test_an_erasure_resumes_only_its_own_streams(workers, client):
    client.append_to_streams({"ann": ["secret", "next"], "bob": ["secret"], "eve": ["twelve"]})
    workers.drain(quote, attempts=1)
    client.erase([1])
    assert errors(workers) == ["ValueError: secret", "ValueError: twelve"]
    asyncio.run(redpaxos.asyncio.Client(client).stream("bob").erase())
    assert errors(workers) == ["ValueError: twelve"]
    workers.drain(retry_parked=None)
    assert [(call.stream, call.version) for call in workers.calls] == [("ann", 2)]


def test_an_abandoned_call_stays_marked_as_such(workers, client, released):
    workers.append(1)
    workers.drain(lambda entry: released.wait(60), time_limit=0.05)
    client.erase([1])
    assert "may still be running" in errors(workers)[0]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_worker_stores_no_message_for_an_entry_that_is_trimmed_during_its_call(workers, client, is_async):
    client.stream("ann").append("secret")
    workers.drain(lambda entry: (client.trim(2, force=True), quote(entry)), attempts=1, is_async=is_async)
    assert errors(workers) == [REDACTED]


@pytest.mark.parametrize("error", [GiveUp("secret"), GiveUp(), Retry(after=3600), ValueError("secret")], ids=repr)
@pytest.mark.parametrize("when", ["during its call", "beside the worker", "without a worker"])
def test_an_erased_entry_is_passed_whatever_has_set_its_stream_aside(workers, client, error, when):
    def handle(entry):
        if entry.version == 1:
            if when == "during its call":
                client.erase([1])
            raise error

    client.stream("ann").append("secret", "next")
    options = {"attempts": 1 + isinstance(error, Retry), "retry_parked": None}
    worker = workers.start(handle, **options)
    if when != "during its call":
        eventually(lambda: any(each.parked or each.waiting for each in client.consumers()), 60)
        if when == "without a worker":
            workers.stop(worker)
        client.erase([1])
        workers.start(handle, **options)
    eventually(lambda: [call.version for call in workers.calls] == [2], 60)
    assert errors(workers) == []


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_consumer_may_change_during_an_erasure(workers, client, monkeypatch, caplog, is_deleted):
    def write_second(*arguments):
        monkeypatch.setattr(ConsumerKeys, "edit_keys", write)
        if is_deleted:
            workers.billing.delete()
        else:
            workers.billing.skip(2)
        return write(*arguments)

    workers.append(2)
    workers.drain(quote, attempts=1)
    write = ConsumerKeys.edit_keys
    monkeypatch.setattr(ConsumerKeys, "edit_keys", write_second)
    client.erase([1])
    assert [each.error for status in client.consumers() for each in status.parked] == []
    assert "until a wipe" not in caplog.text


@pytest.mark.slow
def test_a_wipe_removes_the_messages_that_a_trim_or_an_outage_has_left(workers, client, monkeypatch, caplog):
    def fail(*_):
        raise NotDoneError("no leader")

    workers.append(3)
    workers.drain(quote, attempts=1)
    client.trim(2, force=True)
    with monkeypatch.context() as patch:
        patch.setattr(ConsumerKeys, "edit_keys", fail)
        client.erase([2])
        with pytest.raises(NotDoneError, match="the wipe is incomplete"):
            client.wipe()
    assert "until a wipe" in caplog.text
    client.wipe()
    assert errors(workers) == [REDACTED, "ValueError: 0"]


@pytest.mark.slow
def test_a_message_that_is_about_to_be_stored_does_not_outlast_a_wipe(workers, client, monkeypatch):
    def write_late(*arguments):
        monkeypatch.setattr(ConsumerKeys, "write_keys", write)
        client.erase([1])
        client.wipe()
        return write(*arguments)

    write = ConsumerKeys.write_keys
    monkeypatch.setattr(ConsumerKeys, "write_keys", write_late)
    workers.append(1)
    workers.drain(quote, attempts=1)
    assert errors(workers) == []


def test_a_stream_that_is_both_in_the_record_and_in_a_key_is_redacted_in_both(workers, client):
    client.append_to_streams({"ann": ["secret", "next"]})
    workers.drain(quote, attempts=1)
    keys = ConsumerKeys(client.kv, "billing")
    stored, _ = keys.read(60)
    (key,) = keys.named_keys(stored.record, ["ann"], 60)
    assert keys.edit_record(stored, {"ann": replace(key.straggler, count=0)}, 60)  # As after a crash in a commit.
    client.erase([1])
    (key,) = keys.named_keys(stored.record, ["ann"], 60)
    assert [key.straggler.error, keys.read(60)[0].record.unsaved["ann"].error] == ["", ""]


def test_an_erasure_removes_the_keys_that_an_old_client_has_left_of_a_consumer(workers, client):
    client.append_to_streams({"ann": ["secret"], "bob": ["twelve"]})
    workers.drain(quote, attempts=1)
    client.consumer("audit").run(quote, attempts=1, follow=False)
    audit = ConsumerKeys(client.kv, "audit")
    client.kv.delete_prefix(audit.root + "/")
    client.erase([1])
    assert [item.key.startswith(f"{STREAM_KEYS}billing/") for item in client.kv.items(STREAM_KEYS)] == [True, True]
