"""A stalled log and a slow actor appear in the status, in the leader's log and in the shipped alerts."""

import json
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from redpaxos.admin.health import Health
from redpaxos.node.monitor import Monitor
from tests.helpers.reports import MEMBERS, answer


def answers(**of_leader):
    acceptors = [answer(name, admitted=True, is_slow=name == "n1") for name in MEMBERS]
    return [*acceptors, answer("p1", "proposer", phase="leading", leader="p1", **of_leader)]


@pytest.mark.parametrize(("is_hung", "kind"), [(False, "log_stalled"), (True, "actor_hung")])
def test_the_status_names_a_slow_actor_and_a_stall_that_no_hang_explains(is_hung, kind):
    health = Health(answers(stalled_slot=0, is_hung=is_hung))
    assert sorted(each[:2] for each in health.early_warnings()) == [("n1", "actor_slow"), ("p1", kind)]
    assert ("the log is stalled at slot 0" in health.line) != is_hung
    assert not health.why_not_ready("n1")


@pytest.mark.parametrize(
    ("name", "events"), [("p1", ["log_stalled", "actor_slow"]), ("n1", ["actor_slow"]), ("n2", [])]
)
def test_the_leader_logs_both_warnings_once_and_a_slow_actor_its_own(name, events, caplog):
    reports = answers(stalled_slot=7)
    monitor = Monitor(name, "test", lambda: SimpleNamespace(reports=lambda: reports))
    monitor.node = SimpleNamespace(reports=lambda _: [each for each in reports if each["node"] == name])
    for _ in range(2):
        monitor.log_warnings()
        monitor.look_at_others()
    assert [record.event for record in caplog.records if "on_receive" in record.message] == events
    assert monitor.is_wide_look(7) == (name == "p1")


@pytest.mark.slow
@pytest.mark.needs("promtool")
def test_each_warning_fires_one_alert_while_it_lasts(tmp_path):
    tests = []
    for kind, alert in (("log_stalled", "RedpaxosLogStalled"), ("actor_slow", "RedpaxosActorSlow")):
        series = [
            {"series": 'redpaxos_is_leader{job="redpaxos",instance="p1"}', "values": "1x20"},
            {"series": f'redpaxos_warning{{job="redpaxos",instance="p1",kind="{kind}"}}', "values": "1x15 0x4"},
        ]
        firing = [{"labels": f'{{alertname="{alert}",instance="p1"}}', "value": 1}]
        query = 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        expected = {"0m": [], "1m": firing, "15m": firing, "17m": []}
        checks = [{"expr": query, "eval_time": time, "exp_samples": samples} for time, samples in expected.items()]
        tests.append({"interval": "1m", "input_series": series, "promql_expr_test": checks})
    rules = Path(__file__).parents[2] / "docs/deploy/alerts.yml"
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(rules)], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)
