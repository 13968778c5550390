"""Early warnings, readiness and collapsed log lines, from synthetic reports."""

import io
import json
import logging
import time
from types import SimpleNamespace

import pytest

from redpaxos.admin.health import Health
from redpaxos.admin.overview import Observer
from redpaxos.cli.logs import FoldingHandler, JsonLines
from redpaxos.locks import Claim
from redpaxos.node.monitor import Monitor
from tests.helpers.logs import own_records
from tests.helpers.reports import answer, answers


def monitor_of(report):
    monitor = Monitor("n1", "test", connect=None)
    monitor.node = SimpleNamespace(reports=lambda timeout: [report], is_ready=True)
    return monitor


@pytest.mark.parametrize(
    ("vitals", "kinds"),
    [
        ({"disk_bytes": 10**10, "disk_free_bytes": 9 * 10**8}, ["disk_low"]),
        ({"disk_bytes": 10**10, "disk_free_bytes": 2 * 10**9}, []),
        ({"disk_bytes": 10**13, "disk_free_bytes": 10**11}, []),
        ({"syncs": {"median_seconds": 0.001, "longest_seconds": 2}}, ["sync_slow"]),
        ({"syncs": {"median_seconds": 0.001, "longest_seconds": 0.2}}, []),
        ({"time": 60}, ["clock_apart"]),
        ({"time": 1, "last_entry_time": 3600}, ["entry_time_ahead"]),
        ({"time": 1, "last_entry_time": 30}, []),
        ({"reconnected_lately": True}, ["redis_lost"]),
    ],
)
def test_only_the_affected_node_is_named(vitals, kinds):
    reports = [answer("n1", **vitals), answer("n2", time=0), answer("n3", time=1)]
    assert [warning[:2] for warning in Health(reports).early_warnings()] == [("n1", kind) for kind in kinds]


def test_a_lost_connection_is_reported_with_its_own_cause():
    [warning] = Health([answer(reconnected_lately=True, loss="its login\x1b expired")]).early_warnings()
    assert warning.text == r"it recently lost a connection to Redis: its login\x1b expired"


def test_a_warning_is_logged_when_it_begins_and_when_it_ends(caplog):
    caplog.set_level(logging.INFO, "redpaxos")
    report = answer(disk_bytes=10**10)
    monitor = monitor_of(report)
    for free_bytes in (5 * 10**9, 2 * 10**6, 10**6, 5 * 10**9, 5 * 10**9):
        report["disk_free_bytes"] = free_bytes
        monitor.log_warnings()
    assert [record.event for record in own_records(caplog)] == ["disk_low", "warning_ended"]


@pytest.mark.parametrize(
    ("report", "is_ready"),
    [
        ({"admitted": False, "membership": {"number": 0}}, True),
        ({"admitted": False, "membership": {"number": 1}}, False),
        ({"has_state": False}, False),
        ({"slots": 1, "known_end": 5000}, False),
    ],
)
def test_a_node_is_ready_unless_it_has_to_catch_up(report, is_ready):
    monitor = monitor_of(answer(**report))
    assert (monitor.why_not_ready(monitor.health()) == "") == is_ready


@pytest.mark.parametrize(
    "lack", [{"has_state": False}, {"known_end": 5000}, {"admitted": False, "membership": {"number": 1}}]
)
def test_a_node_that_has_to_catch_up_does_not_hold_up_the_start_of_the_others(lack):
    alone, following = (Health(answers("n2", leader=leader, **lack)) for leader in ("", "n1"))
    assert alone.why_not_ready("n2") == ""
    assert alone.why_unhealthy("n2")
    assert following.why_not_ready("n2")


def test_a_member_without_an_acceptor_is_logged_once(caplog):
    client = SimpleNamespace(reports=lambda: [answer("n1", admitted=False), answer("n3", "proposer")])
    monitor = Monitor("n1", "test", lambda: client)
    for _ in range(2):
        monitor.look_at_others()
    assert [(record.event, "none on n3" in record.message) for record in own_records(caplog)] == [("no_acceptor", True)]


def wide_looks_after(nodes):
    """Return the monitor, and which checks in ten minutes query the other nodes after these have responded."""
    client = SimpleNamespace(reports=lambda: [each for node in nodes for each in answers(node)])
    monitor = Monitor("n1", "test", lambda: client)
    monitor.look_at_others()
    return monitor, list(filter(monitor.is_wide_look, range(1, 121)))


def test_the_others_are_queried_at_startup_and_then_rarely_while_healthy():
    assert wide_looks_after(["n1", "n2", "n3"])[1] == [1, 2, 3, 4, 5, 6, 60, 120]
    assert wide_looks_after(["n2"])[1] == [1, 2, 3, 4, 5, *range(6, 121, 6)]


def test_the_others_are_queried_at_the_next_check_after_the_clock_was_set(monkeypatch):
    monitor, _ = wide_looks_after(["n1", "n2", "n3"])
    later = SimpleNamespace(time=lambda: time.time() + 10, monotonic=time.monotonic)
    monkeypatch.setattr("redpaxos.node.monitor.time", later)
    assert monitor.is_wide_look(7)
    monitor.look_at_others()
    assert not monitor.is_wide_look(8)


def test_a_node_without_reports_is_not_ready():
    monitor = monitor_of({})
    assert "it is starting" in monitor.why_not_ready(monitor.health())


def test_a_malformed_log_call_does_not_raise_in_its_caller(capsys):
    FoldingHandler(io.StringIO()).handle(logging.LogRecord("mine", logging.WARNING, "", 0, "%d", ("text",), None))
    assert "TypeError" in capsys.readouterr().err


def test_a_burst_logs_its_first_line_and_one_line_with_the_count():
    stream = io.StringIO()
    handler = FoldingHandler(stream, JsonLines("n1", "test"))
    for text in (*["same\nagain"] * 1000, "other"):
        handler.handle(logging.LogRecord("redpaxos", logging.WARNING, "", 0, text, (), None))
    handler.end_bursts()
    lines = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert [(line["message"], line["count"]) for line in lines] == [
        ("same\nagain", 1),
        ("other", 1),
        ("same\nagain", 999),
    ]


def test_the_same_warning_about_many_clients_is_one_burst():
    stream = io.StringIO()
    handler = FoldingHandler(stream)
    for sender in ("n2", "n3", *(f"client-{number:012x}" for number in range(50))):
        handler.handle(logging.LogRecord("redpaxos", logging.WARNING, "", 0, "refused %s", (sender,), None))
    handler.end_bursts()
    lines = [line.partition("refused ")[2] for line in stream.getvalue().splitlines()]
    assert lines == ["n2", "n3", "client-000000000000", "client-000000000031 (repeated: 49)"]


def test_the_age_of_a_lock_is_the_time_since_its_token_was_first_seen(monkeypatch):
    observer = Observer("test")

    def held_for(now, token):
        monkeypatch.setattr("redpaxos.admin.overview.time", SimpleNamespace(monotonic=lambda: now))
        return observer.lock_table([("job", [Claim("a", token)])])["rows"][0][-1]

    assert [held_for(0, 1), held_for(239, 1), held_for(240, 2), held_for(245, 2)] == ["", "≥ 3 min", "0 s", "5 s"]
    assert [held_for(300, 3), held_for(301, 3), held_for(360, 3)] == ["", "", "≥ 60 s"]


def test_a_monitor_connects_temporarily_and_only_if_it_cannot_borrow_a_client():
    events = []
    own = SimpleNamespace(reports=lambda: events.append("own") or [], close=lambda: events.append("closed"))
    lent = [None, SimpleNamespace(reports=lambda: events.append("borrowed") or [])]
    monitor = Monitor("n1", "test", lambda: own, lent.pop)
    for _ in range(2):
        monitor.look_at_others()
        monitor.disconnect_if_idle()
    assert events == ["borrowed", "own", "closed"]
