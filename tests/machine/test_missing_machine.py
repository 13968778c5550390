"""Nodes that were not given a state machine do not harm the nodes that have it."""

import io
from contextlib import ExitStack, closing

import pytest

import redpaxos
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.admin.health import Health
from redpaxos.admin.replicas import complete_replicas
from redpaxos.errors import NodeFailedError, NotDoneError, RejectedError
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.records import Voted
from redpaxos.protocol.values import OpenSession, Operations, Upgrade
from redpaxos.replica.execution.machine_use import MachineUse
from redpaxos.storage.sqlite import SqliteStorage
from redpaxos.transport.open import open_transport
from tests.helpers.cluster import DEADLINE_SECONDS, eventually, settle
from tests.helpers.lottery import Lottery
from tests.helpers.machines import Sum
from tests.helpers.node_context import FIRST, batch
from tests.helpers.stores import admitted

pytestmark = [pytest.mark.server, pytest.mark.slow]

MEMBERS = ("n1", "n2", "n3")
MACHINES = (("sum", Sum), ("lottery", Lottery))
SETTINGS = Settings(audit_seconds=0.05, snapshot_bytes=20_000, kept_log_bytes=20_000)
NO_AUDITS = Settings(audit_seconds=600)
# A log of release 8, which let a cluster abandon a machine.
OLD_LOG = (
    batch(Upgrade(8)),
    batch(OpenSession("c", 1, 60_000), Operations(1, 1, 1, KEY_VALUE, (encode(Put("key", b"old")),))),
    batch(Operations(1, 2, 2, "sum", (b"5",))),
)
LACKS = "lacks the state machine 'sum'"


class Site:
    """Nodes on disk, and a client."""

    def __init__(self, stack, url, directory, members):
        self.url, self.directory, self.members = url, directory, members
        self.stack = stack.enter_context(ExitStack())  # The nodes stop after the client has closed.
        self.nodes = {}
        self.client = stack.enter_context(redpaxos.connect(url, cluster=directory.name, timeout=DEADLINE_SECONDS))
        self.sum = self.client.machine("sum")

    def start(self, *names, machines=MACHINES, settings=SETTINGS, **options):
        """Start or restart these nodes."""
        for name in names:
            if name in self.nodes:
                self.nodes[name].leave()
                self.nodes[name].release_stores()
            config = NodeConfig(name, self.directory.name, self.members, settings=settings, **options)
            stores = disk_stores(self.directory / name, config)
            self.nodes[name] = Node(config, lambda: open_transport(self.url), stores, machines=machines)
            self.stack.callback(self.nodes[name].stop)
            self.nodes[name].start()

    def write_old_log(self):
        """Give the stopped members the stores of a cluster that has chosen OLD_LOG."""
        votes = [Voted(LOG, slot, FIRST, value) for slot, value in enumerate(OLD_LOG)]
        for name in self.members:
            for store, records in (("acceptor", votes), ("log", [])):
                path = self.directory / name / f"{store}.sqlite3"
                with closing(SqliteStorage.open(path, cluster=self.directory.name, node=name)) as storage:
                    admitted(storage).write(records, sync=True)

    def start_with_machines_on_n1(self):
        self.start("n1", priority=2)
        # Until a machine is first used, these two could win an election, and would reject a command or a restore.
        self.start("n2", "n3", machines=(), priority=0)
        settle(self.nodes.values())

    def health(self):
        return Health([report for node in self.nodes.values() for report in node.reports(2)])

    def await_lacking(self, *names):
        eventually(lambda: tuple(each.node for each in self.health().reports if each.missing_machines) == names)

    def add_large(self):
        """Add 60, with enough bytes for several snapshots."""
        for _ in range(60):
            self.sum.call(b"1" + b" " * 2000)

    def backup(self):
        file = io.BytesIO()
        take_backup(self.client, self.directory.name, file)
        return BackupFile(file)


@pytest.fixture
def make_site(redis_server, tmp_path_factory):
    with ExitStack() as stack:
        yield lambda members=MEMBERS: Site(stack, redis_server.unix_url, tmp_path_factory.mktemp("lacking"), members)


def test_a_majority_without_the_machine_keeps_voting_and_catches_up_once_it_has_it(make_site, caplog):
    site = make_site()
    site.start_with_machines_on_n1()
    site.add_large()
    site.await_lacking("n2", "n3")
    assert f"n2 restarts without state, and votes but cannot lead, because it {LACKS}" in caplog.text
    site.client.kv.put("key", "value")
    with pytest.raises(NotDoneError):
        site.client.kv.get("key", consistency="stale", node="n2", timeout=0.3)
    health = site.health()
    assert complete_replicas(health) == ["n1"]
    assert not any(report.deleted_slots for report in health.reports)
    assert {each.node for each in health.early_warnings() if each.kind == "machine_missing"} == {"n2", "n3"}
    assert site.backup().header.machines == ("lottery", "sum")

    site.start("n2", "n3", machines=())
    site.nodes["n1"].stop()
    eventually(lambda: f"n3 {LACKS}" in site.health().line)
    site.start("n1")
    assert site.sum.call(b"1") == b"61"
    site.await_lacking("n2", "n3")
    site.start("n2", "n3")
    assert [site.sum.ask(b"", node=name) for name in MEMBERS] == [b"61"] * 3
    assert "differs" not in caplog.text


def test_a_leader_that_restarts_without_the_machine_of_its_snapshot_loses_nothing(make_site):
    site = make_site()
    site.start(*MEMBERS)
    settle(site.nodes.values())
    site.client.transfer_lead("n1")
    while not all(report.deleted_slots for report in site.health().reports):
        site.add_large()
    site.start("n1", machines=(), priority=9)
    site.await_lacking("n1")
    site.add_large()
    total = site.sum.call(b"0")
    site.start("n1")
    assert site.sum.ask(b"", node="n1") == total


@pytest.mark.parametrize("role", ["proposer", "learner"])
def test_replicas_that_do_not_vote_stop_and_name_the_class(make_site, role):
    site = make_site(("n1",))
    site.start("n1")
    lottery = site.client.machine("lottery").proxy(Lottery)
    drawn = lottery.draw(1)
    site.start("x1", "x2", machines=(), roles=(role,))
    for name in ("x1", "x2"):
        with pytest.raises(NodeFailedError, match="lacks the state machine 'lottery'"):
            site.nodes[name].wait(DEADLINE_SECONDS)
    assert lottery.all() == {1: drawn}


def test_the_only_running_proposer_stops_when_it_recovers_a_call(make_site):
    site = make_site()
    site.start(*MEMBERS, machines=(), roles=("acceptor",))
    site.start("p1", roles=("proposer",))
    site.sum.call(b"5")
    site.nodes["p1"].stop()
    site.start("p2", machines=(), roles=("proposer",))
    with pytest.raises(NodeFailedError, match=LACKS):
        site.nodes["p2"].wait(DEADLINE_SECONDS)
    site.start("p2", roles=("proposer",))
    assert site.sum.call(b"1") == b"6"


def test_the_only_member_stops_without_its_machine_and_keeps_the_state(make_site):
    site = make_site(("n1",))
    site.start("n1")
    site.sum.call(b"5")
    site.start("n1", machines=())
    with pytest.raises(NodeFailedError, match=LACKS):
        site.nodes["n1"].wait(DEADLINE_SECONDS)
    site.start("n1")
    assert site.sum.ask(b"") == b"5"


def test_a_backup_is_restored_beside_a_majority_without_its_machines(make_site):
    old = make_site(("n1",))
    old.start("n1")
    old.sum.call(b"5")
    old.client.propose("entry")
    site = make_site()
    site.start_with_machines_on_n1()
    assert restore_backup(site.client, old.backup(), timeout=DEADLINE_SECONDS)
    site.await_lacking("n2", "n3")
    assert site.sum.call(b"1") == b"6"
    site.start("n2")
    assert site.sum.ask(b"", node="n2") == b"6"


def test_an_unused_machine_is_added_and_dropped_host_by_host(make_site, caplog):
    site = make_site()
    site.start(*MEMBERS, machines=())
    with pytest.raises(RejectedError, match="no state machine is called 'sum'"):
        site.sum.ask(b"")
    for machines in (MACHINES, MACHINES[:1]):
        for name in MEMBERS:
            site.start(name, machines=machines)
            site.client.kv.put("key", name)
    site.sum.call(b"5")
    assert [site.sum.ask(b"", node=name) for name in MEMBERS] == [b"5"] * 3
    assert "lacks the" not in caplog.text


@pytest.mark.parametrize(("name", "options"), [("n3", {}), ("x1", {"roles": ("learner",)})])
def test_a_replica_catches_up_with_a_cluster_that_abandoned_a_machine(make_site, monkeypatch, name, options):
    site = make_site()
    site.write_old_log()
    with monkeypatch.context() as patch:
        # Like release 8, these nodes skip the call, and save a snapshot without the machine.
        patch.setattr(MachineUse, "require_complete", lambda use: use.skipped.clear())
        site.start("n1", "n2", machines=(), settings=NO_AUDITS)
        assert site.client.kv.get("key").value == b"old"
        site.client.kv.put("key", "new")
        assert [site.client.kv.get("key", node=each).value for each in ("n1", "n2")] == [b"new"] * 2
    for _ in range(2):
        site.start(name, machines=(), **options)
        assert site.client.kv.get("key", node=name).value == b"new"


def test_a_machine_that_was_called_before_the_upgrade_is_needed_if_the_leader_has_it(make_site, caplog):
    site = make_site()
    site.write_old_log()
    site.start(*MEMBERS, settings=NO_AUDITS)
    assert [site.sum.ask(b"", node=name) for name in MEMBERS] == [b"5"] * 3
    site.start("n3", machines=())
    site.start("x1", machines=(), roles=("learner",))
    with pytest.raises(NodeFailedError, match=LACKS):
        site.nodes["x1"].wait(DEADLINE_SECONDS)
    eventually(lambda: "n3 restarts without state, and votes" in caplog.text)
    site.start("n3")
    assert site.sum.ask(b"", node="n3") == b"5"
