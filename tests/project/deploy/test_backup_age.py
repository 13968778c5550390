"""The script that reports the time of the newest backup, and the alerts on that time."""

import json
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

DEPLOY = Path(__file__).parents[3] / "docs/deploy"
HOUR = 3600
FULL = "redpaxos_backup_timestamp_seconds"
INCREMENTAL = "redpaxos_incremental_backup_timestamp_seconds"
JOB_CREATED = 'kube_cronjob_created{cronjob="redpaxos-backup-incremental"}'
JOB_SUCCEEDED = 'kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup-incremental"}'


@pytest.mark.needs("Linux")
@pytest.mark.parametrize(("ages_hours", "exit_code"), [((49, 25), 0), ((27, 51), 1), ((), 1)])
def test_the_script_reports_the_newest_backup_by_its_name(tmp_path, ages_hours, exit_code):
    now = datetime.now(UTC).replace(microsecond=0)
    times = [now - timedelta(hours=age) for age in ages_hours]
    for cluster, time in zip(("z-main", "main2"), times, strict=False):
        (tmp_path / f"{cluster}-{time:%Y%m%dT%H%M%SZ}.backup").touch()
    (tmp_path / f"main-{now:%Y%m%dT%H%M%SZ}.backup.partial").touch()
    result = subprocess.run(["sh", DEPLOY / "backup-age.sh", tmp_path], capture_output=True, text=True, check=False)
    seconds = int(max(times).timestamp()) if times else 0
    assert (result.returncode, result.stdout) == (exit_code, f"redpaxos_backup_timestamp_seconds {seconds}\n")


@pytest.mark.needs("Linux")
@pytest.mark.parametrize(("full_hours", "incremental_hours", "exit_code"), [(25, 0.5, 0), (25, 2, 1), (27, 0.5, 1)])
def test_the_script_judges_full_and_incremental_backups_separately(tmp_path, full_hours, incremental_hours, exit_code):
    full, incremental = (datetime.now(UTC) - timedelta(hours=age) for age in (full_hours, incremental_hours))
    (tmp_path / f"main-{full:%Y%m%dT%H%M%SZ}.backup").touch()
    (tmp_path / f"main-{incremental:%Y%m%dT%H%M%SZ}-0123abcd.increment").touch()
    result = subprocess.run(["sh", DEPLOY / "backup-age.sh", tmp_path], capture_output=True, text=True, check=False)
    metrics = [f"{FULL} {int(full.timestamp())}", f"{INCREMENTAL} {int(incremental.timestamp())}"]
    assert (result.returncode, result.stdout.splitlines()) == (exit_code, metrics)


@pytest.mark.needs("Linux")
@pytest.mark.parametrize(
    ("full_hours", "incremental_hours", "exit_code"),
    [([27, -1], [], 1), ([-9000], [], 1), ([1], [2, -1], 1), ([1], [-1], 1), ([1, -1], [0, -1], 0), ([-0.01], [], 0)],
)
def test_the_script_ignores_files_from_the_future(tmp_path, full_hours, incremental_hours, exit_code):
    now = datetime.now(UTC)
    metrics = []
    for metric, suffix, ages in (FULL, ".backup", full_hours), (INCREMENTAL, "-0123abcd.increment", incremental_hours):
        times = [now - timedelta(hours=age) for age in ages]
        for time in times:
            (tmp_path / f"main-{time:%Y%m%dT%H%M%SZ}{suffix}").touch()
        if ages:
            metrics.append(f"{metric} {int(times[0].timestamp()) if ages[0] > -1 else 0}")
    result = subprocess.run(["sh", DEPLOY / "backup-age.sh", tmp_path], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout.splitlines()) == (exit_code, metrics)


@pytest.mark.needs("promtool")
@pytest.mark.parametrize(
    ("times", "alerts"),
    [
        ({'redpaxos_backup_timestamp_seconds{instance="n1"}': 2 * HOUR}, []),
        ({'redpaxos_backup_timestamp_seconds{instance="n1"}': 0}, ["Old"]),
        ({f'redpaxos_backup_timestamp_seconds{{instance="n{hours}"}}': hours * HOUR for hours in (0, 2)}, []),
        ({'kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup"}': 2 * HOUR}, []),
        ({'kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup"}': 0}, ["Old"]),
        ({'kube_cronjob_status_last_successful_time{cronjob="other"}': 2 * HOUR}, ["Unknown"]),
        ({FULL: 0, INCREMENTAL: 26.5 * HOUR}, ["Old"]),
        ({FULL: 2 * HOUR, INCREMENTAL: 25 * HOUR}, ["IncrementOld"]),
        ({FULL: 2 * HOUR, JOB_CREATED: 0}, ["IncrementOld"]),
        ({FULL: 2 * HOUR, JOB_CREATED: 0, JOB_SUCCEEDED: 26.5 * HOUR}, []),
        ({FULL: 28 * HOUR, INCREMENTAL: 28 * HOUR}, ["Old", "IncrementOld"]),
        ({f'{FULL}{{instance="n{hours}"}}': hours * HOUR for hours in (0, 28)}, ["Old"]),
        ({f'{FULL}{{instance="n{hours}"}}': hours * HOUR for hours in (2, 28)}, []),
    ],
)
@pytest.mark.slow
def test_the_alerts_fire_for_an_old_or_unreported_backup(tmp_path, times, alerts):
    series = [{"series": name, "values": f"{seconds}x330"} for name, seconds in times.items()]
    firing = [{"labels": f'{{alertname="RedpaxosBackup{alert}"}}', "value": 1} for alert in alerts]
    check = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "27h", "exp_samples": firing}
    tests = [{"interval": "5m", "input_series": series, "promql_expr_test": [check]}]
    rules = {"rule_files": [str(DEPLOY / "backup-alerts.yml")], "evaluation_interval": "5m", "tests": tests}
    (tmp_path / "test.yml").write_text(json.dumps(rules))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)
