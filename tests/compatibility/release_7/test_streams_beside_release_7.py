"""Streams wait until an upgrade from 0.7.0 is finalized, and clients of 0.7.0 read their entries."""

import pickle
from datetime import timedelta

import pytest

from redpaxos import RejectedError
from redpaxos.paxos.releases import STREAM_RELEASE
from redpaxos.paxos.storage.formats import RELEASE
from tests.compatibility.release_6.upgrade_steps import await_release, lead, restart
from tests.helpers.cluster import MEMBERS, Cluster
from tests.helpers.reply_channel import published

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

FORMER = STREAM_RELEASE - 1


def require_refusals(cluster, client):
    """Try each new call with a condition that never holds, which a node of 0.7.0 would ignore."""
    ann = client.stream("ann")

    def produce():
        with client.producer(stream="ann", if_version=9) as producer:
            producer.send("ignored")
            producer.send("ignored")

    for call in (
        lambda: ann.append("ignored", if_version=9),
        lambda: client.append_to_streams({"ann": ["ignored"], "bob": ["ignored"]}, if_versions={"bob": 9}),
        produce,
        ann.last_version,
        lambda: client.lookup("first"),
        lambda: next(ann.read()),
        lambda: next(client.log(prefix="a")),
        lambda: next(client.log(since=timedelta(hours=1))),
    ):
        with pytest.raises(RejectedError, match=r"requires redpaxos 0\.8, but the cluster version is 0\.7"):
            call()
    with published(cluster, {"id": "published", "value": "ignored", "stream": "ann", "if_version": 9}) as answers:
        assert "revision" not in next(answers)
    assert [(entry.value, entry.time) for entry in client.log(limit=5, timeout=20)] == [("first", None)]


def test_no_stream_takes_effect_whichever_node_leads_until_the_upgrade_is_finalized(
    redis_server, tmp_path, releases, monkeypatch
):
    monkeypatch.setattr("redpaxos.rpc.leaders._UPGRADE_SECONDS", 0.2)
    with Cluster(redis_server, tmp_path, name="mixed-streams") as cluster, cluster.client() as client:
        cluster.start(release=releases[FORMER])
        await_release(cluster, client, FORMER)
        client.propose("first", timeout=20)
        require_refusals(cluster, client)
        restart(cluster, client, "n1")
        restart(cluster, client, "n2")
        for node in ("n1", "n3"):
            lead(cluster, client, node)
            require_refusals(cluster, client)
        restart(cluster, client, "n3")
        await_release(cluster, client, RELEASE)
        # A node that had kept a refused request would propose it when it leads.
        for version, node in enumerate(MEMBERS):
            lead(cluster, client, node)
            client.stream("ann").append(node, if_version=version, timeout=20)
        assert [[entry.value for entry in log] for log in cluster.logs(client)] == [["first", *MEMBERS]] * 3
        assert [entry.value for entry in client.log(since=timedelta(days=1), timeout=20)] == list(MEMBERS)


def test_an_old_client_reads_entries_with_streams_and_times(redis_server, tmp_path, releases):
    expected = [(1, "plain", 1), (2, "one", 2), (3, "several", 3), (4, "", 4), (5, "", 5)]
    with (
        Cluster(redis_server, tmp_path, name="old-stream-reader") as cluster,
        cluster.client() as client,
        releases[FORMER].client(cluster) as old,
    ):
        cluster.start()
        await_release(cluster, client, RELEASE)
        old("row = lambda entry: (entry.revision, entry.id, entry.value)")
        old("followed = client.log(follow=True, timeout=20)")
        assert old("row(client.propose(1, id='plain', timeout=20))") == old("row(next(followed))") == expected[0]
        client.stream("ann").append(2, if_version=0, id="one", timeout=20)
        client.append_to_streams({"ann": [3], "bob": [4, 5]}, id="several", timeout=20)
        assert old("[row(next(followed)) for _ in range(4)]") == expected[1:]
        assert old("[row(entry) for entry in client.log(timeout=20)]") == expected
        old("actions = [action for slot in client.slots(timeout=20) for action in slot.actions]")
        assert old("[action.revision for action in actions if hasattr(action, 'json')]") == [1, 2, 3, 4, 5]
        # The old client sees a plain entry exactly as this one prints it, although the entry has a time.
        first = next(client.log(timeout=20))
        assert first.time is not None
        assert old("repr(next(client.log(timeout=20)))") == repr(first)
        unpickled = pickle.loads(old("import pickle; pickle.dumps(next(client.log(timeout=20)))"))  # noqa: S301
        assert (unpickled, unpickled.stream, unpickled.time) == (first, "", None)
