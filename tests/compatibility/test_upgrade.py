"""A cluster of each earlier release is upgraded under load, and clients of all earlier releases keep working.

The cluster consists of three nodes, or of six actor processes.
"""

from contextlib import ExitStack
from functools import partial
from itertools import count
from typing import NamedTuple

import pytest

import redpaxos
from redpaxos.admin.health import Health
from redpaxos.client import Client
from redpaxos.paxos.releases import CONSUMER_RELEASE
from redpaxos.paxos.storage.formats import RELEASE, store_format
from tests.compatibility.consuming import consuming
from tests.helpers.cluster import ACTORS, NODES, Cluster, eventually
from tests.helpers.load import Load, working
from tests.helpers.member_changes import run
from tests.helpers.releases import EARLIER, OldClient, OldClientError, Release

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

# Earlier actors have no data directory, and cannot join those of other processes.
FIRST_ACTOR_RELEASE = 7
# The versions from which an upgrade raises the cluster version.
RAISED = [number for number in EARLIER if number < RELEASE]
CLUSTERS = [
    pytest.param((layout, number), id=f"{layout}-{number}", marks=() if number == RAISED[-1] else pytest.mark.prove)
    for layout, first in ((NODES, 1), (ACTORS, FIRST_ACTOR_RELEASE))
    for number in RAISED
    if number >= first
]
# The previous version, and the older ones that have today's cluster version.
DOWNGRADES = [
    *(pytest.param(number, marks=pytest.mark.prove) for number in EARLIER[:-1] if number >= RELEASE),
    EARLIER[-1],
]

# What an old client starts before the upgrade, and still has after finalization.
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


class Upgraded(NamedTuple):
    """A finalized cluster, its former release, and clients that were connected throughout."""

    cluster: Cluster
    former: Release
    client: Client
    old_clients: dict[int, OldClient]


def use(old):
    """Let an old client use keys, a lock, a watch and the log."""
    for number in count():
        old(STEP, number=number)
        yield True


@pytest.fixture(scope="module", params=CLUSTERS)
def upgraded(request, redis_server, tmp_path_factory, releases):
    """Replace each process under load, and roll each role back once in between.

    A consumer runs throughout, or from finalization on if the former release has no consumers.
    """
    layout, former_number = request.param
    former = releases[former_number]

    def restart(node, release=None):
        assert cluster.terminate(node) == 0
        cluster.start(node, release=release)
        eventually(lambda: len(client.status(timeout=0.5)) == 6)
        await_more(3)

    with ExitStack() as stack:
        cluster = stack.enter_context(
            Cluster(redis_server, tmp_path_factory.mktemp("nodes"), name=f"{layout}-{former.number}", layout=layout)
        )
        leader = cluster.proposers[0]
        # Member n1 is upgraded last, because finalization waits for a member even while it is down.
        rolled_back = ("n1",) if layout == NODES else (leader, "l1", "n1")
        client = stack.enter_context(cluster.client())
        cluster.start(release=former)
        old_clients = {number: stack.enter_context(release.client(cluster)) for number, release in releases.items()}
        eventually(lambda: client.propose("first", id="first"), 60)
        eventually(lambda: Health(client.status(timeout=20)).release == former.number)
        eventually(lambda: len(client.status(timeout=0.5)) == 6)
        for number, old in old_clients.items():
            old(BEGIN, name=f"old-{number}", read=0)
        load = Load(client)
        consumer = consuming(client, stack.enter_context(releases[EARLIER[-1]].client(cluster)))
        with (
            working(load.propose, load.add, *(partial(use, old) for old in old_clients.values())) as await_more,
            ExitStack() as workers,
        ):
            if former.number >= CONSUMER_RELEASE:
                workers.enter_context(consumer)
            await_more(3)
            for node in (*rolled_back, "n2"):
                restart(node)
            # The node that is rolled back has led with the new code.
            eventually(lambda: client.transfer_lead(leader))
            await_more(3)
            for node in rolled_back:
                restart(node, former)
            for node in cluster.roles:
                if node not in ("n1", "n2"):
                    restart(node)
            plan = f"will finalize the upgrade to 0.{RELEASE} when n1 is upgraded"
            waiting = f"the cluster version is 0.{former.number}, and {plan}"
            eventually(lambda: Health(client.status(timeout=20)).release_line() == waiting)
            if former.number == 1:
                eventually(lambda: "requires redpaxos 0.2" in run(cluster, "log trim --before 2 --timeout 0.5")[1])
            restart("n1")
            eventually(lambda: {report["cluster_release"] for report in client.status(timeout=20)} == {RELEASE})
            if former.number < CONSUMER_RELEASE:
                workers.enter_context(consumer)
            await_more(3)
            cluster.kill_leader(client)
            await_more(3)
        load.require_nothing_lost(cluster)
        yield Upgraded(cluster, former, client, old_clients)


@pytest.mark.parametrize("number", EARLIER)
def test_a_lock_that_an_old_client_took_before_finalization_excludes_a_new_client_and_passes_on(upgraded, number):
    old, lock = upgraded.old_clients[number], upgraded.client.lock(f"old-{number}")
    token = old("lock.token")
    assert not lock.acquire(0, timeout=20)
    old("lock.release(timeout=20)")
    with lock:
        assert lock.token > token
        assert not old("lock.acquire(0, timeout=20)")


@pytest.mark.parametrize("number", EARLIER)
def test_an_old_client_that_starts_after_finalization_works(upgraded, releases, number):
    """Starts a program of an earlier release."""
    with releases[number].client(upgraded.cluster) as old:
        name = f"late-{number}"
        old("watch = client.kv.watch(name, timeout=20)", name=name)
        written = upgraded.client.kv.put(name, "new", timeout=20).revision
        assert old("next(watch).revision, client.kv.get(name, timeout=20).value") == (written, b"new")
        assert old("with client.lock(name) as lock: token = lock.token\ntoken") > written
        assert old("client.propose('first', id='first', timeout=20).revision") == 1
        assert old("client.decide('kept', 1, timeout=20).value") == 1
        if upgraded.cluster.layout == NODES:
            assert old("len(client.status(timeout=20))") == 6
        else:  # status() waits only briefly for processes that are not members.
            eventually(lambda: old("len(client.status(timeout=20))") == 6)


def test_the_log_is_trimmed_and_decrees_are_forgotten_also_for_clients_of_release_1(upgraded):
    """Decides more decrees than a page has."""
    cluster, _, client, old_clients = upgraded
    names = sorted(f"job/{number}" for number in range(120))
    for name in (*names, "job", "kept"):
        client.decide(name, 1, timeout=20)
    assert list(client.decrees("job")) == ["job", *names]
    assert run(cluster, "decree forget --prefix job/") == (0, "forgot 120 decrees")
    assert (client.forget("job"), client.forget("job"), client.decide("job/new", 3).value) == (1, 0, 3)
    assert run(cluster, "decree list") == (0, "job/new\nkept")
    assert list(client.decrees("job/", forgotten=True)) == names
    for ask in (client.decision, client.learned, lambda name: client.decide(name, 2)):
        with pytest.raises(redpaxos.ForgottenError):
            ask("job/7")
    with pytest.raises(redpaxos.UndecidedError):
        client.forget("never decided")

    assert run(cluster, "log trim --before 3") == (0, "the log begins at revision 3")
    eventually(lambda: {client.first_revision(node=node) for node in cluster.replicas} == {3})
    with pytest.raises(redpaxos.TrimmedError, match="begins at revision 3"):
        next(client.log())
    with pytest.raises(redpaxos.RejectedError, match="cannot begin at revision 999999"):
        client.trim(999_999)
    assert [run(cluster, line)[0] for line in ("log show", "log show --from 2")] == [0, 3]
    old = old_clients[1]
    assert old("client.propose('first', id='first', timeout=20).revision, len(list(client.slots(timeout=20))) > 0") == (
        1,
        True,
    )
    with pytest.raises(OldClientError, match=r"^RejectedError"):
        old("client.decide('job/1', 2, timeout=20)")
    with pytest.raises(OldClientError, match=r"^NotDoneError"):
        old("list(client.log(timeout=0.2))")


def test_the_former_release_opens_no_store_after_finalization_and_fails_its_health_check(upgraded):
    """Starts two programs of an earlier release."""
    cluster, former, client, _ = upgraded
    cluster.kill("n3")
    cluster.start("n3", release=former)
    cluster.start("late", roles="learner", release=former)
    assert cluster.exit_code("n3") != 0
    assert f"has format {store_format(RELEASE, has_journal=True)}" in cluster.log("n3").read_text()
    client.decide("needs all", 1, timeout=20)
    with pytest.raises(redpaxos.NotDoneError):
        client.forget("needs all", prefix=True, timeout=0.5)
    complaint = f"it runs 0.{former.number}, and the cluster version is 0.{RELEASE}"
    eventually(lambda: complaint in run(cluster, "status --check --node late")[1])
    cluster.kill("late")
    cluster.start("n3")
    eventually(lambda: run(cluster, "status --check --node n3")[0] == 0)


@pytest.mark.parametrize("layout", [pytest.param(NODES, marks=pytest.mark.prove), ACTORS])
@pytest.mark.parametrize("number", DOWNGRADES)
def test_the_previous_version_reopens_every_directory_after_an_upgrade_under_load(
    redis_server, tmp_path, releases, layout, number
):
    """The cluster version is held only if this version would raise it."""
    former = releases[number]

    def has_versions(versions):
        return "versions: " + ", ".join(map(" has ".join, sorted(versions.items()))) in run(cluster, "status")[1]

    with (
        Cluster(redis_server, tmp_path, name=f"back-{layout}-{number}", layout=layout) as cluster,
        cluster.client() as client,
        former.client(cluster) as old,
        former.client(cluster) as worker,
    ):
        if former.number in RAISED:
            cluster.configure(max_cluster_version=former.number)
        cluster.start(release=former)
        old(BEGIN, name="old", read=0)
        load = Load(client)
        versions = dict.fromkeys(cluster.roles, f"0.{former.number}")
        with working(load.propose, load.add, partial(use, old)) as await_more, consuming(client, worker):
            for node in cluster.roles:
                assert cluster.terminate(node) == 0
                cluster.start(node)
                versions[node] = "0." + redpaxos.__version__.split(".")[1]
                eventually(partial(has_versions, versions))
                await_more(3)
            cluster.kill_leader(client)
            await_more(3)
        load.require_nothing_lost(cluster)

        # A stopped replica leaves a snapshot, and the killed processes leave their journals.
        assert cluster.terminate(cluster.replicas[-1]) == 0
        cluster.close()
        cluster.start(release=former)
        eventually(partial(has_versions, dict.fromkeys(cluster.roles, f"0.{former.number}")))
        cluster.settle(client)
        load.require_nothing_lost(cluster)
        assert old("lock.holds(timeout=20)")
        assert not cluster.ended()


def test_short_reads_of_an_old_client_outlast_the_wait_of_a_starting_node(redis_server, tmp_path, releases):
    reads = {
        "client.log(2, ": ["b", "c"],
        "client.log(2, prefix='order/', ": ["b", "c"],
        "client.stream('order/1').read(2, ": ["b", "c"],
        "client.stream('order/1').read(backwards=True, limit=2, ": ["c", "b"],
    }
    with (
        Cluster(redis_server, tmp_path, name="starting") as cluster,
        cluster.client() as client,
        releases[EARLIER[-1]].client(cluster) as old,
    ):
        cluster.start()
        eventually(lambda: client.stream("order/1").append("a", "b", "c", id="first"), 60)
        client.trim(2, timeout=60)
        assert len(list(client.log(2, node="n1", needs_quorum=True, timeout=60))) == 2
        assert cluster.terminate("n2") == cluster.terminate("n3") == 0
        for read, values in reads.items():
            assert cluster.terminate("n1") == 0
            cluster.start("n1")
            client.end_revision(node="n1", timeout=60)
            assert old(f"[entry.value for entry in {read}node='n1', timeout=1.5)]") == values
