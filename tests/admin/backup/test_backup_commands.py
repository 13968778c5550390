"""The commands `backup` and `restore` on a real node: exit codes, hidden keys and ids."""

import pytest

from redpaxos.admin.backup.file import KeyRecord
from redpaxos.protocol.messages.keys import Restore
from tests.helpers.member_changes import run
from tests.helpers.producers import send_all
from tests.helpers.retention import backup_of, opened, running

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def test_a_write_during_a_restore_is_not_done_and_a_read_does_not_report_a_missing_key(redis_server, tmp_path):
    with running(redis_server, tmp_path / "restoring") as (cluster, client):
        client.kv.call(Restore("backup", 0), 30)
        assert run(cluster, "kv put colour red --timeout 3")[0] == 4
        assert run(cluster, "kv get colour --timeout 1")[0] == 4
        client.kv.call(Restore("backup", 1, is_last=True), 30)
        assert client.kv.get("colour") is None


def test_a_backup_counts_only_the_keys_of_the_program(redis_server, tmp_path):
    with running(redis_server, tmp_path / "counted") as (cluster, client):
        client.kv.put("colour", "blue")
        send_all(client, range(1500), id="upload", timeout=30)
        client.consumer("billing").run(lambda entry: None, follow=False)
        code, said = run(cluster, f"backup {tmp_path / 'backup'} --timeout 30")
        assert (code, said.split(",")[0]) == (0, "saved: keys 1")
        assert opened(tmp_path / "backup").count(KeyRecord) == 5, "with one of the producer, and three of the consumer"
        with client.lock("door"):
            assert backup_of(client).summary.ephemeral_keys_left_out == 1


def test_ids_jump_after_every_restore(redis_server, tmp_path):
    with running(redis_server, tmp_path / "issuing") as (cluster, client):
        assert client.ids("known").next(timeout=20) == 1
        assert run(cluster, f"backup {tmp_path / 'file'} --timeout 20")[0] == 0
        issued = {name: client.ids(name).next(timeout=20) for name in ("known", "later")}
    for number in range(2):
        with running(redis_server, tmp_path / f"jumping-{number}") as (cluster, client):
            assert run(cluster, f"restore {tmp_path / 'file'} --timeout 20")[0] == 0
            for name, last in issued.items():
                issued[name] = client.ids(name).next(timeout=20)
                assert issued[name] > last
