"""A restore names the hidden data that is in its way."""

import pytest

from redpaxos import RejectedError
from redpaxos.admin.backup import restore
from redpaxos.admin.backup.blank import require_blank
from redpaxos.machines.kv.hidden import RECORD_PREFIX
from redpaxos.testing import LocalCluster
from tests.admin.backup.backup_samples import SAVED


@pytest.fixture
def client():
    with LocalCluster("memory", members=["n1"]) as nodes:
        yield nodes.connect(timeout=60)


@pytest.mark.parametrize("is_after_check", [False, True])
def test_an_early_consumer_is_named_with_a_remedy_that_works(client, monkeypatch, is_after_check):
    def check_and_start(*arguments):
        require_blank(*arguments)
        client.consumer("billing").run(print, follow=False)

    with monkeypatch.context() as patch:
        if is_after_check:
            patch.setattr(restore, "require_blank", check_and_start)
        else:
            client.consumer("billing").run(print, follow=False)
        with pytest.raises(RejectedError, match=r"\(consumer 'billing'\): stop the workers.*consumer del"):
            restore.restore_backup(client, SAVED, timeout=60)
    client.consumer("billing").delete()
    assert restore.restore_backup(client, SAVED, timeout=60)


def test_deleting_a_consumer_is_not_advised_if_other_data_would_remain(client):
    client.consumer("billing").run(print, follow=False)
    client.kv.put(f"{RECORD_PREFIX}upload", "")
    with pytest.raises(RejectedError, match=r"\(records of producers or imports, consumer 'billing'\): restore into"):
        restore.restore_backup(client, SAVED, timeout=60)
