"""A backup that succeeds has every entry that the log had at the moment of its keys."""

import io
from contextlib import contextmanager

import pytest

from redpaxos import NotDoneError
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.replica.execution.backup_holds import BackupHolds
from redpaxos.testing import LocalCluster
from tests.helpers.backup_checker import Payments, at_stage
from tests.helpers.cluster import eventually
from tests.helpers.retention import NO_WINDOW, PURGING, await_removal, truncate

pytestmark = pytest.mark.slow


@contextmanager
def paying(**settings):
    with LocalCluster("memory", members=["n1"], settings=PURGING | settings) as nodes:
        payments = Payments(nodes.connect(timeout=60), settings.get("retention_entries"))
        payments.append(10)
        yield nodes, payments


def backup_with(client, stage, action):
    take_backup(client, "test", file := io.BytesIO(), timeout=60, progress=at_stage(stage, action))
    return BackupFile(file)


def overtake(payments):
    """Wait until every entry so far is trimmed, and truncate the log so that their slots can be removed."""
    end = payments.client.end_revision()
    eventually(lambda: payments.client.first_revision() >= end, 60)
    truncate(payments.client)


@pytest.mark.parametrize("settings", [{}, {"retention_entries": 20, **NO_WINDOW}], ids=["trims", "retention"])
def test_backups_equal_the_cluster_at_their_moments_while_the_log_is_trimmed(settings):
    stages = "reading streams", "saving keys", "saving log entries"
    with paying(**settings) as (_, payments), payments.running():
        backups = [backup_with(payments.client, stage, lambda: overtake(payments)) for stage in stages]
    for backup in backups:
        payments.check(backup)
    with LocalCluster("memory", members=["n1"]) as restored:
        assert restore_backup(restored.connect(), backups[-1], timeout=60)


def test_a_backup_is_complete_or_fails_if_its_node_restarts():
    def trim_and_restart():
        payments.trim()
        nodes.stop("n1")
        nodes.start("n1")
        eventually(lambda: payments.client.first_revision() > 1)

    with paying() as (nodes, payments), pytest.raises(NotDoneError, match="a trim has deleted entries"):
        payments.check(backup_with(payments.client, "saving log entries", trim_and_restart))


def test_a_backup_is_complete_or_fails_if_its_pause_ends(monkeypatch):
    def trim_and_purge():
        monkeypatch.setattr(BackupHolds, "is_purge_paused", lambda *_: False)
        nodes.publish({"value": "without an id"})
        eventually(lambda: payments.client.end_revision() == 32)
        payments.append()
        payments.trim()
        await_removal(payments.client, 31)

    with paying() as (nodes, payments), pytest.raises(NotDoneError, match="a trim has deleted entries"):
        payments.check(backup_with(payments.client, "saving keys", trim_and_purge))


def test_an_interrupted_backup_lets_the_purge_continue(monkeypatch):
    def interrupt():
        raise KeyboardInterrupt

    monkeypatch.setattr("redpaxos.replica.requests.backups._ABANDON_SECONDS", 3600)
    with paying() as (nodes, payments):
        nodes.publish({"value": "without an id"})
        eventually(lambda: payments.client.end_revision() == 32)
        with pytest.raises(KeyboardInterrupt):
            backup_with(payments.client, "saving keys", interrupt)
        payments.append()
        payments.trim()
        await_removal(payments.client, 31)
