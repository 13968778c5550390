"""Jobs, schedulers, producers and consumers continue from what earlier releases have recorded."""

from datetime import UTC, datetime, timedelta

import pytest
from apscheduler.schedulers.background import BackgroundScheduler

from redpaxos.admin.report import read_reports
from redpaxos.apscheduler import JobStore
from redpaxos.once import ResultNotStoredError, once, prune
from tests.helpers.cluster import eventually
from tests.helpers.producers import KEY, position, send_all

pytestmark = [pytest.mark.compatibility, pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def test_no_job_that_release_3_has_finished_runs_again(start_on):
    _, client = start_on(3, "once")
    pay = once(client, key="pay/{order}")(lambda order: "new")
    for order in (7, 8.0, 0.5, "a/#ü", [1, None], {"b": 1, "a": 2}, {1, 2}, {8, 1}, "x" * 991):
        assert pay(order) == "old"
    with pytest.raises(ResultNotStoredError, match=r"could not be stored: JSON cannot hold it, or it is too large$"):
        pay("object")
    assert pay(9) == "new"


def test_a_result_of_release_5_is_reused_and_pruned_only_on_request(start_on):
    _, client = start_on(5, "once")
    job = once(client, key="{name}")(lambda name: "new")
    assert [job("old job"), job("new job")] == ["old", "new"]
    result = prune(client, older_than=0)
    assert (result.pruned_count, result.undated_count) == (1, 1)
    assert prune(client, older_than=3600, undated=True).pruned_count == 1


def test_a_scheduler_continues_a_job_of_release_3(start_on):
    """The job is due each minute of 2099, and release 3 has taken its first run."""
    _, client = start_on(3, "apscheduler")
    store = JobStore(client)
    scheduler = BackgroundScheduler(jobstores={"default": store}, timezone=UTC)
    scheduler.start(paused=True)
    times = [datetime(2099, 1, 1, tzinfo=UTC) + timedelta(minutes=minute) for minute in (0, 1, 1, 2)]
    due = [[job.id for job in store.get_due_jobs(now)] for now in times]
    scheduler.shutdown()
    assert due == [[], ["old"], [], ["old"]]


def test_a_producer_resumes_the_trimmed_work_of_release_7_which_kept_no_record(start_on):
    _, client = start_on(7, "producer")
    assert client.kv.get(KEY) is None
    assert position(client) == 1500
    send_all(client, range(1600), id="p")
    assert [entry.value for entry in client.log(None)] == list(range(1199, 1600))
    assert client.kv.get(KEY) is not None


def test_the_records_with_which_release_8_has_filled_the_quota_leave_it(start_on):
    """The quota is 1,000 bytes, and the producers a, b and c have sent their names."""

    def await_reports(field, value):
        eventually(lambda: [getattr(each, field) for each in read_reports(client.status(timeout=5))] == [value] * 3)

    cluster, client = start_on(8, "records")
    await_reports("state_bytes", 0)
    for name in "ad":
        send_all(client, [name], id=name)
    client.kv.put("colour", "blue")
    cluster.kill("n1")
    cluster.start("n1")
    await_reports("state_bytes", 266)
    records = list(client.kv.items("ids/producer/#/"))
    assert len(records) == 4
    await_reports("record_bytes", sum(len(item.key) + len(item.value) + 256 for item in records))
    assert [entry.value for entry in client.log(None)] == list("abcd")


@pytest.mark.parametrize("release", [9, 13, 14])
def test_a_consumer_continues_from_its_positions_and_keeps_its_parked_stream(start_on, release):
    """Three streams have the values 0 to 14 in turn. A worker got those below 12, and failed at 4."""
    _, client = start_on(release, "consumer")
    kitchen, handled = client.consumer("kitchen"), []
    assert [(each.stream, each.error) for each in kitchen.status().parked] == [("order/1", "ValueError: sour")]
    assert kitchen.retry() == 1
    kitchen.run(lambda entry: handled.append(entry.value), follow=False)
    assert sorted(handled) == [4, 7, 10, 12, 13, 14]
