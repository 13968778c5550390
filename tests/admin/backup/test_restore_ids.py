"""`restore --ids-above` makes ids() continue above the operator's bound, also if the restore is interrupted."""

import io
from contextlib import contextmanager

import pytest
from click.testing import CliRunner

from redpaxos import RejectedError
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.cli import cli
from tests.helpers.cluster import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


@contextmanager
def running(redis_server, directory, **options):
    with Cluster(redis_server, directory, ("n1",), directory.name) as cluster, cluster.client() as client:
        cluster.start(**options)
        cluster.leader(client)
        yield cluster, client


def run(cluster, *words):
    return CliRunner().invoke(cli, [*map(str, words), "--cluster", cluster.name, "--redis", cluster.url])


@pytest.fixture
def path(redis_server, tmp_path):
    """A backup in which the generator "known" has issued 3."""
    with running(redis_server, tmp_path / "old") as (cluster, client):
        assert [client.ids("known").next() for _ in range(3)] == [1, 2, 3]
        assert run(cluster, "backup", tmp_path / "backup").exit_code == 0
    return tmp_path / "backup"


def test_ids_continue_above_a_valid_bound_while_fencing_tokens_jump(redis_server, tmp_path, path):
    with running(redis_server, tmp_path / "new") as (cluster, client):
        for bound, code, text in [(-1, 2, "--ids-above"), (2, 3, "already issued 3"), (2**64, 3, "whole number")]:
            result = run(cluster, "restore", path, "--ids-above", bound)
            assert (result.exit_code, text in result.output) == (code, True), result.output
        for bound in (True, 5.0, "5"):
            with pytest.raises(RejectedError, match="whole number"):
                restore_backup(client, BackupFile(io.BytesIO(path.read_bytes())), ids_above=bound)
        assert client.kv.ls().revision == 0
        assert [run(cluster, "restore", path, "--ids-above", bound).exit_code for bound in (50, 50, 60)] == [0, 0, 3]
        assert "ids_above" in run(cluster, "log", "slots").output
        assert [client.ids(name).next() for name in ("known", "later", "known")] == [51, 51, 52]
        assert client.kv.put("colour", "blue").revision > 2**32


@pytest.mark.parametrize(("first", "options"), [(50, ()), (None, ("--ids-above", 50)), (3, ("--ids-above", 50))])
def test_a_resumed_restore_uses_the_last_bound_that_was_given(redis_server, tmp_path, path, first, options):
    def interrupt(stage, *_):
        if stage == "verifying keys":
            raise KeyboardInterrupt

    with running(redis_server, tmp_path / "new") as (cluster, client):
        with pytest.raises(KeyboardInterrupt):
            restore_backup(client, BackupFile(io.BytesIO(path.read_bytes())), ids_above=first, progress=interrupt)
        cluster.kill("n1")
        cluster.start()
        cluster.leader(client)
        assert run(cluster, "restore", path, *options).exit_code == 0
        assert client.ids("known").next() == 51
