"""The overview has the warnings and the lines of `status`, and a verdict that follows from them."""

import pytest

from redpaxos import Retry
from redpaxos.admin import overview
from redpaxos.admin.consumer_warnings import read_consumer_warnings
from redpaxos.admin.health import Health
from redpaxos.admin.overview import Observer, without_server
from redpaxos.errors import NotDoneError
from tests.helpers.reports import MEMBERS, answer, answers


@pytest.fixture
def overview_of(redpaxos_cluster, monkeypatch):
    """A function that returns the next overview, for which the nodes give these reports."""
    observer = Observer("test")

    def next_overview(reports):
        monkeypatch.setattr(type(redpaxos_cluster), "reports", lambda *_, **__: reports)
        return observer.overview(redpaxos_cluster)

    redpaxos_cluster.propose("settled")
    return next_overview


def of_members(**more):
    return [each for node in MEMBERS for each in answers(node, **more)]


def test_equal_warnings_of_several_nodes_are_one_line(overview_of):
    lines = overview_of(of_members(is_scrub_overdue=True, is_mute=True))["warnings"]
    assert sum(line.startswith("n1, n2, n3: it has not checked all its rows") for line in lines) == 1
    assert sum(line.startswith("n1, n2, n3 are not ready: it receives messages") for line in lines) == 1
    assert len(lines) == 2


@pytest.mark.parametrize(
    ("reports", "headline", "text"),
    [
        (of_members(stalled_slot=10), "Writes have stopped", "the log is stalled at slot 10"),
        (answers("n1"), "Writes have stopped", "no quorum"),
        (of_members(is_half_restored=True), "Writes have stopped", "a restore is not finished"),
        (of_members(refuses_entries=True), "Full", "new entries are refused for lack of disk space"),
        ([], "No node responds", "no node responds"),
    ],
)
def test_the_verdict_is_bad_if_no_entry_can_be_appended(overview_of, reports, headline, text):
    found = overview_of(reports)
    assert (found["tone"], found["headline"], text in found["line"]) == ("bad", headline, True)


def test_the_verdict_is_bad_if_the_read_of_the_health_command_fails(overview_of, monkeypatch):
    def time_out(*_):
        raise NotDoneError("no answer")

    assert overview_of(of_members())["tone"] == "good"
    monkeypatch.setattr(overview, "read_seconds", time_out)
    found = overview_of(of_members())
    assert (found["tone"], found["headline"], found["work"]["consumers"]) == ("bad", "Requests time out", None)


def test_members_that_share_a_disk_are_a_warning(overview_of):
    disks = {"n1": "a", "n2": "a", "n3": "b"}
    reports = [each | {"disk": {"machine": disks[each["node"]], "devices": ["sda"]}} for each in of_members()]
    assert any("the members n1 and n2 share a disk" in line for line in overview_of(reports)["warnings"])


def test_a_silent_learner_without_a_disk_keeps_its_row_for_a_while(overview_of, monkeypatch):
    overview_of([*of_members(), answer("l1", "learner")])
    assert overview_of(of_members())["tables"][0]["rows"][0][:2] == ["l1", "no answer"]
    monkeypatch.setattr(overview, "_MISSED_SECONDS", 0)
    assert [node["node"] for node in overview_of(of_members())["nodes"]] == MEMBERS


def test_a_broker_is_not_called_redis():
    assert without_server("test", "no connection to nats://127.0.0.1:1")["headline"] == "No connection to the broker"


def test_status_and_the_overview_have_the_same_warnings_about_consumers(redpaxos_cluster):
    client = redpaxos_cluster
    client.consumer("reports").run(print, prefix="old", follow=False)
    client.stream("old").append(1, 2)
    client.trim(client.end_revision(), force=True)
    client.stream("new").append(1)
    client.consumer("billing").run(lambda entry: Retry(after=7 * 86400), prefix="new", follow=False)
    warnings = read_consumer_warnings(client, Health(client.status()), 60)
    assert [warning.kind for warning in warnings] == ["consumer_paused", "consumer_overtaken"]
    assert {warning.text for warning in warnings} <= set(Observer("test").overview(client)["warnings"])
