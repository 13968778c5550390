"""A replicated class runs on the leader alone, where its faults harm only its own callers."""

import io
from concurrent.futures import ThreadPoolExecutor
from random import SystemRandom
from typing import Annotated

import pytest

from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.machine import read
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import DEADLINE_SECONDS, eventually
from tests.helpers.lottery import ENTERED, LET_GO, Lottery, warnings


class Unfit:
    draws: dict[int, str] = {}  # noqa: RUF012

    def draw(self, ticket: int) -> float:
        return sum(map(float, self.draws.values()))

    @read
    def all(self) -> dict[int, str]:
        return dict(self.draws)


@pytest.fixture
def cluster():
    ENTERED.clear()
    LET_GO.clear()
    with LocalCluster("memory", machines={"lottery": Lottery, "other": Lottery}) as cluster:
        yield cluster
        LET_GO.set()


@pytest.mark.slow
def test_every_node_and_a_restored_cluster_have_the_state_that_the_caller_saw(cluster):
    client = cluster.connect()
    drawn = {ticket: client.machine("lottery").proxy(Lottery).draw(ticket) for ticket in range(3)}
    for _ in range(2):
        leader = cluster.leader()
        cluster.stop(leader)
        assert client.machine("lottery").proxy(Lottery, timeout=DEADLINE_SECONDS).all() == drawn
        cluster.start(leader)
    assert client.machine("lottery").proxy(Lottery, consistency="session").all() == drawn
    file = io.BytesIO()
    take_backup(client, cluster.name, file)
    with LocalCluster("memory", machines={"lottery": Lottery, "other": Lottery}) as new:
        restore_backup(new.connect(), BackupFile(file))
        lottery = new.connect().machine("lottery").proxy(Lottery)
        assert lottery.draw(1) > drawn[1]
        assert lottery.all()[2] == drawn[2]


@pytest.mark.slow
def test_a_method_that_hangs_is_reported_and_blocks_neither_locks_nor_other_classes_nor_shutdown(cluster):
    """A class is reported after two seconds."""
    client = cluster.connect(timeout=DEADLINE_SECONDS)
    leader = cluster.leader()
    with ThreadPoolExecutor() as pool:
        hanging = pool.submit(client.machine("lottery").proxy(Lottery).draw, 1, waits=True)
        try:
            assert ENTERED.wait(DEADLINE_SECONDS)
            with client.lock("door"):
                client.kv.put("key", "value")
                client.machine("other").proxy(Lottery).draw(1)
            eventually(lambda: any("'lottery'" in text and "draw()" in text for text in warnings(client)))
            ENTERED.clear()
            cluster.stop(leader)
            assert ENTERED.wait(DEADLINE_SECONDS)
        finally:
            LET_GO.set()
        drawn = hanging.result()
    assert client.machine("lottery").proxy(Lottery).all() == {1: drawn}


def test_a_caller_that_gives_up_on_a_slow_method_does_not_know_the_outcome(cluster):
    client = cluster.connect()
    lottery = client.machine("lottery").proxy(Lottery, timeout=0.5)
    eventually(lambda: lottery.draw(0))
    with pytest.raises(OutcomeUnknownError):
        lottery.draw(1, waits=True)
    LET_GO.set()
    eventually(lambda: 1 in lottery.all())


def test_a_version_that_cannot_load_the_state_is_reported_and_a_rollback_recovers_everything():
    deployed = [Lottery]

    def make():
        return deployed[-1]()

    with LocalCluster("memory", members=["n1"], machines={"lottery": make}) as cluster:
        client = cluster.connect(timeout=DEADLINE_SECONDS)
        lottery = client.machine("lottery").proxy(Lottery)
        drawn = lottery.draw(1)

        def deploy(kind):
            deployed.append(kind)
            cluster.stop("n1")
            cluster.start("n1")

        deploy(Unfit)
        eventually(lambda: any("field 'draws' cannot be loaded" in text for text in warnings(client)))
        with pytest.raises(RejectedError, match="field 'draws' cannot be loaded"):
            lottery.draw(2)
        client.kv.put("key", "value")
        deploy(Lottery)
        assert (lottery.all(), warnings(client)) == ({1: drawn}, [])


@pytest.mark.slow
def test_a_node_that_cannot_load_the_state_leaves_calls_and_reads_to_the_others(monkeypatch):
    deployed = [Lottery]

    def make():
        return deployed[-1]()

    with LocalCluster("memory", machines={"lottery": make}) as cluster:
        client = cluster.connect(timeout=DEADLINE_SECONDS)
        machine = client.machine("lottery")
        drawn = {1: machine.proxy(Lottery).draw(1)}
        cluster.stop("n3")
        deployed.append(Unfit)
        cluster.start("n3")
        eventually(lambda: client.transfer_lead("n3"))
        eventually(lambda: drawn.update({2: machine.proxy(Lottery).draw(2)}))
        assert cluster.leader() != "n3"
        ask = machine.ask

        def ask_unfit_node(question, *, consistency="linearizable", timeout):
            node = "" if consistency == "linearizable" else "n3"
            return ask(question, consistency=consistency, node=node, timeout=timeout)

        monkeypatch.setattr(machine, "ask", ask_unfit_node)
        assert machine.proxy(Lottery, consistency="session").all() == drawn


@pytest.mark.slow
def test_a_read_that_times_out_behind_a_method_names_the_method(cluster):
    client = cluster.connect(timeout=DEADLINE_SECONDS)
    with ThreadPoolExecutor() as pool:
        pool.submit(client.machine("lottery").proxy(Lottery).draw, 1, waits=True)
        try:
            assert ENTERED.wait(DEADLINE_SECONDS)
            patient = pool.submit(client.machine("lottery").proxy(Lottery).all)
            with pytest.raises(NotDoneError, match=r"the class 'lottery' on node n\d was busy in draw\(\)"):
                client.machine("lottery").proxy(Lottery, timeout=2).all()
        finally:
            LET_GO.set()
        assert list(patient.result()) == [1]


class Billing:
    FEE = 5
    owed: int = 0

    def charge(self, fee: int) -> int:
        Billing.FEE = fee
        self.owed += fee
        return self.owed


def test_a_call_whose_change_would_not_be_stored_is_rejected():
    with LocalCluster("memory", machines={"billing": Billing}) as cluster:
        billing = cluster.connect(timeout=DEADLINE_SECONDS).machine("billing").proxy(Billing)
        with pytest.raises(RejectedError, match=r"Billing\.FEE is not stored"):
            billing.charge(7)
        assert billing.charge(5) == 5


@pytest.mark.slow
def test_a_stored_salt_survives_a_failover():
    def make():
        # Each node draws its own salt, as separate processes do.
        class Passwords:
            SALT: Annotated[str, "stored"] = f"secret {SystemRandom().random()}"

            def salt(self) -> str:
                return self.SALT

        return Passwords()

    with LocalCluster("memory", machines={"passwords": make}) as cluster:
        passwords = cluster.connect(timeout=DEADLINE_SECONDS).machine("passwords").proxy(type(make()))
        salt = passwords.salt()
        cluster.stop(cluster.leader())
        assert passwords.salt() == salt
