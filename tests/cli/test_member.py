"""`redpaxos member` with real nodes, which are killed while clients write, and bootstrap."""

import json
import shutil
from contextlib import nullcontext

import pytest

from redpaxos.admin.members.changes import require_replicas
from redpaxos.admin.report import Report
from redpaxos.errors import RejectedError
from redpaxos.protocol.members import first_members
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.member_changes import FIVE, REJOINS, WAITS, await_voters, listed, loaded, lose_disk, refusal, run
from tests.project.manual.pages import blocks

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.timeout(180)]


def last_line(cluster, node):
    assert cluster.exit_code(node) == 1
    return cluster.log(node).read_text().splitlines()[-1]


@pytest.mark.prove
def test_a_leader_that_lost_its_disk_comes_back_under_its_name_twice_and_the_old_disk_is_refused(
    redis_server, tmp_path
):
    """Seven nodes start, and the members change twice."""
    with Cluster(redis_server, tmp_path, name="again") as cluster:
        cluster.start(options=WAITS)
        with loaded(cluster) as (client, await_more):
            eventually(lambda: client.transfer_lead("n3"))
            assert "n3 is running" in refusal(cluster, "member replace n3")
            first_disk = lose_disk(cluster, "n3")
            cluster.start("n3", options=WAITS)
            eventually(
                lambda: "n3 is missing: it is waiting on an empty disk" in run(cluster, "status --timeout 0.3")[1]
            )
            assert "use member replace n3" in refusal(cluster, "member add n3")
            for _ in range(2):
                assert run(cluster, "member replace n3") == (0, "the members are n1,n2,n3")
            eventually(lambda: client.transfer_lead("n3"))
            await_more(3)

            lose_disk(cluster, "n3")
            cluster.start("n3", options=REJOINS)
            await_voters(cluster, 2)
            eventually(lambda: client.transfer_lead("n3"))
            with Cluster(redis_server, tmp_path / "elsewhere", name="again") as elsewhere:
                elsewhere.directory.mkdir()
                first_disk.rename(elsewhere.directory / "n3")
                elsewhere.start("n3", options=REJOINS)
                assert "n3 has rejoined with a new disk, and this is the old one" in last_line(elsewhere, "n3")
            cluster.kill("n1")


@pytest.mark.prove
def test_members_are_added_and_removed_two_at_a_time_and_a_removed_one_stays_out(redis_server, tmp_path):
    """Seven nodes start, and the members change four times."""
    with Cluster(redis_server, tmp_path, name="sizes") as cluster:
        cluster.start()
        cluster.start("n4", "n5", options=WAITS)
        with loaded(cluster) as (client, _):
            eventually(lambda: listed(cluster)["waiting"] == ["n4", "n5"])
            assert "4 members are no safer than 3" in refusal(cluster, "member add n4")
            assert run(cluster, "member add n4 n5") == (0, "the members are n1,n2,n3,n4,n5")
            assert "4 members are no safer than 3" in refusal(cluster, "member remove n1")
            assert "n9 is not a member" in refusal(cluster, "member remove n1 n9")
            eventually(lambda: client.transfer_lead("n1"))
            cluster.kill("n2")
            for _ in range(2):
                assert run(cluster, "member remove n1 n2") == (0, "the members are n3,n4,n5")
            assert "n1 is not a member any more, it was removed: the members are n3,n4,n5" in last_line(cluster, "n1")
            cluster.start("n2", options=REJOINS)
            assert "n2 is not a member any more" in last_line(cluster, "n2")
            cluster.kill("n3")


@pytest.mark.parametrize(("leaving", "is_allowed"), [({"n1", "n2"}, False), ({"n1", "a4"}, True), ({"a4", "a5"}, True)])
def test_a_removal_leaves_enough_members_that_keep_snapshots(leaving, is_allowed):
    reports = [Report(name, ("acceptor", "proposer"), has_state=True) for name in ("n1", "n2", "n3", "no member")]
    reports += [Report(name, ("acceptor",)) for name in ("a4", "a5")]
    with (
        nullcontext()
        if is_allowed
        else pytest.raises(RejectedError, match="2 of the remaining members must run with all roles")
    ):
        require_replicas(first_members(("n1", "n2", "n3", "a4", "a5")), leaving, reports)


@pytest.mark.slow
def test_bootstrap_survives_a_typo_and_a_crash_and_status_names_the_missing_node(redis_server, tmp_path):
    """Five nodes start, one after the other."""

    def await_missing(**reasons):
        def is_so():
            missing = json.loads(run(cluster, "status --timeout 0.3 -o json")[1].splitlines()[0])["missing"]
            return missing.keys() == reasons.keys() and all(reasons[name] in missing[name] for name in reasons)

        eventually(is_so)

    with Cluster(redis_server, tmp_path, name="first") as cluster, cluster.client() as client:
        cluster.start("n3")
        await_missing(n1="no member has heard from it", n2="no member has heard from it")
        cluster.start("n2")
        await_missing(n1="no member has heard from it")
        cluster.start("n1", options=("--members", "n1,n2,n33"))
        await_missing(n1="its member list is n1,n2,n33, but other nodes have n1,n2,n3")
        cluster.kill("n1", "n2")
        cluster.start("n1")
        await_missing(n2="it does not respond; start it on its data directory")
        cluster.start("n2")
        cluster.settle(client)
        await_missing()


@pytest.mark.prove
def test_a_node_that_starts_empty_before_the_others_waits_once_they_refuse_it(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, name="early") as cluster, cluster.client() as client:
        cluster.start(options=REJOINS)
        eventually(lambda: client.decide("colour", "green"))
        await_voters(cluster, 0)
        cluster.kill(*cluster.members)
        shutil.rmtree(tmp_path / "n2")
        cluster.start("n2", options=REJOINS)
        eventually(
            lambda: run(cluster, "member list --timeout 0.2")[1].splitlines()[1:2] == ["n2  waits for the first start"]
        )
        cluster.start("n1", "n3", options=REJOINS)
        await_voters(cluster, 1)
        assert client.decide("colour", "red", timeout=20).value == "green"


@pytest.mark.prove
def test_a_cluster_shrinks_to_one_member_and_grows_again_under_the_former_names(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, FIVE, name="shrinks") as cluster:
        cluster.configure(snapshot_bytes=1000, kept_log_bytes=1000)
        cluster.start()
        with loaded(cluster):
            await_voters(cluster, 0)
            cluster.kill("n5")
            assert "n4 is running" in refusal(cluster, "member replace n4 n6")
            code, output = run(cluster, "member replace n5 n6 --timeout 5")
            assert (code, "trying for up to 5 s: no node n6 is waiting to join" in output) == (4, True)
            assert run(cluster, "member remove n1 --force") == (0, "the members are n2,n3,n4,n5; n5 does not answer")
            code, output = run(cluster, "member remove n2 n3 --force --timeout 20")
            assert (code, "without n3, 1 of the members n4,n5 would vote" in output) == (5, True)
            assert run(cluster, "member remove n3 n5") == (0, "the members are n4")
            assert "n4 is the only member" in refusal(cluster, "member remove n4")
            for node in ("n1", "n2", "n3"):
                assert "is not a member any more" in last_line(cluster, node)
            cluster.start("n1", options=("--joins",))
            assert cluster.exit_code("n1") == 3
            for node in ("n1", "n2"):
                shutil.rmtree(tmp_path / node)
            cluster.start("n1", "n2", options=WAITS)
            assert run(cluster, "member add n1 n2") == (0, "the members are n1,n2,n4")
            cluster.kill("n4")


@pytest.mark.slow
def test_the_documented_commands_print_the_documented_output(redis_server, tmp_path):
    """Five nodes start, and the members change four times."""
    (block,) = (block for block in blocks("docs/maintenance.md") if "redpaxos member" in block.text)
    with Cluster(redis_server, tmp_path, name="page") as cluster, cluster.client() as client:
        cluster.start()
        cluster.start("n4", "n5", options=WAITS)
        eventually(lambda: listed(cluster)["waiting"] == ["n4", "n5"])
        for shown in block.text.split("$ redpaxos ")[1:]:
            command, _, output = shown.strip().partition("\n")
            if command == "member list":
                eventually(lambda: client.transfer_lead("n1") or run(cluster, command) == (0, output))  # noqa: B023
            else:
                assert run(cluster, command) == (0, output)
