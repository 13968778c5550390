"""Real nodes with default settings on small volumes: they keep a reserve, and continue after a trim."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event

import pytest
from redis import Redis

from redpaxos import NotDoneError, RedpaxosError
from redpaxos.admin.health import Health
from redpaxos.protocol.messages.wire import DISK_FULL
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, NODES, Cluster, eventually
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("mount namespaces")]

# Each node has a volume and a boot id of its own, as on a host of its own.
ON_VOLUME = (
    'mkdir -p "$0" && mount -t tmpfs -o size="$1"m disk "$0" && touch "$0/.redpaxos-lasting" && echo $$ >"$0.pid" '
    '&& mount --bind "$0.pid" /proc/sys/kernel/random/boot_id && shift && exec "$@"'
)
VALUE_BYTES = 50_000


@pytest.fixture
def start(tmp_path):
    """Start a cluster whose volumes have `megabytes`, except for those named in `sizes`."""
    with ExitStack() as stack:

        def started(megabytes, sizes=(), **options):
            def inside(node):
                size = dict(sizes).get(node, megabytes)
                return "unshare", "--mount", "sh", "-c", ON_VOLUME, str(tmp_path / node), str(size)

            server = stack.enter_context(RedisServer())
            cluster = stack.enter_context(Cluster(server, tmp_path, inside=inside, **options))
            client = stack.enter_context(cluster.client())
            cluster.start_and_settle(client)
            return cluster, client

        yield started


def volume_of(cluster, node):
    place = cluster.directory / node
    return Path(f"/proc/{place.with_suffix('.pid').read_text().strip()}/root{place}")


def occupy(cluster, node, left_bytes):
    """Let another program take all but this much of a node's volume. Return its file."""
    path = volume_of(cluster, node) / "other"
    with path.open("ab") as file:
        os.posix_fallocate(file.fileno(), file.tell(), max(1, shutil.disk_usage(path).free - left_bytes))
    return path


@contextmanager
def kept_short(cluster, left_bytes):
    """Take whatever space the proposers free by themselves, as when a write-ahead log shrinks."""
    is_done = Event()

    def keep_taking():
        while not is_done.wait(0.01):
            for node in cluster.proposers:
                occupy(cluster, node, left_bytes)

    for node in cluster.proposers:
        occupy(cluster, node, left_bytes)
    with ThreadPoolExecutor(1) as pool:
        taking = pool.submit(keep_taking)
        try:
            yield
        finally:
            is_done.set()
        taking.result()


def append(client, count, acknowledged):
    for _ in range(count):
        value = os.urandom(VALUE_BYTES // 2).hex()
        acknowledged[client.propose(value, stream="orders", timeout=DEADLINE_SECONDS).revision] = value


def fill(client, acknowledged):
    """Append from four threads until each is refused, and again if the nodes could free some space by themselves."""

    def append_until_refused(_):
        with pytest.raises(NotDoneError, match="no room for new entries"):
            append(client, 10_000, acknowledged)

    def stays_full():
        count = len(acknowledged)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(append_until_refused, range(4)))
        reports = health(client, timeout=2).reports
        is_settled = not any(report.returning_bytes or report.snapshot_draft_bytes for report in reports)
        return len(acknowledged) == count and is_settled and any(report.refuses_entries for report in reports)

    for _ in range(3):
        eventually(stays_full, 3 * DEADLINE_SECONDS)


def health(client, timeout=0.5):
    return Health(client.reports(timeout=timeout))


def run(cluster, *arguments):
    command = [sys.executable, "-m", "redpaxos", *arguments, "--cluster", cluster.name, "--redis", cluster.url]
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=True).stdout


def assert_all_have(cluster, client, acknowledged, first_revision):
    expected = {revision: value for revision, value in acknowledged.items() if revision >= first_revision}
    for node in cluster.replicas:
        eventually(lambda node=node: client.end_revision(node=node) > max(acknowledged))
        found = {entry.revision: entry.value for entry in client.log(first_revision, node=node)}
        assert expected.items() <= found.items()
    assert all(map(cluster.is_running, cluster.roles))


@pytest.mark.parametrize("layout", [NODES, ACTORS])
def test_a_full_cluster_serves_all_but_new_entries_and_continues_after_the_printed_remedy(start, layout, tmp_path):
    cluster, client = start(200, layout=layout)
    first = client.propose("first", id="first")
    acknowledged = {}
    fill(client, acknowledged)
    with kept_short(cluster, 55 * 1024**2):
        eventually(lambda: health(client).is_full)
        assert client.propose("first", id="first").revision == first.revision
        client.propose("due", id="due", delay=0.01)
        with Redis.from_url(cluster.url) as redis, redis.pubsub(ignore_subscribe_messages=True) as replies:
            replies.subscribe(f"redpaxos:{cluster.name}:reply:me")
            replies.get_message(timeout=1)
            redis.publish(f"redpaxos:{cluster.name}:propose", json.dumps({"id": "json", "value": 1, "reply": "me"}))
            assert (
                json.loads(replies.get_message(timeout=DEADLINE_SECONDS)["data"])["reason"] == f"unknown: {DISK_FULL}"
            )
        with client.lock("invoices", wait=DEADLINE_SECONDS):
            client.kv.put("key", "1")
        handled = []
        client.consumer("kitchen").run(handled.append, follow=False)
        assert [entry.revision for entry in handled] == list(range(1, max(acknowledged) + 1))
        run(cluster, "backup", str(tmp_path / "backup"))
        assert client.end_revision() == max(acknowledged) + 1

        pattern = r"`redpaxos (log trim .*?)` \(the log has 1 to (\d+)\)"
        printed = []
        eventually(lambda: printed.extend(re.findall(pattern, run(cluster, "status"))) or printed)
    remedy, last = printed[0]
    kept = int(last) - 20
    run(cluster, *shlex.split(remedy.replace("REVISION", str(kept))))
    eventually(lambda: client.propose("after", id="after"))
    append(client, 100, acknowledged)
    assert_all_have(cluster, client, acknowledged, kept)
    assert "due" in [entry.value for entry in client.log(kept)]


@pytest.mark.parametrize(("layout", "small"), [(NODES, "n2"), (ACTORS, "p1"), (ACTORS, "n1")])
def test_a_node_with_a_smaller_volume_stops_no_write_and_catches_up_after_a_trim(start, layout, small):
    cluster, client = start(1000, {small: 80}, layout=layout)
    if small in cluster.proposers:
        client.transfer_lead(small)
    acknowledged = {}
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: append(client, 500, acknowledged), range(4)))
    assert cluster.leader(client) != small
    if small in cluster.replicas:
        eventually(lambda: "stores no new entries" in run(cluster, "status"))
    kept = max(acknowledged) - 20
    client.trim(kept)
    assert_all_have(cluster, client, acknowledged, kept)
    # The node votes again.
    eventually(lambda: not health(client).nodes[small].is_short)
    cluster.kill("n3")
    eventually(lambda: client.propose("after", id="after"))


def test_a_node_that_fills_again_while_it_catches_up_follows_a_second_trim(start):
    cluster, client = start(600, {"n2": 80})
    acknowledged = {}
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: append(client, 850, acknowledged), range(4)))
    first_kept = max(acknowledged) - 1400
    client.trim(first_kept)

    def is_full_again():
        """The node may or may not have lost its state on the way, as the others delete the trimmed slots."""
        report = health(client, timeout=2).nodes.get("n2")
        return report is not None and report.is_exhausted and (report.revision or 0) > first_kept

    eventually(is_full_again)
    kept = max(acknowledged) - 20
    client.trim(kept)
    assert_all_have(cluster, client, acknowledged, kept)


def test_a_node_that_rests_votes_for_keys_when_another_fails(start):
    cluster, client = start(300)
    leader = cluster.leader(client)
    other = occupy(cluster, leader, 30 * 1024**2)
    acknowledged = {}
    append(client, 50, acknowledged)
    successor = cluster.leader(client)
    assert successor != leader
    cluster.kill(successor)
    eventually(lambda: client.kv.put("key", "1"))
    with pytest.raises(NotDoneError, match="no room"):
        append(client, 1, acknowledged)
    other.unlink()
    eventually(lambda: client.propose("after", id="after"))
    assert {entry.revision: entry.value for entry in client.log(1)}.items() >= acknowledged.items()


def test_a_tiny_volume_is_usable_again_and_again(start):
    _, client = start(48, members=["n1"])
    for _ in range(3):
        acknowledged = {}
        fill(client, acknowledged)
        assert len(acknowledged) * VALUE_BYTES > 3_000_000
        client.trim(max(acknowledged))
        eventually(lambda: client.propose("after"))


def test_a_node_whose_reserve_is_used_up_stops_and_names_its_disk(start):
    cluster, client = start(100, members=["n1"])
    occupy(cluster, "n1", 0)
    with pytest.raises(RedpaxosError):
        [client.kv.put(f"key-{number}", "x" * VALUE_BYTES, timeout=3) for number in range(2000)]
    assert cluster.exit_code("n1") == 1
    assert "has no space left" in cluster.last_line("n1")
