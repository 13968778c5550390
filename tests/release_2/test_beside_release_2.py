"""Members change in a cluster with nodes of release 2, as far as those understand it, and in every way after the turn."""

import zipfile
from pathlib import Path

import pytest

from tests.cli.test_member import WAITS, await_voters, loaded, lose_disk, refusal, run
from tests.integration.cluster import Cluster, eventually
from tests.release_1.conftest import Release1

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove, pytest.mark.timeout(300)]

WHEEL = Path(__file__).with_name("redpaxos-0.2.0-py3-none-any.whl")
OLD_CLIENT = """
import redpaxos
with redpaxos.connect({url!r}, cluster="beside") as client:
    client.kv.put("old", "client", timeout=20)
    print(client.decide("colour", "blue", timeout=20).value, len(client.status(timeout=5)))
"""


def test_members_change_before_and_after_the_turn_and_an_old_disk_with_old_code_takes_no_part(redis_server, tmp_path):
    zipfile.ZipFile(WHEEL).extractall(tmp_path / "release-2")
    release_2, old = Release1(tmp_path / "release-2"), {"n1", "n2", "n3", "n5"}

    def inside(node):
        return release_2.prefix if node in old else []

    with Cluster(redis_server, tmp_path / "nodes", name="beside", inside=inside) as cluster:
        cluster.start()
        with loaded(cluster) as (client, await_more):
            await_voters(cluster, 0)
            lose_disk(cluster, "n3")
            cluster.start("n4", options=WAITS)
            assert run(cluster, "member replace n3 n4") == (0, "the members are n1,n2,n4")
            lose_disk(cluster, "n2")
            cluster.start("n5", options=("--replaces", "n2"))
            await_voters(cluster, 2)
            assert "removing a member needs release 3, and the cluster runs as release 2" in refusal(cluster, "member remove n5 --force")

            old_disk = lose_disk(cluster, "n5")
            old.clear()
            cluster.start("n5", options=WAITS)
            assert "under the name n5 again needs release 3" in refusal(cluster, "member replace n5")
            assert cluster.terminate("n1") == 0
            cluster.start("n1")
            assert run(cluster, "member replace n5") == (0, "the members are n1,n4,n5")

            with Cluster(redis_server, tmp_path / "elsewhere", name="beside", inside=lambda node: release_2.prefix) as elsewhere:
                elsewhere.directory.mkdir()
                old_disk.rename(elsewhere.directory / "n5")
                elsewhere.start("n5")
                eventually(lambda: "wire version" in elsewhere.log("n5").read_text())
                await_more(20)
                assert "restarts with members" not in elsewhere.log("n5").read_text()
            eventually(lambda: client.transfer_lead("n5"))
            assert release_2.run(OLD_CLIENT.format(url=cluster.url)).split() == ["green", "6"]
            cluster.kill("n1")
