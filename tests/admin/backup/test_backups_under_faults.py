"""Overlapping and killed backup commands, beside a writer, retention, and nodes of two releases that are killed."""

import random
import subprocess
import sys
import time

import pytest

from redpaxos.admin.backup.chain import open_backup
from tests.helpers.backup_checker import Payments
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.retention import NO_WINDOW, PURGING

pytestmark = [pytest.mark.prove, pytest.mark.server, pytest.mark.processes, pytest.mark.timeout(600)]

RETAINED_COUNT = 300


def test_every_file_in_the_directory_equals_the_cluster_at_its_moment(redis_server, releases, tmp_path):
    def back_up(*options):
        address = ["--cluster", cluster.name, "--redis", cluster.url]
        return subprocess.Popen([sys.executable, "-m", "redpaxos", "backup", folder, "--keep", "2", *address, *options])

    choose = random.Random(0)
    folder = tmp_path / "backups"
    folder.mkdir()
    versions = {"n1": None, "n2": releases[9], "n3": releases[9]}
    with Cluster(redis_server, tmp_path, name="faulty-backups") as cluster, cluster.client() as client:
        cluster.configure(retention_entries=RETAINED_COUNT, **PURGING, **NO_WINDOW)
        for node, release in versions.items():
            cluster.start(node, release=release)
        cluster.leader(client)
        payments = Payments(client, RETAINED_COUNT)
        payments.append(RETAINED_COUNT // 2)
        for victim in ("n1", "n2", "n1", "n3"):
            with payments.running():
                commands = [back_up(), back_up("--incremental"), back_up("--incremental")]
                eventually(lambda each=commands[0]: any(folder.glob(".*/.*")) or each.poll() is not None, 120)
                choose.choice(commands).kill()
                time.sleep(choose.random() / 10)
                cluster.kill(victim)
                assert {command.wait() for command in commands} <= {0, 4, -9}
                assert [back_up("--incremental").wait() for _ in range(2)] == [0, 0]
            cluster.start(victim, release=versions[victim])
            client.kv.get("position", node=victim, timeout=120)
            assert any(folder.glob("*.increment"))
            for path in folder.glob(f"{cluster.name}-*"):
                with path.open("rb") as file:
                    payments.check(open_backup(file))
