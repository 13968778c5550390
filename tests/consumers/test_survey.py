"""The outlines of consumers agree with their full status, and cost a bounded number of keys."""

import pytest

from redpaxos import GiveUp, Retry
from redpaxos.consumers import survey
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.survey import LISTED_COUNT, Survey


@pytest.fixture
def outlines(client):
    """A function that takes the next survey, and returns its outlines by name."""
    own = Survey()
    return lambda: {each.status.name: each for each in own.outlines(client.kv, client._log_reader, 60)}  # noqa: SLF001


def fail(entry):
    raise Retry(after=3600) if entry.value == "later" else GiveUp("declined")


def leave_failed(client, name, values):
    client.stream(name).append(*values)
    client.consumer(name).run(fail, prefix=name, unordered=True, follow=False)


def test_an_outline_has_the_first_streams_of_the_status_and_counts_all(client, outlines):
    leave_failed(client, "mails", ["bad", "later", "bad"] * 40)
    outline = outlines()["mails"]
    status = client.consumer("mails").status()
    assert (outline.parked_count, outline.waiting_count, outline.is_complete) == (80, 40, True)
    assert outline.status.parked == status.parked[:LISTED_COUNT]
    assert outline.status.waiting == status.waiting[:LISTED_COUNT]
    assert (outline.status.lag, outline.status.next_revision) == (status.lag, status.next_revision)
    client.consumer("mails").skip_all()
    assert (outlines()["mails"].parked_count, outlines()["mails"].status.parked) == (0, [])


def test_each_survey_reads_few_keys_and_no_consumer_or_waiting_stream_is_left_out(client, outlines, monkeypatch):
    leave_failed(client, "first", ["bad"] * 640 + ["later"])
    for name in ("second", "third"):
        leave_failed(client, name, ["bad"] * 64)
    read = []
    stream_keys = ConsumerKeys.stream_keys
    monkeypatch.setattr(survey, "_KEY_COUNT", 30)
    monkeypatch.setattr(ConsumerKeys, "stream_keys", lambda *given: [read.append(k) or k for k in stream_keys(*given)])
    for _ in range(3):
        read.clear()
        found = outlines()
        assert 0 < len(read) <= 30
    assert {name: each.parked_count for name, each in found.items()} == {"first": 640, "second": 64, "third": 64}
    assert [len(each.status.parked) for each in found.values()] == [LISTED_COUNT] * 3
    assert [each.revision for each in found["first"].status.waiting] == [641]


def test_an_outline_says_while_it_has_yet_to_count_some_waiting_streams(client, outlines, monkeypatch):
    leave_failed(client, "mails", ["later"] * 64)
    monkeypatch.setattr(survey, "_KEY_COUNT", 32)
    first, second = (outlines()["mails"] for _ in range(2))
    assert [(each.waiting_count, each.is_complete) for each in (first, second)] == [(32, False), (64, True)]


def test_only_unhandled_entries_of_its_own_prefix_are_a_backlog(client, workers, outlines):
    workers.append(3)
    workers.drain(prefix="order/")
    client.stream("other").append(1, 2)
    assert (outlines()["billing"].status.lag, outlines()["billing"].has_backlog) == (2, False)
    workers.append(1)
    assert outlines()["billing"].has_backlog
    workers.drain(prefix="order/")
    assert not outlines()["billing"].has_backlog


@pytest.mark.parametrize("options", [{}, {"batch": 7}, {"concurrency": 4}, {"unordered": True}, {"serial": True}])
def test_the_handled_entries_are_counted_across_workers(client, workers, outlines, options):
    for total in (60, 120):
        workers.append(20, 3)
        client.stream("other").append(1, 2)
        workers.drain(prefix="order/", **options)
        assert outlines()["billing"].handled_count == total
