"""Real actors on several hosts lose nothing with a disk that two of them share, and are warned of it.

A host is a mount namespace with its own boot id.
"""

import os
import shutil
import socket
import subprocess
import sys
import urllib.request
from contextlib import ExitStack

import pytest

from redpaxos import RedpaxosError
from redpaxos.admin.health import Health
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("mount namespaces")]

ACCEPTORS = ("a1", "a2", "a3")
ENTRY_COUNT = 150
ON_HOST = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'


class Hosts:
    """A cluster of actors. A node has its own host unless `shared` names one."""

    def __init__(self, cluster, client, shared):
        self.cluster = cluster
        self.client = client
        self.shared = shared
        cluster.inside = self._inside
        cluster.configure(kept_log_bytes=1000, snapshot_bytes=1000)

    def _inside(self, node):
        host = self.shared.get(node, node)
        (boot_id := self.cluster.directory / f"boot-id-of-{node}").write_text(host)
        return "unshare", "--mount", "sh", "-c", ON_HOST, str(boot_id)

    def start(self, *nodes, **options):
        for node in nodes:
            self.cluster.start(node, roles={"a": "acceptor", "p": "proposer", "l": "learner"}[node[0]], **options)
        eventually(lambda: set(nodes) <= self.health().nodes.keys())

    def restart(self, *nodes):
        for node in nodes:
            self.cluster.kill(node)
            self.start(node)

    def health(self):
        return Health(self.client.reports(timeout=0.3))

    def append(self):
        """Append entries, until the running replicas all have a snapshot of most of them."""
        for number in range(ENTRY_COUNT):
            last = self.client.propose([number, os.urandom(100).hex()], timeout=DEADLINE_SECONDS)
        replicas = [report.node for report in self.health().reports if not report.has_acceptor]
        eventually(lambda: all(self.client.end_revision(node=node) > last.revision for node in replicas))
        assert all(report.snapshot for report in self.health().reports if not report.has_acceptor)

    def deleted_slots(self):
        eventually(lambda: set(ACCEPTORS) <= self.health().nodes.keys())
        return [report.deleted_slots for report in self.health().reports if report.has_acceptor]

    def await_deletion(self, above=0):
        eventually(lambda: self.client.propose("more") and min(self.deleted_slots()) > above)

    def status(self):
        command = [
            sys.executable,
            "-m",
            "redpaxos",
            "status",
            "--cluster",
            self.cluster.name,
            "--redis",
            self.cluster.url,
        ]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout

    def lose(self, *nodes):
        self.cluster.kill(*nodes)
        for node in nodes:
            shutil.rmtree(self.cluster.data_directory(node))

    def require_all_entries(self):
        def read():
            values = [entry.value for entry in self.client.log(needs_quorum=True)]
            return [value[0] for value in values if value != "more"][:ENTRY_COUNT] == list(range(ENTRY_COUNT))

        eventually(read)


@pytest.fixture
def hosts_with(redis_server, tmp_path):
    def make(**shared):
        name = f"disks-{os.urandom(4).hex()}"
        cluster = stack.enter_context(Cluster(redis_server, tmp_path, ACCEPTORS, name, layout=ACTORS))
        return Hosts(cluster, stack.enter_context(cluster.client()), shared)

    with ExitStack() as stack:
        yield make


def test_the_log_survives_the_disk_of_both_replicas_and_a_wipe_is_refused(hosts_with):
    hosts = hosts_with(p1="shop", l1="shop")
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    hosts.start(*ACCEPTORS, "p1")
    hosts.start("l1", options=("--http", address))
    hosts.append()
    assert hosts.deleted_slots() == [0, 0, 0]
    assert "l1 and p1 share a disk, which leaves too few copies, and the acceptors keep all votes" in hosts.status()

    def has_metric():
        with urllib.request.urlopen(f"http://{address}/metrics") as page:
            return b'redpaxos_warning{kind="copies_share_disk"} 1.0' in page.read()

    eventually(has_metric)
    with pytest.raises(RedpaxosError, match="on another disk"):
        hosts.client.wipe(timeout=DEADLINE_SECONDS)
    hosts.lose("p1", "l1")
    hosts.start("p2")
    hosts.require_all_entries()


@pytest.mark.parametrize("shared", [{}, dict.fromkeys((*ACCEPTORS, "p1", "l1"), "laptop")], ids=["apart", "together"])
def test_votes_are_deleted_and_wiped_if_the_replicas_are_apart_or_all_nodes_are_together(hosts_with, shared):
    hosts = hosts_with(**shared)
    hosts.start(*ACCEPTORS, "p1", "l1")
    hosts.append()
    hosts.await_deletion(above=ENTRY_COUNT // 2)
    hosts.client.wipe(timeout=DEADLINE_SECONDS)
    assert "warning" not in hosts.status()


def test_status_names_the_members_that_share_a_disk(hosts_with):
    hosts = hosts_with(a1="rack", a3="rack")
    hosts.start(*ACCEPTORS, "p1", "l1")
    eventually(lambda: "the members a1 and a3 share a disk" in hosts.status())


@pytest.mark.needs("previous release")
@pytest.mark.parametrize("old", [("l1",), ("p1",), (*ACCEPTORS, "l1")], ids=["learner", "leader", "all but the leader"])
def test_a_replica_that_names_no_disk_is_no_second_copy(hosts_with, previous_release, old):
    hosts = hosts_with(p1="shop", l1="shop")
    # A new cluster would begin at the latest version, and refuse the older nodes.
    hosts.cluster.configure(kept_log_bytes=1000, snapshot_bytes=1000, max_cluster_version=15)
    for node in (*ACCEPTORS, "p1", "l1"):
        hosts.start(node, release=previous_release if node in old else None)
    hosts.append()
    assert hosts.deleted_slots() == [0, 0, 0]
    hosts.lose("p1", "l1")
    hosts.start("p2")
    hosts.require_all_entries()


@pytest.mark.needs("previous release")
def test_votes_that_are_gone_are_reported_through_the_upgrade_until_another_disk_has_a_copy(
    hosts_with, previous_release
):
    hosts = hosts_with(p1="shop", l1="shop")
    hosts.start(*ACCEPTORS, "p1", "l1", release=previous_release)
    hosts.append()
    hosts.await_deletion()
    warning = "l1 and p1 share a disk, which leaves too few copies, and old votes are already deleted"
    for upgraded in ((), (*ACCEPTORS, "l1"), ("p1",)):
        hosts.restart(*upgraded)
        eventually(lambda: warning in hosts.status())
    deleted_count = max(hosts.deleted_slots())
    hosts.start("l2")
    hosts.await_deletion(above=deleted_count)
    eventually(lambda: "warning" not in hosts.status())
    hosts.lose("p1", "l1")
    hosts.start("p2")
    hosts.require_all_entries()
