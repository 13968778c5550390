"""`python -m tests.consumers.faults 100000`: consume entries while workers, the leader and Redis fail.

Each of the three is killed and frozen, and retention trims right behind the consumer. With an odd seed, the workers
have all kinds of options, and their handlers fail and hang. With an even one, every other worker is the command.
"""

import asyncio
import math
import os
import re
import signal
import sys
import time
from argparse import ArgumentParser
from collections import Counter
from contextlib import ExitStack
from functools import partial
from itertools import cycle, filterfalse
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

import redpaxos
import redpaxos.asyncio
from redpaxos.cli.demo.redis_server import start_child
from redpaxos.consumers.failures import DEATHS
from tests.consumers.checker import Call, calls_of, entries_of, problems_of
from tests.helpers.cluster import LAYOUTS, NODES, Cluster, eventually
from tests.helpers.parts import Ended, parse_arguments, spans, work_off
from tests.helpers.servers import RedisServer, free_port, freeze

TTL_SECONDS = 2
PROBES = "ready", "live", "metrics"
STREAMS = [f"order/{number}" for number in range(200)]
FAULTS = ["kill_worker", "freeze_worker", "stop_worker"] * 2 + [
    "kill_leader",
    "freeze_leader",
    "kill_redis",
    "freeze_redis",
]


RECOVERY = {"attempts": 2, "retry_parked": 1}
# Whether a worker uses asyncio, and its options. Each new worker takes the next kind.
KINDS = [
    (True, {"concurrency": 50, "time_limit": 3, **RECOVERY}),
    (False, {"concurrency": 4, "batch": 50, **RECOVERY}),
    (False, {"concurrency": 8, "time_limit": 3, **RECOVERY}),
    (True, {"concurrency": 5, "batch": 100, "time_limit": 3, **RECOVERY}),
    (False, {"batch": 500, **RECOVERY}),
    (False, {"concurrency": 1, **RECOVERY}),
]
COMMAND = (None, {})


def can_abandon(kind):
    is_async, options = kind
    return not is_async and "time_limit" in options


def handle_in_command(entry):
    with open(os.environ["LEDGER"], "ab", buffering=0) as ledger:
        (call,) = calls_of(entry, time.monotonic(), os.getpid())
        ledger.write(" ".join(map(str, call)).encode() + b"\n")


def work(url, path, is_async, options):
    def delay_of(work):
        """Fail, or return how long the call takes. Some entries fail often enough to be parked, and some hang."""
        revisions = [entry.revision for entry in entries_of(work)]
        for revision in revisions if options else ():
            if revision % 997 == 0:  # A prime spreads the faults over the streams.
                tries[revision] += 1
                if revision % 7 == 0 and tries[revision] == 1 and "time_limit" in options:
                    return 3600
                if tries[revision] <= (4 if revision % 5 == 0 else 1):
                    raise ConnectionError
        return 0.01 if any(revision % 10 == 0 for revision in revisions) else 0

    def note(work, began):
        for call in calls_of(work, began, os.getpid()):
            ledger.write(" ".join(map(str, call)).encode() + b"\n")

    def handle(work):
        began = time.monotonic()
        if seconds := delay_of(work):
            time.sleep(seconds)
        note(work, began)

    async def handle_in_task(work):
        began = time.monotonic()
        await asyncio.sleep(delay_of(work))
        note(work, began)

    tries = Counter()
    with open(path, "ab", buffering=0) as ledger, redpaxos.connect(url, cluster="test", timeout=math.inf) as client:
        consumer = client.consumer("billing", ttl=TTL_SECONDS)
        signal.signal(signal.SIGTERM, lambda *_: consumer.stop())
        if is_async:
            asyncio.run(redpaxos.asyncio.Consumer(consumer).run(handle_in_task, **options))
        else:
            consumer.run(handle, **options)


class Run:
    def __init__(self, held, seed, kinds, layout):
        self.held, self.chance = held, Random(seed)
        self.kinds, self.running_counts, self.ports = cycle(kinds), {}, {}
        self.abandoning = set()
        directory = Path(held.enter_context(TemporaryDirectory()))
        self.ledger = directory / "calls"
        self.server = held.enter_context(RedisServer())
        self.cluster = held.enter_context(Cluster(self.server, directory, layout=layout))
        self.cluster.configure(retention_entries=100)
        self.cluster.start()
        self.client = held.enter_context(redpaxos.connect(self.server.unix_url, cluster="test", timeout=120))
        self.workers = [self.start_worker() for _ in range(3)]
        self.positions, self.freezes, self.stopped = [], [], []

    def start_worker(self):
        is_async, options = next(self.kinds)
        arguments = self.server.unix_url, str(self.ledger), is_async, options
        code = f"from tests.consumers.faults import work; work{arguments!r}"
        command = [sys.executable, "-c", code]
        port = free_port()
        if is_async is None:
            command = ["env", f"LEDGER={self.ledger}", sys.executable, "-m", "redpaxos", "consumer", "run", "billing"]
            command += ["--handler=tests.consumers.faults:handle_in_command", f"--http=127.0.0.1:{port}"]
            command += [f"--redis={self.server.unix_url}", "--cluster=test", f"--ttl={TTL_SECONDS}"]
        worker = start_child(command, sys.stderr.fileno())
        if is_async is None:
            self.ports[worker.pid] = port
        if can_abandon((is_async, options)):
            self.abandoning.add(worker)
        self.held.callback(worker.wait)
        self.held.callback(worker.kill)
        self.running_counts[worker.pid] = options.get("concurrency", 1) * options.get("batch", 1)
        return worker

    def until(self, holds):
        def is_reached():
            status = self.client.consumer("billing").status()
            self.positions.append(status.next_revision)
            for parked in status.parked:
                if parked.error.startswith(DEATHS):  # Only these need a retry.
                    self.client.consumer("billing").retry(parked.stream)
            time.sleep(0.05)
            return holds(status)

        eventually(is_reached, 120)

    def await_workers(self, workers):
        pids = {str(worker.pid) for worker in workers}
        self.until(lambda status: {name.rpartition(":")[2] for name in status.workers} == pids)

    def kill_worker(self):
        self.workers.pop().kill()
        self.workers.append(self.start_worker())

    def stop_worker(self):
        self.stopped.append(self.workers.pop())
        self.stopped[-1].terminate()
        self.workers.append(self.start_worker())

    def end_hangs(self):
        """Replace the workers that may have abandoned calls, whose streams stay parked until those calls end."""
        self.kinds = filterfalse(can_abandon, self.kinds)
        for worker in self.abandoning.intersection(self.workers):
            self.workers.remove(worker)
            self.workers.append(worker)
            self.stop_worker()

    def freeze_worker(self):
        frozen, *others = self.workers
        freeze(frozen.pid)
        self.freezes.append((frozen.pid, time.monotonic(), self.running_counts[frozen.pid]))
        self.await_workers(others)
        time.sleep(self.chance.random())
        frozen.send_signal(signal.SIGCONT)

    def kill_leader(self):
        self.cluster.kill_leader(self.client)

    def freeze_leader(self):
        leader = self.cluster.leader(self.client)
        self.cluster.freeze(leader)
        self.await_workers(self.workers)
        self.cluster.signal(leader, signal.SIGCONT)

    def kill_redis(self):
        self.server.restart()

    def freeze_redis(self):
        self.server.freeze()
        time.sleep(TTL_SECONDS + 1)
        self.server.thaw()

    def check_probes(self):
        """Check that each running command is ready and live, and that its metrics count its calls."""
        for pid in self.ports.keys() & {worker.pid for worker in self.workers}:
            get = build_opener(ProxyHandler({})).open
            *_, metrics = (get(f"http://127.0.0.1:{self.ports[pid]}/{path}").read() for path in PROBES)
            count = float(re.search(rb"^redpaxos_worker_calls_total\S* (\S+)", metrics, re.MULTILINE)[1])
            assert count == sum(call.worker == pid for call in self.calls()), f"the metrics count {count} calls"

    def calls(self):
        rows = map(str.split, self.ledger.read_text().splitlines())
        return [Call(float(row[0]), float(row[1]), int(row[2]), row[3], int(row[4])) for row in rows]


def part(seed, entry_count, layout=NODES):
    batch_count = max(5, math.ceil(entry_count / len(FAULTS) / 1000))  # A smaller backlog is gone before its fault.
    last_version = 5 * batch_count * len(FAULTS)
    with ExitStack() as held:
        run = Run(held, seed, KINDS if seed % 2 else [(False, {}), COMMAND], layout)
        try:
            for fault in run.chance.sample(FAULTS, len(FAULTS)):
                run.await_workers(run.workers)
                for _ in range(batch_count):
                    run.client.append_to_streams({stream: [0] * 5 for stream in STREAMS})
                time.sleep(run.chance.random() / 2)
                run.chance.shuffle(run.workers)
                getattr(run, fault)()
            run.until(lambda status: not status.lag)
            run.end_hangs()
            run.await_workers(run.workers)
            run.until(lambda status: not status.lag and not status.parked)
            run.until(lambda status: run.client.first_revision() == status.next_revision - 100)
            run.check_probes()
        except (AssertionError, OSError, redpaxos.RedpaxosError) as error:
            return Ended(f"no progress around {fault}: {error!r}", is_wrong=True)
        calls = run.calls()
        exit_codes = [each.poll() for each in run.workers], [each.wait(120) for each in run.stopped]
    # Four faults lose one worker, and the four outages may each lose all three.
    losses = {"loss_count": 16, "running_count": max(run.running_counts.values()) if seed % 2 else 0}
    problems = problems_of(dict.fromkeys(STREAMS, last_version), calls, run.positions, run.freezes, **losses)
    if exit_codes != ([None] * len(run.workers), [0] * len(run.stopped)):
        problems["exit"] = exit_codes
    if len(calls) == last_version * len(STREAMS):
        problems["setup"] = "nothing was repeated, so no fault has hit a busy worker"
    text = f"{len(calls):,} calls for {last_version * len(STREAMS):,} entries under {len(FAULTS)} faults"
    return Ended(f"{text}: {problems or 'no violation'}", is_wrong=bool(problems))


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--layout", choices=LAYOUTS, default=NODES)
    arguments = parse_arguments(parser, 100_000)
    parts = {
        f"{arguments.layout}, seed {seed}": partial(part, seed, end - first, arguments.layout)
        for seed, (first, end) in enumerate(spans(arguments.count, 100_000), arguments.seed)
    }
    sys.exit(bool(work_off(parts, arguments.kept, in_turn=True)))
