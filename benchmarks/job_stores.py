"""Compares a burst of jobs in redpaxos's JobStore and in APScheduler's RedisJobStore.

Run it with `python -m benchmarks.job_stores`. Daily no-op jobs are all due at the same instant. The rate is measured
from that instant to the end of the last run, and each row shows the median of its rounds. JobStore uses the default
grace time of one second. RedisJobStore gets an unlimited one, so that it runs all jobs.
"""

import argparse
import asyncio
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

from apscheduler.events import EVENT_JOB_EXECUTED, EVENT_JOB_MISSED
from apscheduler.job import Job
from apscheduler.jobstores.redis import RedisJobStore
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.interval import IntervalTrigger
from msgspec import Struct
from redis import ConnectionPool

import redpaxos
from redpaxos.apscheduler import JobStore
from redpaxos.apscheduler.timetable import BATCH_COUNT, Move, Receipt, Stored, Timetable, Value
from redpaxos.client import Client
from tests.helpers.cluster import Cluster
from tests.helpers.servers import RedisServer

_CLUSTER = "bench"
_TIMEOUT_SECONDS = 120.0
_LONG_AGO = datetime(2000, 1, 1, tzinfo=UTC)


class Case(Struct, frozen=True):
    """A store, and the schedulers that share it."""

    store: str
    scheduler: str
    host_count: int


_CASES = (
    Case("RedisJobStore", "BackgroundScheduler", 1),
    Case("JobStore", "BackgroundScheduler", 1),
    Case("JobStore", "BackgroundScheduler", 3),
    Case("JobStore", "AsyncIOScheduler", 1),
)


async def _serve(store: str, kind: str, url: str, log: str) -> None:
    """Run a scheduler that logs each job execution.

    Each input line holds the time at which to resume the scheduler. An empty line pauses it.
    """
    with ExitStack() as stack:
        file = stack.enter_context(await asyncio.to_thread(Path(log).open, "ab", buffering=0))
        jobs = (
            JobStore(stack.enter_context(redpaxos.connect(url, cluster=_CLUSTER)))
            if store == "JobStore"
            else _redis_store(url)
        )
        scheduler = (AsyncIOScheduler if kind == "AsyncIOScheduler" else BackgroundScheduler)(
            jobstores={"default": jobs}, timezone=UTC
        )
        scheduler.add_listener(
            lambda run: file.write(f"{run.code} {run.job_id} {time.time()}\n".encode()),
            EVENT_JOB_EXECUTED | EVENT_JOB_MISSED,
        )
        scheduler.start(paused=True)
        while True:
            scheduler.get_job("none")  # Waits for a scan of due jobs that is in progress.
            print(flush=True)
            if not (line := await asyncio.to_thread(sys.stdin.readline)):
                return
            if line.strip():
                await asyncio.sleep(float(line) - time.time())
                scheduler.resume()
            else:
                scheduler.pause()


def _redis_store(url: str) -> Any:
    return RedisJobStore(connection_pool=ConnectionPool.from_url(url))


def _states(case: Case, count: int, at: datetime) -> list[dict[str, Any]]:
    function, args = ("asyncio:sleep", [0]) if case.scheduler == "AsyncIOScheduler" else ("os:getpid", [])
    options = {
        "executor": "default",
        "kwargs": {},
        "name": "daily",
        "coalesce": True,
        "max_instances": 1,
        "next_run_time": at,
    }
    options |= {
        "trigger": IntervalTrigger(days=1, start_date=at),
        "misfire_grace_time": 1 if case.store == "JobStore" else None,
    }
    state = Job(BackgroundScheduler(timezone=UTC), "job", func=function, args=args, **options).__getstate__()
    return [{**state, "id": f"customer-{number}"} for number in range(count)]


def _load(case: Case, states: list[dict[str, Any]], client: Client, url: str) -> None:
    """Replace the jobs of the store.

    This writes them in batches, since adding them one by one would take most of the time.
    """
    values = {state["id"]: Value.of(state) for state in states}
    if case.store == "JobStore":
        client.kv.delete_prefix("apscheduler/")
        timetable, moves = (
            Timetable(client.kv, "default"),
            [Move(Stored(key, None, None), one, _LONG_AGO) for key, one in values.items()],
        )
        batches = [moves[first : first + BATCH_COUNT] for first in range(0, len(moves), BATCH_COUNT)]
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda batch: timetable.reserve(batch, "loader", Receipt("", 0, 0)), batches))
    else:
        store = _redis_store(url)
        store.remove_all_jobs()
        store.redis.hset(store.jobs_key, mapping={key: one.pickled for key, one in values.items()})
        store.redis.zadd(store.run_times_key, {state["id"]: state["next_run_time"].timestamp() for state in states})
        store.shutdown()


def _send_to_hosts(hosts: list[Any], line: object) -> None:
    for host in hosts:
        print(line, file=host.stdin, flush=True)
    for host in hosts:
        host.stdout.readline()


def _burst(case: Case, count: int, hosts: list[Any], *, client: Client, url: str, log: Path) -> tuple[int, float]:
    """Return the number of jobs that ran exactly once, and the runs per second."""
    log.write_text("")
    at, lead_seconds = 0.0, 0.2 + count * (0.0002 if case.store == "JobStore" else 0.00004)
    while (began := time.time()) > at:  # On a busy machine the jobs may be due before they are loaded.
        at = began + lead_seconds
        _load(case, _states(case, count, datetime.fromtimestamp(at, UTC)), client, url)
        lead_seconds = 1.5 * (time.time() - began)
    _send_to_hosts(hosts, at)
    while log.read_bytes().count(b"\n") < count and time.time() < at + _TIMEOUT_SECONDS:
        time.sleep(0.1)
    _send_to_hosts(hosts, "")
    lines = [line.split() for line in log.read_text().splitlines()]
    ran = [job_id for code, job_id, _ in lines if int(code) == EVENT_JOB_EXECUTED]
    return 2 * len(set(ran)) - len(ran), len(ran) / (max(float(ended) for _, _, ended in lines) - at)


def main() -> None:
    """Print a table of all cases."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--counts", type=int, nargs="+", default=[500, 5000], help="the sizes of the bursts")
    parser.add_argument("--rounds", type=int, default=1, help="how often each case takes its turn")
    parser.add_argument("--serve", nargs=4, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        asyncio.run(_serve(*options.serve))
        return
    with ExitStack() as stack:
        directory, server = Path(stack.enter_context(TemporaryDirectory())), stack.enter_context(RedisServer())
        cluster = stack.enter_context(Cluster(server, directory, name=_CLUSTER, url=server.url, forks=False))
        client, log = stack.enter_context(cluster.client()), directory / "runs"
        cluster.start_and_settle(client)
        hosts: dict[Case, list[Any]] = {case: [] for case in _CASES}
        for case in _CASES:
            command = [sys.executable, "-m", __spec__.name, "--serve", case.store, case.scheduler, server.url, str(log)]
            for _ in range(case.host_count):
                hosts[case].append(
                    stack.enter_context(
                        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
                    )
                )
        for case in _CASES:
            for host in hosts[case]:
                host.stdout.readline()
        print(
            "| jobs | store | scheduler | hosts | ran once | runs a second | of RedisJobStore's |\n"
            "|---|---|---|---|---|---|---|"
        )
        for count in options.counts:
            rounds = [
                [_burst(case, count, hosts[case], client=client, url=server.url, log=log) for case in _CASES]
                for _ in range(options.rounds)
            ]
            rows = [
                (min(ran for ran, _ in bursts), median(rate for _, rate in bursts))
                for bursts in zip(*rounds, strict=True)
            ]
            for case, (ran, rate) in zip(_CASES, rows, strict=True):
                print(
                    f"| {count} | {case.store} | {case.scheduler} | {case.host_count} "
                    f"| {ran} | {rate:.0f} | {rate / rows[0][1]:.2f} |"
                )


if __name__ == "__main__":
    main()
