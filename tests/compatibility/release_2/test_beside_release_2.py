"""With release 2 nodes, only the membership changes that they support work. After finalization, all do."""

import pytest

from tests.helpers.cluster import Cluster, eventually
from tests.helpers.member_changes import WAITS, await_voters, loaded, lose_disk, refusal, run

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove, pytest.mark.timeout(300)]


def test_members_change_before_and_after_finalization_and_an_old_disk_with_old_code_takes_no_part(
    redis_server, tmp_path, releases
):
    with Cluster(redis_server, tmp_path / "nodes", name="beside") as cluster:
        cluster.start(release=releases[2])
        with loaded(cluster) as (client, await_more):
            await_voters(cluster, 0)
            lose_disk(cluster, "n3")
            cluster.start("n4", options=WAITS)
            assert run(cluster, "member replace n3 n4") == (0, "the members are n1,n2,n4")
            lose_disk(cluster, "n2")
            cluster.start("n5", options=("--replaces", "n2"), release=releases[2])
            await_voters(cluster, 2)
            assert "removing a member requires redpaxos 0.3, but the cluster version is 0.2" in refusal(
                cluster, "member remove n5 --force"
            )

            old_disk = lose_disk(cluster, "n5")
            cluster.start("n5", options=WAITS)
            assert "reusing the member name n5 requires redpaxos 0.3" in refusal(cluster, "member replace n5")
            assert cluster.terminate("n1") == 0
            cluster.start("n1")
            assert run(cluster, "member replace n5") == (0, "the members are n1,n4,n5")

            with Cluster(redis_server, tmp_path / "elsewhere", name="beside") as elsewhere:
                elsewhere.directory.mkdir()
                old_disk.rename(elsewhere.directory / "n5")
                elsewhere.start("n5", release=releases[2])
                eventually(lambda: "wire version" in elsewhere.log("n5").read_text())
                await_more(20)
                assert "restarts with members" not in elsewhere.log("n5").read_text()
            eventually(lambda: client.transfer_lead("n5"))
            with releases[2].client(cluster) as old:
                assert old("client.kv.put('old', 'client', timeout=20).revision") > 0
                assert old("client.decide('colour', 'blue', timeout=20).value, len(client.status(timeout=5))") == (
                    "green",
                    6,
                )
            cluster.kill("n1")
