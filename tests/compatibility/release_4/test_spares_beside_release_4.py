"""Spares of this release do no harm to members of release 4, which know nothing of their rules."""

import pytest

from tests.helpers.cluster import Cluster, eventually
from tests.helpers.member_changes import REJOINS, run

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove, pytest.mark.timeout(240)]


def test_a_spare_is_reported_and_waits_through_an_outage_and_a_younger_cluster_stops_no_member(
    redis_server, tmp_path, releases
):
    """Starts a node of release 4 twice, which takes seconds."""
    with (
        Cluster(redis_server, tmp_path / "true", ("n1",)) as true,
        Cluster(redis_server, tmp_path / "spare", ("n1",)) as spare,
        Cluster(redis_server, tmp_path / "younger", ("n1",)) as younger,
        true.client() as client,
    ):
        true.start(release=releases[4])
        eventually(lambda: client.kv.put("owner", b"true"), 60)
        spare.start(options=REJOINS)
        eventually(lambda: "another node has run under its name" in spare.log("n1").read_text())
        eventually(lambda: "namesake_waits" in run(true, "status -o json")[1])
        true.kill("n1")
        eventually(lambda: "will not bootstrap another" in spare.log("n1").read_text())
        eventually(lambda: "n1: it is waiting for an unresponsive cluster" in run(true, "status")[1])
        younger.start()
        with younger.client() as newcomer:
            younger.settle(newcomer)
        true.start(release=releases[4])
        eventually(lambda: client.kv.get("owner").value == b"true", 60)
        assert not true.ended()
