"""`python -m tests.consumers.faults 100000`: consume entries while workers, the leader and Redis fail.

Each of the three is killed and frozen, and retention trims right behind the consumer.
"""

import math
import os
import signal
import sys
import time
from argparse import ArgumentParser
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import redpaxos
from redpaxos.cli.demo.redis_server import start_child
from tests.consumers.checker import Call, problems_of
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.parts import Ended, parse_arguments, spans, work_off
from tests.helpers.servers import RedisServer, freeze

TTL_SECONDS = 2
STREAMS = [f"order/{number}" for number in range(200)]
FAULTS = ["kill_worker", "freeze_worker", "stop_worker"] * 2 + [
    "kill_leader",
    "freeze_leader",
    "kill_redis",
    "freeze_redis",
]


def work(url, path):
    def handle(entry):
        began = time.monotonic()
        if entry.revision % 10 == 0:
            time.sleep(0.01)
        ledger.write(f"{began} {time.monotonic()} {os.getpid()} {entry.stream} {entry.version}\n")

    with open(path, "a", buffering=1) as ledger, redpaxos.connect(url, cluster="test", timeout=math.inf) as client:
        consumer = client.consumer("billing", ttl=TTL_SECONDS)
        signal.signal(signal.SIGTERM, lambda *_: consumer.stop())
        consumer.run(handle)


class Run:
    def __init__(self, held, seed):
        self.held, self.chance = held, Random(seed)
        directory = Path(held.enter_context(TemporaryDirectory()))
        self.ledger = directory / "calls"
        self.server = held.enter_context(RedisServer())
        self.cluster = held.enter_context(Cluster(self.server, directory))
        self.cluster.configure(retention_entries=100)
        self.cluster.start()
        self.client = held.enter_context(redpaxos.connect(self.server.unix_url, cluster="test", timeout=120))
        self.workers = [self.start_worker() for _ in range(3)]
        self.positions, self.freezes = [], []

    def start_worker(self):
        code = f"from tests.consumers.faults import work; work({self.server.unix_url!r}, {str(self.ledger)!r})"
        worker = start_child([sys.executable, "-c", code], sys.stderr.fileno())
        self.held.callback(worker.wait)
        self.held.callback(worker.kill)
        return worker

    def until(self, holds):
        def is_reached():
            status = self.client.consumer("billing").status()
            self.positions.append(status.next_revision)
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
        self.workers.pop().terminate()
        self.workers.append(self.start_worker())

    def freeze_worker(self):
        frozen, *others = self.workers
        freeze(frozen.pid)
        self.freezes.append((frozen.pid, time.monotonic()))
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

    def calls(self):
        rows = map(str.split, self.ledger.read_text().splitlines())
        return [Call(float(row[0]), float(row[1]), int(row[2]), row[3], int(row[4])) for row in rows]


def part(seed, entry_count):
    batch_count = max(5, math.ceil(entry_count / len(FAULTS) / 1000))  # A smaller backlog is gone before its fault.
    last_version = 5 * batch_count * len(FAULTS)
    with ExitStack() as held:
        run = Run(held, seed)
        try:
            for fault in run.chance.sample(FAULTS, len(FAULTS)):
                run.await_workers(run.workers)
                for _ in range(batch_count):
                    run.client.append_to_streams({stream: [0] * 5 for stream in STREAMS})
                time.sleep(run.chance.random() / 2)
                run.chance.shuffle(run.workers)
                getattr(run, fault)()
            run.await_workers(run.workers)
            run.until(lambda status: not status.lag and run.client.first_revision() == status.next_revision - 100)
        except (AssertionError, redpaxos.RedpaxosError) as error:
            return Ended(f"no progress around {fault}: {error!r}", is_wrong=True)
        calls = run.calls()
    # Four faults lose one worker, and the four outages may each lose all three.
    problems = problems_of(dict.fromkeys(STREAMS, last_version), calls, run.positions, run.freezes, loss_count=16)
    if len(calls) == last_version * len(STREAMS):
        problems["setup"] = "nothing was repeated, so no fault has hit a busy worker"
    text = f"{len(calls):,} calls for {last_version * len(STREAMS):,} entries under {len(FAULTS)} faults"
    return Ended(f"{text}: {problems or 'no violation'}", is_wrong=bool(problems))


if __name__ == "__main__":
    arguments = parse_arguments(ArgumentParser(description=__doc__), 100_000)
    parts = {
        f"seed {seed}": partial(part, seed, end - first)
        for seed, (first, end) in enumerate(spans(arguments.count, 100_000), arguments.seed)
    }
    sys.exit(bool(work_off(parts, arguments.kept, in_turn=True)))
