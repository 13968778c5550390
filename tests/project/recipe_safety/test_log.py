"""The manual's account and single writer stay correct through a paused writer and a killed leader."""

import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import accumulate, count

import pytest

import redpaxos
from redpaxos.admin.health import Health
from tests.helpers.inbox import wait_until
from tests.helpers.servers import freeze
from tests.project.examples.programs import EXAMPLES, NODE, running
from tests.project.recipe_safety.schedules import every_schedule
from tests.project.recipe_safety.sources import block_with, with_pauses

pytestmark = pytest.mark.slow


def recipe(name, pause=lambda: None, without=""):
    """Return a class of the manual or the examples, which pauses before each request. `without` is text to remove."""
    if name == "Writer":
        source = (EXAMPLES / "single_writer.py").read_text(encoding="utf-8").partition("if __name__")[0]
    else:
        source = block_with("log.md", f"class {name}:").partition("with redpaxos.connect")[0]
    assert without in source
    names = {"pause": pause}
    exec(with_pauses(source.replace(without, "")), names)
    return names[name]


def lowest_balance(cluster):
    return min(accumulate(entry.value["amount"] for entry in cluster.log(needs_quorum=True)))


def late_values(cluster):
    """Return the values, each a writer's name and a number, that follow another writer's marker."""
    late, writer = [], None
    for entry in cluster.log(needs_quorum=True):
        if isinstance(entry.value, dict):
            writer = entry.value["writer"]
        elif entry.value[0] != writer:
            late.append(entry.value)
    return late


def deposit(cluster):
    assert recipe("Account")(cluster, "ann").change(100, "deposit")


def withdraw(copy, without=""):
    copy.output.append(recipe("Account", copy.pause, without)(copy.cluster, "ann").change(-70, f"payment-{id(copy)}"))


def write(copy, without=""):
    name = str(id(copy))
    writer = recipe("Writer", copy.pause, without)(copy.cluster, name)
    with suppress(redpaxos.ConflictError):
        for number in (0, 2):
            writer.append([name, number], [name, number + 1])
            copy.output += [[name, number], [name, number + 1]]


def test_only_one_of_two_withdrawals_succeeds_wherever_they_pause():
    for cluster, (first, second) in every_schedule(withdraw, prepare=deposit):
        assert sorted(first.output + second.output) == [False, True]
        assert lowest_balance(cluster) == 30


def test_a_paused_writer_appends_nothing_after_its_successor():
    acknowledged_counts = set()
    for cluster, (first, second) in every_schedule(write):
        assert late_values(cluster) == []
        values = [entry.value for entry in cluster.log() if isinstance(entry.value, list)]
        assert values in (first.output + second.output, second.output + first.output)
        acknowledged_counts.add(len(first.output))
    assert acknowledged_counts == {0, 2, 4}


def test_the_schedules_break_both_recipes_without_their_condition():
    condition = ", if_version=self.version"
    withdrawals = every_schedule(lambda copy: withdraw(copy, condition), prepare=deposit)
    assert any(lowest_balance(cluster) < 0 for cluster, _ in withdrawals)
    assert any(late_values(cluster) for cluster, _ in every_schedule(lambda copy: write(copy, condition)))


class Processes:
    """Three nodes that run as processes."""

    def __init__(self, held, url, directory):
        self.connect = lambda: held.enter_context(redpaxos.connect(url, cluster="demo", timeout=120))
        self._nodes = {
            name: held.enter_context(running(sys.executable, "-c", NODE, name, directory / name, url))
            for name in ("n1", "n2", "n3")
        }
        self.cluster = self.connect()
        self.cluster.kv.put("ready", "yes")
        wait_until(
            lambda: sum(bool(report.admitted) for report in Health(self.cluster.reports()).reports) == 3, "votes", 120
        )

    def kill_leader(self):
        """Kill the node that proposed the last entry."""
        *_, last = self.cluster.log()
        leader = self._nodes[last.ballot[1]]
        freeze(leader.pid)
        leader.kill()
        leader.wait()


@pytest.fixture
def nodes(redis_server, tmp_path):
    with ExitStack() as held:
        yield Processes(held, redis_server.url, tmp_path)


def kill_at_request(number, nodes):
    """Return a pause that kills the leader just before the request with this number."""
    numbers = count(1)
    return lambda: next(numbers) == number and nodes.kill_leader()


@pytest.mark.server
@pytest.mark.processes
def test_racing_withdrawals_empty_the_account_exactly_through_a_killed_leader(nodes):
    """It starts three nodes, and waits for an election."""
    deposit(nodes.cluster)
    account_class = recipe("Account", kill_at_request(40, nodes))

    def drain(name):
        account, paid = account_class(nodes.connect(), "ann"), []
        while account.change(-2, payment := f"{name}-{len(paid)}"):
            paid.append(payment)
        assert all(account.change(-2, payment) for payment in paid)
        return paid

    with ThreadPoolExecutor(3) as pool:
        paid = [payment for payments in pool.map(drain, "abc") for payment in payments]
    _, *withdrawals = nodes.cluster.log()
    assert sorted(entry.id for entry in withdrawals) == sorted(paid)
    assert (len(paid), lowest_balance(nodes.cluster)) == (50, 0)
    assert len({entry.ballot[1] for entry in withdrawals}) > 1


@pytest.mark.server
@pytest.mark.processes
def test_a_writer_outlasts_a_killed_leader_and_its_predecessor_stays_fenced(nodes):
    """It starts three nodes, and waits for an election."""
    old = recipe("Writer")(nodes.connect(), "old")
    old.append(["old", 0])
    new = recipe("Writer", kill_at_request(5, nodes))(nodes.connect(), "new")
    for number in range(0, 20, 2):
        new.append(["new", number], ["new", number + 1])
    with pytest.raises(redpaxos.ConflictError) as conflict:
        old.append(["old", 1])
    assert conflict.value.last_version == new.version
    log = list(nodes.cluster.log())
    assert [entry.value for entry in log[3:]] == [["new", number] for number in range(20)]
    assert log[3].ballot[1] != log[-1].ballot[1]
