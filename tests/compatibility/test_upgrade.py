"""A cluster of the previous release is upgraded under load, and a client of that release keeps working.

The cluster consists of three nodes, or of six actor processes.
"""

from functools import partial
from itertools import count

import pytest

from redpaxos.errors import NotDoneError
from redpaxos.protocol.store.formats import KEPT_RELEASES, RELEASE
from tests.compatibility.consuming import consuming
from tests.helpers.cluster import LAYOUTS, Cluster, eventually
from tests.helpers.load import Load, working
from tests.helpers.packs import burst, files_with, packed_content
from tests.helpers.releases import MINOR

pytestmark = [
    pytest.mark.compatibility,
    pytest.mark.slow,
    pytest.mark.server,
    pytest.mark.processes,
    pytest.mark.needs("previous release"),
]

# What an old client starts before the upgrade, and still has after it.
BEGIN = """
lock = client.lock(name, ttl=120)
assert lock.acquire(20, timeout=20)
watch, log = client.kv.watch(name + "/", timeout=20), client.log(follow=True, timeout=20)
"""
# Neither the watch nor the log may skip or repeat anything.
STEP = """
key = f"{name}/{number}"
written = client.kv.put(key, key, timeout=20).revision
change = next(watch)
assert (change.key, change.revision) == (key, written), change
assert client.kv.get(key, timeout=20).value == key.encode()
assert lock.holds(timeout=20)
proposed = client.propose(key, id=key, timeout=20).revision
for revision in range(read + 1, proposed + 1):
    entry = next(log)
    assert entry.revision == revision, entry
assert entry.value == key, entry
read = proposed
"""


def use(old):
    """Let an old client use keys, a lock, a watch and the log."""
    for number in count():
        old(STEP, number=number)
        yield True


def require_burst(cluster, client, old, word, *, is_packed):
    """Append values that a leader would pack, and read them with a client of each release."""
    values = burst(word, 300)
    first = client.propose_many(values, id=word, timeout=60)[0].revision
    assert [entry.value for entry in client.log(first, limit=300, timeout=60)] == values
    assert old(f"[entry.value for entry in client.log({first}, limit=300, timeout=60)]") == values
    files = [file for node in cluster.roles for file in cluster.data_directory(node).rglob("*.sqlite3*")]
    assert bool(files_with(values[0].encode(), files, packed_content)) == is_packed


def restart(cluster, client, node, await_more, release=None):
    assert cluster.terminate(node) == 0
    cluster.start(node, release=release)
    eventually(lambda: len(client.status(timeout=0.5)) == 6)
    await_more(3)


def await_cluster_version(client, version):
    eventually(lambda: [report["cluster_release"] for report in client.status(timeout=0.5)] == [version] * 6)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_rolling_upgrade_loses_nothing_and_old_clients_keep_working(redis_server, tmp_path, previous_release, layout):
    with (
        Cluster(redis_server, tmp_path, name=f"upgrade-{layout}", layout=layout) as cluster,
        cluster.client() as client,
        previous_release.client(cluster) as old,
        previous_release.client(cluster) as worker,
        previous_release.client(cluster) as reader,
    ):
        cluster.start(release=previous_release)
        old(BEGIN, name="old", read=0)
        load = Load(client)
        with working(load.propose, load.add, partial(use, old)) as await_more, consuming(client, worker):
            # One process leads with the new code, and is rolled back.
            leader = cluster.proposers[0]
            restart(cluster, client, leader, await_more)
            eventually(lambda: client.transfer_lead(leader))
            await_more(3)
            require_burst(cluster, client, reader, "early", is_packed=False)
            restart(cluster, client, leader, await_more, previous_release)
            for node in cluster.roles:
                restart(cluster, client, node, await_more)
            await_cluster_version(client, RELEASE)
            await_more(3)
            require_burst(cluster, client, reader, "late", is_packed=True)
            cluster.kill_leader(client)
            await_more(3)
        load.require_nothing_lost(cluster)

        lock, token = client.lock("old"), old("lock.token")
        assert not lock.acquire(0, timeout=20)
        old("lock.release(timeout=20)")
        with lock, previous_release.client(cluster) as late:
            assert lock.token > token
            assert not late("client.lock('old').acquire(0, timeout=20)")


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_previous_release_reopens_every_directory_while_the_cluster_version_is_held(
    redis_server, tmp_path, previous_release, layout
):
    held_version = KEPT_RELEASES.get(MINOR, MINOR)
    with (
        Cluster(redis_server, tmp_path, name=f"back-{layout}", layout=layout) as cluster,
        cluster.client() as client,
        previous_release.client(cluster) as old,
    ):
        cluster.configure(max_cluster_version=held_version)
        cluster.start(release=previous_release)
        old(BEGIN, name="old", read=0)
        load = Load(client)
        with working(load.propose, load.add, partial(use, old)) as await_more:
            for node in cluster.roles:
                restart(cluster, client, node, await_more)
        require_burst(cluster, client, old, "held", is_packed=False)

        # A stopped replica leaves a snapshot, and the killed processes leave their journals.
        assert cluster.terminate(cluster.replicas[-1]) == 0
        cluster.close()
        cluster.start(release=previous_release)
        await_cluster_version(client, held_version)
        cluster.settle(client)
        load.require_nothing_lost(cluster)
        assert old("lock.holds(timeout=20)")
        assert not cluster.ended()


def test_a_cluster_of_0_14_is_refused_until_it_is_restarted_as_a_whole(redis_server, tmp_path, release_14):
    with Cluster(redis_server, tmp_path, name="held") as cluster, cluster.client() as client:
        cluster.start(release=release_14)
        with release_14.client(cluster) as old:
            assert old("client.propose('tea', stream='order/1', headers={'trace': 't'}, timeout=60).version") == 1
        with pytest.raises(NotDoneError, match=r"the cluster version is 0\.12, and this client needs 0\.15"):
            client.propose("water", timeout=3)
        cluster.close()
        cluster.start()
        client.propose("milk", stream="order/1", timeout=60)
        await_cluster_version(client, RELEASE)
        logs = [[(entry.value, dict(entry.headers)) for entry in log] for log in cluster.logs(client)]
        assert logs == [[("tea", {"trace": "t"}), ("milk", {})]] * 3
