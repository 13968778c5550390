"""What the status page and `status --watch` report about real nodes that are not participating."""

import shutil

import pytest

from redpaxos.admin.overview import Observer
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.mark.slow
def test_a_silent_member_is_named_and_then_the_command_that_its_new_disk_waits_for(redis_server, tmp_path, monkeypatch):
    monkeypatch.setenv("REDPAXOS_WAITS", "1")
    with Cluster(redis_server, tmp_path, name="observed") as cluster, cluster.client() as client:
        observer = Observer(cluster.name)

        def says(text):
            return any(text in warning for warning in observer.overview(client, 0.2)["warnings"])

        cluster.start_and_settle(client)
        eventually(lambda: [report.get("admitted") for report in client.status()].count(True) == 3)
        cluster.kill("n3")
        eventually(lambda: says("n3 is missing: it does not respond"))
        shutil.rmtree(tmp_path / "n3")
        cluster.start("n3", "n4")
        eventually(lambda: says("run member replace n3"))
        eventually(lambda: says("n4 is waiting to join: run member add n4"))
