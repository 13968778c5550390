"""Settings that should be equal on all nodes are compared, and each difference is named."""

from types import SimpleNamespace

import pytest

from redpaxos.admin.doctor import compare_settings
from redpaxos.admin.health import Health
from redpaxos.admin.report import read_reports
from redpaxos.node.monitor import Monitor
from redpaxos.protocol.settings import SHARED_SETTINGS, Settings, shared_values
from tests.helpers.logs import own_records
from tests.helpers.reports import answer


def node(name, **settings):
    return answer(name, settings=shared_values(Settings(**settings)))


def warnings_of(*answers):
    return {each.node: each.text for each in Health(answers).early_warnings() if each.kind == "settings_differ"}


@pytest.mark.parametrize("name", SHARED_SETTINGS)
def test_the_node_that_differs_gets_a_warning_with_all_values(name):
    usual = getattr(Settings(), name)
    answers = (node("n1", **{name: 7}), node("n2"), node("n3"))
    difference = f"{name} is {usual} on n2, n3 and 7 on n1"
    assert {name: difference in text for name, text in warnings_of(*answers).items()} == {"n1": True}
    finding = compare_settings(read_reports(answers))
    assert (finding.verdict, difference in finding.text) == ("warning", True)


@pytest.mark.parametrize(("kind", "warned"), [("learner", []), ("proposer", ["shop"])])
def test_a_learner_needs_no_retention_but_the_other_settings(kind, warned):
    others = [node(name, retention_days=7, duplicate_window_days=9) for name in ("n1", "n2")]
    assert list(warnings_of(*others, answer("shop", kind, settings=shared_values(Settings())))) == warned
    slow = answer("shop", kind, settings=shared_values(Settings(election_timeout_seconds=7)))
    assert "election_timeout_seconds" in warnings_of(*others, slow)["shop"]


def test_every_difference_is_named_and_a_tie_warns_about_both_sides():
    warnings = warnings_of(node("n1", retention_days=1, value_bytes=100), node("n2"))
    assert list(warnings) == ["n1", "n2"]
    assert all("retention_days" in text and "value_bytes" in text for text in warnings.values())


def test_equal_values_local_settings_and_older_nodes_get_no_warning():
    answers = (node("n1", retention_days=float("inf"), scrub_seconds=5), node("n2", duplicate_window_days=30))
    assert warnings_of(*answers, answer("n3")) == {}
    assert compare_settings(read_reports(answers)) == ("settings", "ok", "no difference on n1, n2")


def test_doctor_does_not_approve_settings_that_it_has_not_seen():
    assert compare_settings([]).verdict == "unknown"
    assert compare_settings(read_reports([node("n1"), answer("n3")])).text == "no difference on n1"


def test_a_node_logs_when_its_settings_begin_and_cease_to_differ(caplog):
    caplog.set_level("INFO", "redpaxos")
    answers = [node("n1", retention_entries=10), node("n2"), node("n3")]
    monitor = Monitor("n1", "test", lambda: SimpleNamespace(reports=lambda: answers))
    monitor.node = SimpleNamespace(reports=lambda timeout: answers[:1], is_ready=True)
    for limit in (0, 0, 10):
        answers[1:] = [node(name, retention_entries=limit) for name in ("n2", "n3")]
        monitor.look_at_others()
        monitor.log_warnings()
    assert [record.event for record in own_records(caplog)] == ["settings_differ", "warning_ended"]
