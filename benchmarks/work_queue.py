"""`python -m benchmarks.work_queue`: checks that the manual's endless work queue stays bounded, and writes little.

Six actor processes and a worker handle orders with ids, whose streams reuse a bounded set of names. The
manual's windows of days are shortened to minutes. Each command exits with 1 if its check fails. This needs Linux.
"""

import json
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Literal, NamedTuple
from uuid import UUID

import click

from benchmarks.documents import varied_orders
from benchmarks.load.wire import Wire
from benchmarks.report import markdown
from redpaxos.admin.report import read_reports
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.servers import RedisServer

_SHOP = """
import os
import pykka

outcomes = os.open("outcomes", os.O_WRONLY | os.O_APPEND)


class Kitchen(pykka.ThreadingActor):
    def on_receive(self, entry):
        entry.value["item"]
        os.write(outcomes, b"%d cooked\\n" % entry.value["number"])


def cancel(entry, error):
    os.write(outcomes, b"%d cancelled\\n" % entry.value["number"])
"""
_WORKER = (
    "consumer run kitchen --handler shop:Kitchen --concurrency 4 --attempts 3 --retry-parked 60"
    " --dead-letter shop:cancel"
)
_DAY_SECONDS = 24 * 60 * 60
_MB = 1_000_000
_RETRY_SECONDS = 3.0
_PATIENCE_SECONDS = 300.0

_NAME_COUNT = 10_000
_DETAILS_BYTES = 132
_BAD_EVERY = 2000
_BURST_COUNT = 500
# The publisher waits while this many orders are not handled, because retention cannot bound a backlog.
_BACKLOG_COUNT = 20_000
_WINDOW_COUNT = 6
_FAULTS_PER_WINDOW = 4
_BACKUPS_PER_WINDOW = 4
# Retention has acted this long after an id has expired.
_TRIM_SECONDS = 20
# A size is flat if its peak exceeds the earlier peak by at most this factor and these bytes. Merges of index files,
# snapshots and the allocator cause such differences.
_FLAT_RATIO = 1.15
_FLAT_BYTES = 8 * _MB
# The workers' commits fill the watch history, which is part of the snapshot. That takes hours, and ends at this size.
_SNAPSHOT_BYTES = 90 * _MB
# What a name may take in a backup once everything has expired.
_NAME_BYTES = 150

_LIGHT_RATE = 20
_LIGHT_WINDOW_SECONDS = 60
# These orders exceed `kept_log_bytes`, which would take the light load hours.
_FILLING_COUNT = 320_000
_GOAL_BYTES = 25_000


class _Queue:
    """The actors, the workers and a publisher. It checks the outcome of every order."""

    def __init__(self, cluster: Cluster, wire: Wire, name_count: int) -> None:
        self.cluster = cluster
        self.workers: dict[str, subprocess.Popen[bytes]] = {}
        self.handled_count = 0
        self._wire = wire
        self._name_count = name_count
        self._is_handled = bytearray()
        self._command = [sys.executable, "-m", "redpaxos"]
        self._options = ["--cluster", cluster.name, "--redis", cluster.url]
        (cluster.directory / "shop.py").write_text(_SHOP)
        self._outcomes = (cluster.directory / "outcomes").open("w+b")

    @property
    def order_count(self) -> int:
        """The number of orders that were published."""
        return len(self._is_handled)

    def start_actor(self, name: str) -> None:
        """Start an actor. The proposer p1 takes the leadership back after each restart."""
        self.cluster.start(name, options=["--priority", "2"] if name == "p1" else [])

    def start_worker(self, name: str) -> None:
        """Start a worker, and then stop the one that it replaces."""
        former = self.workers.get(name)
        with self.cluster.log(name).open("ab") as log:
            command = [*self._command, *_WORKER.split(), *self._options]
            self.workers[name] = subprocess.Popen(command, cwd=self.cluster.directory, stdout=log, stderr=log)
        if former is not None:
            former.terminate()
            former.wait(_PATIENCE_SECONDS)

    def publish(self, count: int) -> None:
        """Publish new orders, and repeat each until it is chosen."""
        numbers = range(self.order_count, self.order_count + count)
        self._is_handled += bytes(count)
        unanswered = {order["id"]: json.dumps(order).encode() for order in map(self._order, numbers)}
        deadline = time.monotonic() + _PATIENCE_SECONDS
        while unanswered:
            _require(time.monotonic() < deadline, f"orders are not chosen: {self.cluster.ended()}")
            self._wire.send((f"redpaxos:{self.cluster.name}:propose", order) for order in unanswered.values())
            while unanswered and (frames := self._wire.receive(_RETRY_SECONDS)):
                for _, answer in frames:
                    unanswered.pop(json.loads(answer)["id"], None)

    def await_backlog(self, count: int) -> None:
        """Wait until at most this many orders are not handled."""
        deadline = time.monotonic() + _PATIENCE_SECONDS
        while True:
            for line in self._outcomes.readlines():
                if not line.endswith(b"\n"):
                    self._outcomes.seek(-len(line), 1)
                    break
                number, outcome = line.split()
                _require((outcome == b"cancelled") == _is_bad(int(number)), f"wrong outcome: {line!r}")
                self.handled_count += not self._is_handled[int(number)]
                self._is_handled[int(number)] = True
            if self.order_count - self.handled_count <= count:
                return
            _require(time.monotonic() < deadline, f"order {self._is_handled.find(0)} is not handled")
            time.sleep(0.05)

    def back_up(self, *options: str) -> Counter[str]:
        """Take a scheduled backup. Return the bytes of the newest full backup, and of all that are kept."""
        folder = self.cluster.directory / "backups"
        folder.mkdir(exist_ok=True)
        command = [*self._command, "backup", str(folder), "--keep", "2", "--timeout", "60", *options, *self._options]
        run = partial(subprocess.run, command, capture_output=True, check=False, timeout=_PATIENCE_SECONDS)
        # A backup fails if the actor that serves it is killed.
        eventually(lambda: run().returncode == 0, _PATIENCE_SECONDS)
        newest = max(folder.glob("*.backup"))
        total = sum(file.stat().st_size for file in folder.iterdir())
        return Counter({"a full backup": newest.stat().st_size, "all backups": total})

    def sizes(self) -> Counter[str]:
        """Return the bytes of each process's memory, and of each kind of file of each actor."""
        _require(not self.cluster.ended(), f"actors have stopped: {self.cluster.ended()}")
        _require(all(each.poll() is None for each in self.workers.values()), "a worker has stopped")
        pids = {name: self.cluster.pid(name) for name in self.cluster.roles}
        pids |= {name: worker.pid for name, worker in self.workers.items()}
        found = Counter({f"{name} memory": 1024 * _field(pid, "status", "RssAnon") for name, pid in pids.items()})
        for name in self.cluster.roles:
            for file in self.cluster.data_directory(name).iterdir():
                # The name of an index file ends with its revisions. It may be merged at any time.
                with suppress(FileNotFoundError):
                    found[f"{name} {re.sub(r'(-[0-9]+|-new)+$', '', file.name)}"] += file.stat().st_size
        return found

    def close(self) -> None:
        """Kill the workers."""
        for worker in self.workers.values():
            worker.kill()
            worker.wait(DEADLINE_SECONDS)
        self._outcomes.close()

    def _order(self, number: int) -> dict[str, object]:
        details = varied_orders(_DETAILS_BYTES)
        value = {
            "dish" if _is_bad(number) else "item": "tea",
            "number": number,
            "details": details[number % len(details)],
        }
        return {"id": str(UUID(int=number)), "stream": f"order/{number % self._name_count}", "value": value}


def _is_bad(number: int) -> bool:
    return number % _BAD_EVERY == _BAD_EVERY - 1


def _require(holds: bool, problem: str) -> None:
    if not holds:
        raise click.ClickException(problem)


def _field(pid: int, file: str, name: str) -> int:
    """Return a number from a process's file in /proc, or 0 if the file lacks it."""
    found = re.search(rf"^{name}:\s*(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)
    return int(found[1]) if found else 0


def settings_for(window_seconds: float) -> dict[str, float]:
    """Return the manual's settings, scaled so that ids expire after this long."""
    days = window_seconds / _DAY_SECONDS
    return {"retention_days": days / 2, "duplicate_window_days": days}


@contextmanager
def _running(directory: Path | None, name_count: int, window_seconds: float) -> Iterator[_Queue]:
    with ExitStack() as stack:
        folder = directory or Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = stack.enter_context(closing(RedisServer()))
        server.start()
        cluster = Cluster(server, folder, ("a1", "a2", "a3"), "bench", forks=False, layout=ACTORS)
        stack.enter_context(cluster)
        # The load takes all cores, which must not cause elections.
        cluster.configure(election_timeout_seconds=3, request_timeout_seconds=20, **settings_for(window_seconds))
        wire = stack.enter_context(closing(Wire(cluster.url, "redpaxos:bench:chosen")))
        queue = stack.enter_context(closing(_Queue(cluster, wire, name_count)))
        for name in cluster.roles:
            queue.start_actor(name)
        cluster.await_settled()
        queue.start_worker("w1")
        yield queue


class Sample(NamedTuple):
    """The sizes at one moment of a soak."""

    seconds: float
    order_count: int
    sizes: Counter[str]


class Peaks(NamedTuple):
    """The peaks of one size in the last three quarters of a soak."""

    name: str
    quarters: list[int]
    verdict: Literal["flat", "bounded", "GROWS", ""]


def judge(samples: list[Sample], window_seconds: float) -> list[Peaks]:
    """Compare each size's peak in the last quarter with its peak in the two quarters before.

    A window holds more if the machine becomes faster, so a size may grow as much as the orders in a window have.
    """
    quarter_seconds = samples[-1].seconds / 4
    quarters = [[each for each in samples if n < each.seconds / quarter_seconds <= n + 1] for n in (1, 2, 3)]

    def in_window(sample: Sample) -> int:
        first = next(each for each in samples if each.seconds >= sample.seconds - window_seconds)
        return sample.order_count - first.order_count

    *earlier_counts, last_count = (max(map(in_window, quarter)) for quarter in quarters)
    ratio = _FLAT_RATIO * max(1, last_count / max(earlier_counts))
    found = []
    for name in sorted({name for sample in samples for name in sample.sizes}):
        peaks = [max(sample.sizes[name] for sample in quarter) for quarter in quarters]
        if name.endswith("-snapshot"):
            found.append(Peaks(name, peaks, "bounded" if max(peaks) <= _SNAPSHOT_BYTES else "GROWS"))
        else:
            found.append(Peaks(name, peaks, "flat" if peaks[-1] <= ratio * max(peaks[:-1]) + _FLAT_BYTES else "GROWS"))
    return [Peaks("million orders in a window", [*earlier_counts, last_count], ""), *found]


def _faults(queue: _Queue) -> list[Callable[[], object]]:
    """Return the kills and deploys. A restart would hide a leak of memory, so they spare a3, p2, l1 and w1."""

    def restart(stop: Callable[[str], object], name: str) -> None:
        stop(name)
        queue.start_actor(name)

    def kill_worker() -> None:
        queue.workers["w2"].kill()
        queue.start_worker("w2")

    kill = partial(restart, queue.cluster.kill)
    deploy = partial(restart, queue.cluster.terminate)
    return [
        partial(kill, "a1"),
        partial(queue.start_worker, "w2"),
        partial(kill, "p1"),
        kill_worker,
        partial(deploy, "a2"),
        partial(deploy, "p1"),
    ]


def _soak(queue: _Queue, order_count: int, window_seconds: float) -> list[Sample]:
    """Publish at full speed, with faults and backups, and return about one sample for each second."""
    samples = [Sample(0, 0, Counter())]
    faults = cycle(_faults(queue))
    fault_at = window_seconds / _FAULTS_PER_WINDOW
    backup_at = 0.0
    backup_options = cycle([(), ("--incremental",)])
    backup: Future[Counter[str]] | None = None
    began = time.monotonic()
    with ThreadPoolExecutor(1) as backups:
        while samples[-1].order_count < order_count or samples[-1].seconds < _WINDOW_COUNT * window_seconds:
            queue.publish(_BURST_COUNT)
            queue.await_backlog(_BACKLOG_COUNT)
            now = time.monotonic() - began
            if now < samples[-1].seconds + 1:
                continue
            samples.append(Sample(now, queue.order_count, queue.sizes()))
            if backup is not None and backup.done():
                samples[-1].sizes.update(backup.result())
                backup = None
            if backup is None and now >= backup_at:
                backup = backups.submit(queue.back_up, *next(backup_options))
                backup_at = now + window_seconds / _BACKUPS_PER_WINDOW
            if now >= fault_at:
                click.echo(f"{now:.0f} s, {queue.order_count:,} orders", err=True)
                next(faults)()
                fault_at = now + window_seconds / _FAULTS_PER_WINDOW
    return samples


def _remaining_bytes(queue: _Queue, window_seconds: float) -> int:
    """Return the size of a backup once all entries and ids have expired."""
    time.sleep(window_seconds + _TRIM_SECONDS)
    return queue.back_up()["a full backup"]


@click.group(help=__doc__)
def main() -> None:
    """Run one of the checks."""


_directory_option = click.option(
    "--directory", type=click.Path(path_type=Path, resolve_path=True), help="Keep the files in this new directory."
)


@main.command()
@click.option("--orders", type=click.IntRange(1), default=1_000_000, show_default=True, help="The fewest orders.")
@click.option("--window", type=click.IntRange(5), default=120, show_default=True, help="Seconds until an id expires.")
@_directory_option
def soak(orders: int, window: int, directory: Path | None) -> None:
    """Check that memory, stores, indexes and backups stay flat, at full speed and for at least six windows."""
    with _running(directory, _NAME_COUNT, window) as queue:
        queue.start_worker("w2")
        samples = _soak(queue, orders, window)
        queue.await_backlog(0)
        remaining_bytes = _remaining_bytes(queue, window)
    found = judge(samples, window)
    rows = [[name, *(f"{size / _MB:.2f}" for size in sizes), verdict] for name, sizes, verdict in found]
    click.echo(markdown(["peak in MB", "second quarter", "third", "fourth", "verdict"], rows))
    click.echo(f"\nAll {queue.order_count:,} orders of {samples[-1].seconds:.0f} s were handled.")
    click.echo(f"After they had expired, a backup had {remaining_bytes:,} bytes.")
    _require(all(each.verdict != "GROWS" for each in found), "a size has grown")
    _require(remaining_bytes <= _NAME_BYTES * _NAME_COUNT, "more than the names remains")


def _publish_lightly(queue: _Queue, seconds: int) -> None:
    began = time.monotonic()
    for number in range(seconds * _LIGHT_RATE):
        time.sleep(max(0, began + number / _LIGHT_RATE - time.monotonic()))
        queue.publish(1)


def _is_steady_after_a_while(queue: _Queue) -> bool:
    """Continue the light load. Return whether each replica has a snapshot, and has returned the burst's space."""
    _publish_lightly(queue, _TRIM_SECONDS)
    with queue.cluster.client() as client:
        replicas = [report for report in read_reports(client.status()) if report.snapshot]
    are_steady = all((each.first_revision or 0) > _FILLING_COUNT and not each.returning_bytes for each in replicas)
    return are_steady and len(replicas) == len(queue.cluster.replicas)


def _written(cluster: Cluster, counter: str) -> Counter[str]:
    return Counter({name: _field(cluster.pid(name), "io", counter) for name in cluster.roles})


@main.command()
@click.option("--seconds", type=click.IntRange(1), default=180, show_default=True, help="How long to measure.")
@click.option("--names", type=click.IntRange(1), default=_NAME_COUNT, show_default=True, help="The number of streams.")
@_directory_option
def writes(seconds: int, names: int, directory: Path | None) -> None:
    """Check what the actors write for each of 20 orders a second, while they truncate, trim and expire ids."""
    with _running(directory, names, _LIGHT_WINDOW_SECONDS) as queue:
        while queue.order_count < _FILLING_COUNT:
            queue.publish(_BURST_COUNT)
            queue.await_backlog(_BACKLOG_COUNT)
        _publish_lightly(queue, _LIGHT_WINDOW_SECONDS)
        eventually(partial(_is_steady_after_a_while, queue), _PATIENCE_SECONDS)
        # The first counter has the bytes of all write calls. The second has whole pages: 4 KiB for each synced vote.
        before = {counter: _written(queue.cluster, counter) for counter in ("wchar", "write_bytes")}
        _publish_lightly(queue, seconds)
        written = {counter: _written(queue.cluster, counter) - earlier for counter, earlier in before.items()}
        queue.await_backlog(0)
    count = seconds * _LIGHT_RATE
    actors = list(queue.cluster.roles)
    rows = [
        [counter, *(f"{size // count:,}" for size in (*map(sizes.__getitem__, actors), sizes.total()))]
        for counter, sizes in written.items()
    ]
    click.echo(markdown(["bytes for each order", *actors, "all"], rows))
    _require(written["wchar"].total() <= _GOAL_BYTES * count, "an order costs over 25 KB")


if __name__ == "__main__":
    main()
