"""`once` and `OnceTask` store one result, and repeat work only as `if_died` says, whatever happens to their hosts."""

import pytest
from celery import Celery

from tests.helpers.fleet import rounds

pytestmark = [pytest.mark.server, pytest.mark.processes]

WORKER = (
    "-m",
    "celery",
    "-q",
    "-A",
    "tests.helpers.shop.payments",
    "worker",
    "--pool",
    "threads",
    "--concurrency",
    "16",
)
QUIET = ("--without-mingle", "--without-gossip", "--without-heartbeat")
TASKS = ("function/repeat", "function/raise", "task/repeat", "task/raise")


@rounds(short=4, long=100)
def test_each_job_has_one_result_and_is_repeated_only_after_its_worker_is_gone(fleet, seed, fault_count):
    ledger = fleet.ledger

    def deliver(jobs, hosts):
        for job in jobs:
            for host in hosts:
                app.send_task(job.rpartition("/")[0], [job], task_id=job, queue=f"host-{host.number}")

    def record(kind, jobs):
        for job in jobs:
            ledger.record(kind, job=job)

    def await_all(kind, jobs, host):
        fleet.until(lambda: set(jobs) <= {entry.job for entry in ledger.entries(kind, host=host.number)})

    fleet.start(*WORKER, *QUIET, count=2)
    with Celery(broker=fleet.cluster.server.url, set_as_current=False) as app, fleet.cluster.client() as client:
        for number, fault in enumerate(fleet.faults(fault_count)):
            victim, other = fleet.chance.sample(fleet.hosts, 2)
            # The fault hits slow jobs during their work, and quick ones at any line.
            slow, quick = ([f"{task}/{number}-{pace}" for task in TASKS] for pace in ("slow", "quick"))
            record("due", slow + quick)
            record("may end", quick)
            deliver(slow, [victim])
            await_all("began", slow, victim)
            deliver(slow, [other])
            if number % 10 == 9:
                fleet.cluster.kill_leader(client)
            deliver(quick, [victim, other])
            with fleet.inject(fault, victim, awaits_ready=False):
                record("may end", slow)
                await_all("got", slow + quick, other)
            if fault == "freeze":
                await_all("got", slow + quick, victim)
        # The broker delivers everything once more.
        due = [entry.job for entry in ledger.entries("due")]
        got_count = len(ledger.entries("got", host=other.number))
        deliver(due, [other])
        fleet.await_entries("got", got_count + len(due), host=other.number)

    for job in due:
        judge(ledger, job)
    assert len(ledger.entries("began")) > len({entry.job for entry in ledger.entries("began")}), (
        "the faults made jobs repeat"
    )


def judge(ledger, job):
    runs = sorted(ledger.entries("began", job=job), key=lambda run: run.token)
    outcomes = {entry.outcome for entry in ledger.entries("got", job=job)}
    killed = {entry.host for entry in ledger.entries("kill")}
    if "/raise/" in job:
        assert len(runs) <= 1, f"{job} was repeated"
        # A worker that was only silent stores its result late.
        results = {run.token for run in runs}
        assert outcomes <= {*results, "WorkerDiedError"}, job
        assert outcomes & results or all(run.host in killed for run in runs), f"{job} has lost its result"
        return
    assert outcomes == {runs[-1].token}, f"{job} has not the one result of its last run"
    for run in runs[:-1]:
        assert run.host in killed or ledger.entries("dropped", job=job, host=run.host), (
            f"{job} was repeated beside a worker that counts"
        )
