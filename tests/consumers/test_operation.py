"""Retention, quotas, backups, the status page, and what a consumer costs."""

import pytest

from redpaxos import RejectedError, TrimmedError
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.saving import save
from redpaxos.admin.backup.source import take_backup
from redpaxos.admin.overview import Observer
from redpaxos.admin.report import read_reports
from redpaxos.consumers.fresh import Fresh
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import SHARD_COUNT
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.machines.kv.old_consumers import OLD_RECORD, OldRecord, OldShard
from redpaxos.protocol.messages.keys import SetQuota, encode
from redpaxos.testing import LocalCluster
from tests.consumers.workers import failing


@pytest.mark.parametrize("settings", [{"retention_entries": 1}, {"retention_bytes": 1}, {"retention_days": 1e-6}])
@pytest.mark.slow
def test_retention_waits_for_a_parked_stream_and_the_overview_says_so(workers, client):
    workers.drain()
    for _ in range(3):
        workers.append(5)
    workers.drain(failing(4), attempts=1)
    workers.until(lambda _: client.first_revision() > 1)
    assert client.first_revision() == 4
    overview = Observer("test").overview(client)
    assert any("waits for these consumers: billing" in warning for warning in overview["warnings"])
    (card,) = overview["work"]["consumers"]
    assert card["figures"] == {"workers": 0, "lag": 0, "waiting": 0, "parked": 1, "behind them": 2, "next revision": 4}
    row = {"state": "parked", "stream": "order/3", "revision": 4, "detail": "ValueError", "behind": 2}
    assert card["streams"] == [row]
    (watched,) = Observer("test", shows_values=True).overview(client)["work"]["consumers"]
    assert watched["streams"] == [row | {"detail": "ValueError: declined"}]


def test_only_a_forced_trim_overtakes_a_consumer(workers, client):
    workers.drain()
    workers.append(5)
    with pytest.raises(RejectedError, match="billing"):
        client.trim(3)
    client.trim(3, force=True)
    with pytest.raises(TrimmedError):
        workers.drain()
    workers.billing.delete()
    workers.drain()
    assert len(workers.calls) == 3


def test_a_worker_passes_a_long_run_of_other_entries(workers, client):
    workers.start(prefix="order/")
    workers.until(lambda status: status.workers)
    for _ in range(5):
        client.stream("other").append(*range(1000))
    workers.check()
    workers.append(2)
    workers.check()
    with pytest.raises(RejectedError, match="has the prefix"):
        workers.drain(prefix="other")


def test_at_the_record_limit_only_creation_is_refused(workers, client, monkeypatch):
    monkeypatch.setattr("redpaxos.machines.kv.quota.MIN_RECORD_LIMIT_BYTES", 1)
    workers.drain()
    client.kv.call(SetQuota(1), 60)
    with pytest.raises(RejectedError, match="quota"):
        client.consumer("new").run(print, follow=False)
    workers.append(5, 2)
    workers.drain(failing(3), attempts=1)
    workers.billing.retry()
    workers.drain()
    workers.check()
    workers.billing.delete()


def test_a_backup_of_a_running_consumer_resumes(workers, nodes, client, tmp_path):
    workers.append(3, 2)
    workers.start(failing(3), attempts=1)
    workers.until(lambda status: not status.lag)
    take_backup(client, nodes.name, tmp_path / "backup")
    with LocalCluster("memory", members=["n1"]) as restored, (tmp_path / "backup").open("rb") as file:
        other, seen = restored.connect(), []
        restore_backup(other, BackupFile(file))
        assert other.consumer("billing").retry() == 1
        other.consumer("billing").run(seen.append, follow=False)
    assert [entry.revision for entry in seen] == [3, 4]


@pytest.mark.parametrize("thousands", [1, 10])
@pytest.mark.slow
def test_buffered_entries_and_stored_bytes_do_not_grow_with_the_streams(client, monkeypatch, thousands):
    def add_page(fresh, *page, add=Fresh.add_page, **options):
        add(fresh, *page, **options)
        buffered.append(len(fresh.entries))

    buffered = []
    monkeypatch.setattr(Fresh, "add_page", add_page)
    for batch in range(thousands):
        client.append_to_streams({f"{batch}/{number}": [0] for number in range(1000)})
    client.consumer("billing").run(lambda entry: None, follow=False)
    assert max(buffered) <= 2000
    assert sum(len(item.value) for item in client.kv.items(CONSUMER_PREFIX)) < 2000


@pytest.mark.parametrize("settings", [{"retention_entries": 1}])
def test_a_backup_keeps_the_entries_that_a_consumer_passes_meanwhile(workers, nodes, client, tmp_path, monkeypatch):
    def has_retention_decided(_):
        holding = [name for report in read_reports(client.status()) for name in report.holding_consumers]
        return client.first_revision() > 1 or (holding and "billing" not in holding)

    def catch_up_and_save(*arguments, **options):
        workers.drain()
        workers.until(has_retention_decided)
        return save(*arguments, **options)

    workers.drain()
    workers.append(5)
    monkeypatch.setattr("redpaxos.admin.backup.source.save", catch_up_and_save)
    take_backup(client, nodes.name, tmp_path / "backup")
    with LocalCluster("memory", members=["n1"]) as restored, (tmp_path / "backup").open("rb") as file:
        other, seen = restored.connect(), []
        restore_backup(other, BackupFile(file))
        other.consumer("billing").run(seen.append, follow=False)
        assert [status.name for status in client.consumers() + other.consumers()] == ["billing"] * 2
    assert len(seen) == 5


def test_a_new_consumer_begins_after_a_trim_that_crosses_its_creation(workers, client, monkeypatch):
    create = ConsumerKeys.create
    monkeypatch.setattr(ConsumerKeys, "create", lambda *arguments: (create(*arguments), client.trim(4, force=True)))
    workers.append(1, 5)
    workers.drain()
    assert [call.version for call in workers.calls] == [4, 5]


def test_a_migration_keeps_the_position_and_the_key_that_shows_the_consumer(workers, client):
    key = CONSUMER_PREFIX + "billing" + OLD_RECORD
    workers.append(1, 3)
    client.kv.put(key, encode(OldRecord("", [OldShard(3)] * SHARD_COUNT)))
    workers.drain()
    assert ([call.version for call in workers.calls], client.kv.get(key).value) == ([3], b"")


def test_an_old_consumer_can_be_deleted_without_room_for_its_conversion(client, monkeypatch):
    key = CONSUMER_PREFIX + "billing" + OLD_RECORD
    client.kv.put(key, encode(OldRecord("", [OldShard(3)] * SHARD_COUNT)))
    monkeypatch.delattr(ConsumerKeys, "_migrate")
    client.consumer("billing").delete()
    assert client.kv.get(key) is None
