"""Real schedulers on real nodes are deployed, terminated, killed and frozen, while jobs are added and edited."""

from collections import Counter
from datetime import UTC, datetime

import pytest

from tests.helpers.fleet import rounds
from tests.helpers.shop.web import (
    REGULAR,
    STEP_MILLISECONDS,
    WORKER_COUNT,
    add_regular_jobs,
    make_scheduler,
    milliseconds,
)

pytestmark = [pytest.mark.server, pytest.mark.processes]

MOST_LOST_JOBS = WORKER_COUNT + 30
"""The bound that docs/jobs.md states."""


@rounds(short=4, long=40)
def test_no_run_is_duplicated_and_only_a_killed_host_loses_some(fleet, seed, fault_count):
    ledger, due = fleet.ledger, set()
    with fleet.cluster.client() as client:
        planner = make_scheduler(client)
        planner.start(paused=True)
        first = datetime.now(UTC).replace(microsecond=0)
        add_regular_jobs(planner, next_run_time=first)
        fleet.start("-m", "tests.helpers.shop.web", count=2)
        for number, fault in enumerate(fleet.faults(fault_count)):
            now = datetime.now(UTC).replace(microsecond=0)
            mails = [f"mail-{number}-{index}" for index in range(16)]
            due |= {(mail, milliseconds(now)) for mail in mails}
            for mail in mails[:8]:
                planner.add_job("time:sleep", args=[0.05], run_date=now, id=mail)
            host = fleet.chance.choice(fleet.hosts)
            with fleet.inject(fault, host):
                for mail in mails[8:]:
                    planner.add_job("time:sleep", args=[0.05], run_date=now, id=mail)
                planner.modify_job(fleet.chance.choice(REGULAR), name=f"edit {number}")
                if number % 10 == 5:
                    fleet.cluster.kill_leader(client)
                fleet.await_more("ran", 3, host=fleet.hosts[0].number)
                if fault != "freeze":
                    ledger.record("exported", host=host.number)
        for host in fleet.hosts:
            fleet.await_more("ran", host=host.number)
        fleet.until(lambda: len(planner.get_jobs()) == len(REGULAR))
        ledger.record("closing")
        fleet.end()
        for name in REGULAR:
            due |= {
                (name, time)
                for time in range(
                    milliseconds(first), milliseconds(planner.get_job(name).next_run_time), STEP_MILLISECONDS
                )
            }
        planner.shutdown()

    ran = Counter((entry.job, entry.due) for entry in ledger.entries("ran") if entry.job != "export")
    assert [run for run, count in ran.items() if count > 1 or run not in due] == []
    lost = due - ran.keys()
    for kill in ledger.entries("kill"):
        failed = {entry.token for entry in ledger.entries("too late", host=kill.host)}
        spans = [
            span
            for entry in ledger.entries("reserves", host=kill.host)
            if entry.token not in failed
            for span in entry.spans
        ]
        its_own = {
            (job, time) for job, time in lost for name, begin, end in spans if job == name and begin <= time <= end
        }
        assert len({job for job, _ in its_own}) <= MOST_LOST_JOBS
        lost -= its_own
    assert lost == set()
    print(f"{len(due)} runs were due, {fault_count} faults, {len(due) - len(ran)} lost with killed hosts")  # noqa: T201
