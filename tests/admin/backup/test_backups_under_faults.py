"""Overlapping and killed backup commands, beside a writer, retention, and killed nodes or actors."""

import random
import subprocess
import sys
import time

import pytest

from redpaxos.admin.backup.chain import open_backup
from tests.helpers.backup_checker import Payments
from tests.helpers.cluster import ACTORS, NODES, Cluster, eventually
from tests.helpers.retention import NO_WINDOW, PURGING

pytestmark = [pytest.mark.prove, pytest.mark.server, pytest.mark.processes, pytest.mark.timeout(600)]

RETAINED_COUNT = 300


@pytest.mark.parametrize(
    ("layout", "victims"),
    [(NODES, ("n1", "n2", "n1", "n3")), (ACTORS, ("p1", "p2", "l1", "n1"))],
    ids=[NODES, ACTORS],
)
def test_every_file_in_the_directory_equals_the_cluster_at_its_moment(redis_server, tmp_path, layout, victims):
    def back_up(*options):
        address = ["--cluster", cluster.name, "--redis", cluster.url]
        return subprocess.Popen([sys.executable, "-m", "redpaxos", "backup", folder, "--keep", "2", *address, *options])

    choose = random.Random(0)
    folder = tmp_path / "backups"
    folder.mkdir()
    with Cluster(redis_server, tmp_path, name=f"faulty-{layout}", layout=layout) as cluster, cluster.client() as client:
        cluster.configure(retention_entries=RETAINED_COUNT, **PURGING, **NO_WINDOW)
        cluster.start()
        cluster.leader(client)
        payments = Payments(client, RETAINED_COUNT)
        payments.append(RETAINED_COUNT // 2)
        for victim in victims:
            with payments.running():
                commands = [back_up(), back_up("--incremental"), back_up("--incremental")]
                eventually(lambda each=commands[0]: any(folder.glob(".*/.*")) or each.poll() is not None, 120)
                choose.choice(commands).kill()
                time.sleep(choose.random() / 10)
                cluster.kill(victim)
                assert {command.wait() for command in commands} <= {0, 4, -9}
                assert [back_up("--incremental").wait() for _ in range(2)] == [0, 0]
            cluster.start(victim)
            for node in cluster.replicas:
                client.kv.get("position", node=node, timeout=120)
            assert any(folder.glob("*.increment"))
            for path in folder.glob(f"{cluster.name}-*"):
                with path.open("rb") as file:
                    payments.check(open_backup(file))
