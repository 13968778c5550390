"""No stop is silent: the log, the status and the alerts report each."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from redpaxos import TrimmedError
from redpaxos.admin.overview import Observer
from tests.consumers.workers import failing

ALERTS = Path(__file__).parents[2] / "docs/deploy/alerts.yml"


def test_a_parked_stream_is_logged_with_its_remedies_and_is_a_warning_until_resumed(workers, client, caplog):
    def is_reported():
        return any("parked streams: billing" in text for text in Observer("test").overview(client)["warnings"])

    workers.append(3)
    workers.drain(failing(2), attempts=1)
    for remedy in ("consumer retry billing --revision 2", "consumer skip billing 2"):
        assert remedy in caplog.text
    workers.until(lambda _: is_reported())
    workers.billing.skip(2)
    workers.until(lambda _: not is_reported())


@pytest.mark.parametrize(("time_limit", "cause"), [(None, "ValueError: declined"), (0.05, "AbandonedCallError: ")])
def test_the_error_that_reports_a_parked_stream_names_its_cause(workers, released, caplog, time_limit, cause):
    workers.append(1)
    workers.drain(
        lambda entry: released.wait(60) if time_limit else failing(1)(entry), attempts=1, time_limit=time_limit
    )
    assert [cause in record.getMessage() for record in caplog.records if record.levelname == "ERROR"] == [True]


@pytest.mark.parametrize("control", ["", "\x1b"])
def test_the_first_failure_is_logged_with_its_traceback_and_whole_message(workers, caplog, control):
    message = f"invalid:\n{'x' * 300}{control}\nlast field"

    def parse_the_order(entry):
        raise ValueError(message)

    workers.append(1)
    workers.drain(parse_the_order, attempts=2)
    assert [caplog.text.count(text) for text in ("in parse_the_order", "last field", "\x1b")] == [1, 1, 0]
    assert any(record.exc_info for record in caplog.records) == (not control)


def test_a_new_worker_logs_the_traceback_of_an_entry_that_an_earlier_worker_has_parked(workers, caplog):
    def deploy_a_bad_fix(entry):
        raise ValueError("declined")

    workers.append(1)
    workers.drain(failing(1), attempts=1)
    workers.drain(deploy_a_bad_fix, attempts=1)
    assert [caplog.text.count(text) for text in ("attempt 2 failed", "in deploy_a_bad_fix")] == [1, 1]


def test_a_retry_has_a_traceback_only_if_it_fails_in_a_new_place(workers, caplog):
    def connect(entry):
        raise ValueError(f"refused {entry.attempt} times")

    def insert(entry):
        raise ValueError("no such column")

    workers.append(1)
    workers.drain(lambda entry: (connect if entry.attempt < 3 else insert)(entry), attempts=4)
    assert [caplog.text.count(text) for text in ("attempt 4 failed", "in connect\n", "in insert\n")] == [1, 1, 1]


def test_a_new_worker_logs_the_traceback_of_a_dead_letter_that_fails_for_a_parked_entry(workers, caplog):
    def bury(entry, error):
        raise KeyError("no such table")

    workers.append(1)
    workers.drain(failing(1), attempts=1)
    workers.drain(failing(1), attempts=1, dead_letter=bury)
    assert caplog.text.count("in bury\n") == 1


@pytest.mark.parametrize("is_async", [False, True])
def test_the_error_that_ends_a_following_worker_is_logged(workers, client, caplog, is_async):
    workers.drain()
    workers.append(3)
    assert not workers.status().trimmed
    client.trim(2, force=True)
    assert isinstance(workers.runs[workers.start(is_async=is_async)].exception(60), TrimmedError)
    assert "consumer billing: a worker has ended with TrimmedError" in caplog.text
    assert workers.status().trimmed


def test_an_exit_is_logged_if_it_ends_only_the_thread_of_a_worker(workers, caplog):
    workers.append(1)
    with pytest.raises(SystemExit):
        workers.billing.run(lambda entry: sys.exit(2))
    assert "has ended" not in caplog.text
    assert isinstance(workers.runs[workers.start(lambda entry: sys.exit(2))].exception(60), SystemExit)
    assert "consumer billing: a worker has ended with SystemExit: 2" in caplog.text


@pytest.mark.needs("promtool")
@pytest.mark.parametrize(
    ("revisions", "lag", "is_late"),
    [
        pytest.param("50x15", "1x15", True, id="hung on a quiet log"),
        pytest.param("50+9x15", "1+9x15", True, id="hung on a busy log"),
        pytest.param("50x15", "0x15", False, id="idle"),
        pytest.param("900+100x15", "300x15", False, id="three minutes behind"),
        pytest.param("50x9 5050x5", "0x9 5000x5", False, id="a recent burst"),
        pytest.param("50x9 20x5", "0x15", False, id="restored to a shorter log"),
    ],
)
@pytest.mark.slow
def test_an_alert_fires_when_an_entry_has_waited_for_ten_minutes(tmp_path, revisions, lag, is_late):
    metrics = {
        "log_last_revision{": revisions,
        'consumer_lag{consumer="billing",': lag,
        'consumer_workers{consumer="billing",': "1x15",
    }
    series = [
        {"series": f'redpaxos_{start}job="redpaxos",instance="{node}"}}', "values": values}
        for node in ("n1", "n2", "n3")
        for start, values in metrics.items()
    ]
    check_alerts(tmp_path, series, 'consumer="billing"', ["ConsumerLate"] if is_late else [])


@pytest.mark.needs("promtool")
@pytest.mark.parametrize(("kind", "alert"), [("consumer_blocked", "ConsumerBlocked"), ("worker_stuck", "WorkerStuck")])
@pytest.mark.slow
def test_one_alert_fires_for_a_worker_that_has_stopped(tmp_path, kind, alert):
    series = [{"series": f'redpaxos_warning{{kind="{kind}",job="redpaxos",instance="n1"}}', "values": "1x15"}]
    check_alerts(tmp_path, series, 'alertname=~".*(Consumer|Worker|Warning).*"', [alert])


@pytest.mark.needs("promtool")
@pytest.mark.parametrize(("value", "alerts"), [(1, ["WorkerStuck"]), (0, [])])
@pytest.mark.slow
def test_an_alert_fires_for_a_stuck_worker_that_is_not_in_a_node(tmp_path, value, alerts):
    series = [{"series": 'redpaxos_worker_stuck{job="shop",instance="w1",consumer="kitchen"}', "values": f"{value}x15"}]
    check_alerts(tmp_path, series, 'job="shop"', alerts)


def check_alerts(tmp_path, series, selector, alerts):
    query = f'count by (alertname) (ALERTS{{alertstate="firing",{selector}}})'
    firing = [{"labels": f'{{alertname="Redpaxos{alert}"}}', "value": 1} for alert in alerts]
    check = {"expr": query, "eval_time": "15m", "exp_samples": firing}
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": [check]}]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)
