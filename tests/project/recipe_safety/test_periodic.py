"""The periodic job of docs/delays.md keeps running."""

import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest
import time_machine

from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually
from tests.project.recipe_safety.sources import block_with

pytestmark = pytest.mark.slow

RECIPE = block_with("delays.md", "def run_reports")
DAY = timedelta(days=1)


class Job:
    """Runs a version of the recipe, and records its runs."""

    def __init__(self, client, clock):
        self.client = client
        self.clock = clock
        self.runs = []
        self.page = {}
        exec(RECIPE, self.page)

    def deploy(self, old, new):
        assert old in RECIPE
        exec(RECIPE.replace(old, new), self.page)
        self.start()

    def start(self, period=DAY):
        self.page["run_reports"](self.client, self.runs.append, period, follow=False)

    def work(self, shift, period=DAY):
        """Let time pass for a worker that does not restart, and so plans nothing by itself."""

        def handle(entry):
            handled.append(entry)
            self.page["handle"](entry, self.client, self.runs.append, period)

        self.clock.shift(shift)
        handled = [None]
        while handled:
            handled.clear()
            self.client.consumer("reports").run(handle, prefix="reports", follow=False)

    @property
    def days(self):
        return [run.day for run in self.runs]


@pytest.fixture
def job():
    start = datetime(2100, 1, 1, 7, tzinfo=UTC)
    with time_machine.travel(start) as clock, LocalCluster("memory", members=["n1"]) as nodes:
        yield Job(nodes.connect(timeout=60), clock)


def test_cancelled_days_are_left_out(job):
    job.start()
    for day in range(2, 7):
        if day in (3, 4):
            assert job.client.cancel(f"report/2100-01-0{day}")
        if day == 4:
            job.start()
        job.work(DAY)
    assert job.days == [2, 5, 6]


@pytest.mark.parametrize(("old", "new"), [("propose(name,", 'propose({"day": name},'), ("1, 1, 6,", "1, 1, 9,")])
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_deploy_may_change_the_value_or_the_hour(job, old, new, is_cancelled):
    job.start()
    if is_cancelled:
        job.client.cancel("report/2100-01-02")
    job.clock.shift(timedelta(hours=3))
    job.deploy(old, new)
    for _ in range(3):
        job.work(DAY)
    assert job.days == [2, 3, 4][is_cancelled:]


@pytest.mark.parametrize("period", [timedelta(minutes=15), timedelta(hours=36), timedelta(weeks=1)], ids=str)
def test_any_period_works(job, period):
    job.start(period)
    for _ in range(3):
        job.work(period, period)
    assert [run - job.runs[0] for run in job.runs] == [0 * period, period, 2 * period]


def test_missed_runs_happen_oldest_first_beside_the_next_regular_one(job):
    job.start()
    job.work(3 * DAY)
    job.clock.shift(4 * DAY)
    job.start()
    job.work(DAY)
    assert job.days.count(9) == 1
    assert [day for day in job.days if day != 9] == [2, 3, 4, 5, 6, 7, 8]


def test_missed_runs_can_be_skipped(job):
    job.deploy("plan(cluster, datetime.fromisoformat(name),", "plan(cluster, datetime.now(UTC),")
    job.work(4 * DAY)
    job.work(DAY)
    assert job.days == [2, 6]


@pytest.mark.server
@pytest.mark.processes
def test_it_runs_under_handler(redis_server, tmp_path):
    (tmp_path / "reports.py").write_text(RECIPE.replace("), DAY)", "), SHORT)").replace("print, DAY", "print, SHORT"))
    with (tmp_path / "reports.py").open("a") as file:
        file.write("SHORT = timedelta(seconds=0.5)\n")
    command = "consumer run reports --prefix reports --handler reports:Reports"
    assert command in RECIPE
    with LocalCluster(redis_server.url, members=["n1"]) as nodes, (tmp_path / "output").open("w") as output:
        variables = {"REDPAXOS_REDIS": redis_server.url, "REDPAXOS_CLUSTER": nodes.name, "PYTHONUNBUFFERED": "1"}
        arguments = [sys.executable, "-m", "redpaxos", *command.split()]
        with subprocess.Popen(arguments, cwd=tmp_path, env=os.environ | variables, stdout=output) as worker:
            try:
                eventually(lambda: len(set((tmp_path / "output").read_text().splitlines())) >= 3)
            finally:
                worker.terminate()
    assert worker.returncode == 0
