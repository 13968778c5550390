"""Celery and Dramatiq on three nodes, beside their own brokers on a Redis with `appendfsync always`."""

import json
import signal
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.report import markdown, ratio, rounded
from benchmarks.systems.processes import IN_CHECKOUT, retry
from tests.helpers.cluster import Cluster
from tests.helpers.servers import RedisServer, Sentinel
from tests.helpers.shops import Shop

_KINDS = {
    "Celery, `acks_late`": ("celery", {"task_acks_late": True}),
    "Celery, defaults": ("celery", {}),
    "Dramatiq": ("dramatiq", {}),
}
_SYNCED = "--appendonly", "yes", "--appendfsync", "always"
_TASK_COUNT = 300
_TASK_SECONDS = 0.2
_FREEZE_SECONDS = 15.0
_QUIET_SECONDS = 25.0  # A run with unfinished tasks ends after this time without progress.
_SETTLE_SECONDS = 14.0  # Any run lasts this long after its fault, so that a takeover can repeat tasks.


class _Setup(NamedTuple):
    shop: Shop
    server: RedisServer
    cluster: Cluster | None


@contextmanager
def set_up(kind: str, *, is_ours: bool, has_sentinel: bool = False, source: str = "") -> Iterator[_Setup]:
    """Run the servers for an application of this kind. `source` is added to its module."""
    library, settings = _KINDS[kind]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        options = ("--repl-diskless-sync-delay", "0", *(() if is_ours else _SYNCED))
        server = stack.enter_context(RedisServer(*options))
        url = server.url
        broker = server.url
        if has_sentinel:
            replica = stack.enter_context(RedisServer(*options, "--replicaof", "127.0.0.1", str(server.port)))
            retry(lambda: replica.cli("INFO", "replication")["master_link_status"] == "up", "a replica")
            sentinel = stack.enter_context(Sentinel(server.port, down_milliseconds=2000))
            retry(sentinel.knows_replica, "a Sentinel that knows the replica")
            broker = f"sentinel://127.0.0.1:{sentinel.port}"
            url = f"{broker}/main"
            settings = settings | {"broker_transport_options": {"master_name": "main"}}
        variables = {"BROKER": broker, "SETTINGS": json.dumps(settings), "NATIVE": "" if is_ours else "1"}
        cluster = None
        if is_ours:
            cluster = Cluster(server, directory, url=url, inside=lambda _: IN_CHECKOUT, forks=False)
            stack.enter_context(cluster).start()
            variables |= {"REDPAXOS_CLUSTER": cluster.name, "REDPAXOS_REDIS": url}
        yield _Setup(stack.enter_context(Shop(library, directory / "shop", source, **variables)), server, cluster)


# ---- speed -----------------------------------------------------------------------------------------------------------


def compare_speeds(round_count: int, task_count: int) -> Iterator[str]:
    """Yield the rates of one sender, and of one worker that finds a backlog of empty tasks."""
    figures: dict[tuple[str, bool], list[tuple[float, float]]] = defaultdict(list)
    for number in range(round_count):
        for kind in _KINDS:
            for is_ours in (True, False) if number % 2 else (False, True):
                with set_up(kind, is_ours=is_ours) as setup:
                    figures[kind, is_ours].append(_measure_speed(setup.shop, task_count))
    rows = []
    for index, load in enumerate(["backlog", "sending"]):
        for kind in _KINDS:
            ours, theirs = ([each[index] for each in figures[kind, is_ours]] for is_ours in (True, False))
            rows.append([f"{load}: {kind}", rounded(median(ours)), rounded(median(theirs)), ratio(ours, theirs)])
    yield markdown(["tasks/s", "three nodes", "Redis, synced", "ratio"], rows)


def _measure_speed(shop: Shop, count: int) -> tuple[float, float]:
    program = f"send(0)\nbegan = time.time()\nfor n in range(1, {count}): send(n)\nprint(time.time() - began)"
    sending_seconds = float(shop.run(program))
    shop.worker(4 if shop.library == "celery" else 8)
    while len(shop.events("finished")) < count:
        time.sleep(0.5)
    times = [each for _, _, each in shop.events("finished")]
    return (count - 1) / (max(times) - min(times)), (count - 1) / sending_seconds


# ---- faults ----------------------------------------------------------------------------------------------------------


def _stop_cold(setup: _Setup, worker: subprocess.Popen[bytes]) -> None:
    if setup.shop.library == "celery":
        worker.send_signal(signal.SIGQUIT)
        return
    worker.terminate()  # Dramatiq kills its processes at the second signal.
    time.sleep(0.05)
    worker.terminate()


def _freeze(setup: _Setup, worker: subprocess.Popen[bytes]) -> None:
    setup.shop.signal_all(worker, signal.SIGSTOP)
    time.sleep(_FREEZE_SECONDS)
    setup.shop.signal_all(worker, signal.SIGCONT)


def _restart_redis(setup: _Setup, _: object, *, loses_disk: bool) -> None:
    setup.server.kill()
    for file in Path(setup.server.path).parent.glob("appendonlydir/*") if loses_disk else ():
        file.unlink()
    time.sleep(1)
    setup.server.start()


def _kill_leader(setup: _Setup, _: object) -> None:
    assert setup.cluster is not None
    with setup.cluster.client() as client:
        setup.cluster.kill_leader(client)


_LEADER = "`kill -9` of the leader"
_SENTINEL = "Sentinel failover"
_FAULTS: dict[str, Callable[[_Setup, subprocess.Popen[bytes]], object]] = {
    "warm shutdown": lambda _, worker: worker.terminate(),
    "cold shutdown": _stop_cold,
    "`kill -9` of a worker": lambda setup, worker: setup.shop.signal_all(worker, signal.SIGKILL),
    "a worker freezes for 15 s": _freeze,
    "Redis restarts": partial(_restart_redis, loses_disk=False),
    "Redis restarts empty": partial(_restart_redis, loses_disk=True),
    _LEADER: _kill_leader,
    _SENTINEL: lambda setup, _: setup.server.kill(),
}


def compare_faults(words: Sequence[str]) -> Iterator[str]:
    """Yield each run's details, and then the table. The tasks sleep, so the three kinds run side by side."""
    rows = []
    with ThreadPoolExecutor(len(_KINDS)) as pool:
        for fault in [each for each in _FAULTS if not words or any(word in each for word in words)]:
            cells = defaultdict(list)
            for is_ours in (True, False):
                found = pool.map(partial(_run_fault, fault, is_ours=is_ours), _KINDS)
                for kind, (cell, details) in zip(_KINDS, found, strict=True):
                    cells[kind].append(cell)
                    yield f"{fault}; {kind}; {'ours' if is_ours else 'Redis'}: {cell}; {details}"
            rows.append([fault, *(cell for own in cells.values() for cell in own)])
    yield markdown(["unfinished / started twice", *(each for kind in _KINDS for each in (kind, "on Redis"))], rows)


def _run_fault(fault: str, kind: str, *, is_ours: bool) -> tuple[str, str]:
    """Let two workers, of four tasks at a time, meet a fault amid a backlog."""
    if fault == _LEADER and not is_ours:
        return "–", "it has no leader"
    with set_up(kind, is_ours=is_ours, has_sentinel=fault == _SENTINEL) as setup:
        shop = setup.shop
        workers = [shop.worker(4), shop.worker(4)]
        # Each worker shows that it is up by starting tasks that wait.
        shop.run("for n in range(-40, 0): send(n, 0, 'go')")
        retry(lambda: len(shop.events("started")) == 8, "two workers")
        shop.run(f"for n in range({_TASK_COUNT}): send(n, {_TASK_SECONDS})")
        shop.open_gate("go")
        retry(lambda: len(shop.events("finished")) >= 120, "some finished tasks")
        began = time.time()
        _FAULTS[fault](setup, workers[0])
        ended = time.time()
        while True:
            time.sleep(0.5)
            last = max(each for _, _, each in shop.events("finished"))
            is_done = shop.counts("finished").keys() >= set(range(_TASK_COUNT))
            quiet_at = max(last, ended) + (2 if is_done else _QUIET_SECONDS)
            if time.time() > max(quiet_at, began + _SETTLE_SECONDS):
                return _describe(shop, workers[0].pid, began, last)


def _describe(shop: Shop, victim: int, fault_at: float, last: float) -> tuple[str, str]:
    """Return the table's cell, and what had become of the affected tasks at the time of the fault."""
    started = shop.counts("started")
    unfinished = set(range(_TASK_COUNT)) - shop.counts("finished").keys()
    repeated = {number for number, count in started.items() if count > 1}
    first_workers = {number: pid for number, pid, _ in reversed(shop.events("started"))}
    ends = {number: at for number, pid, at in reversed(shop.events("finished")) if pid == first_workers[number]}
    ages = [fault_at - ends[each] for each in repeated if ends.get(each, fault_at) < fault_at]
    details = (
        f"the last ended after {last - fault_at:.0f} s; {len(unfinished & started.keys())} unfinished had started; "
        f"of the repeats, {sum(first_workers[each] == victim for each in repeated)} began on the first worker, "
        f"and {len(ages)} had ended, at most {max(ages, default=0):.1f} s before the fault"
    )
    return f"{len(unfinished)} / {len(repeated)}", details
