"""Real beats are deployed, terminated, killed and frozen while they send, and while the schedule is edited.

No task reaches the broker twice. A beat that is killed or frozen loses at most the one task that it has recorded, and
any other loses none.
"""

import json
import sqlite3
import sys
from collections import Counter
from contextlib import ExitStack, closing

import pytest

from tests.helpers.fleet import TIMEOUT_SECONDS, rounds
from tests.helpers.servers import RedisServer
from tests.helpers.shop.batches import batch_of

pytestmark = [pytest.mark.server, pytest.mark.processes]

SCHEDULERS = ("Scheduler", "DatabaseScheduler")
LOCK_LOST = 5


class Beats:
    """Two hosts that run beat under one lock. A host that exits is restarted, as systemd would do."""

    def __init__(self, fleet, broker, directory, scheduler, seed):
        self.fleet, self.ledger, self.broker, self.directory, self.scheduler = (
            fleet,
            fleet.ledger,
            broker,
            directory,
            scheduler,
        )
        self.database = directory / "shop.sqlite3"
        self.injected = {}  # For each host that got a fault, the fault and the entry in which the host asked for it.
        fleet.environment.pop("DJANGO_SETTINGS_MODULE", None)
        fleet.environment |= {
            "SHOP_BROKER": broker.url,
            "SHOP_SEED": str(seed),
            "SHOP_WAITING_SHARE": "1" if seed == 1 else "0.6",
        }
        if scheduler == "DatabaseScheduler":
            fleet.environment |= {
                "DJANGO_SETTINGS_MODULE": "tests.helpers.shop.settings",
                "SHOP_DATABASE": str(self.database),
            }
            fleet.start("-m", "tests.helpers.shop.admin", awaits_ready=False)
            fleet.await_entries("migrated")

    def start(self):
        celery = (
            sys.executable,
            "-m",
            "celery",
            "--workdir",
            str(self.directory),
            "-q",
            "-A",
            "tests.helpers.shop.beats",
        )
        beat = (*celery, "beat", "--pidfile", "", "-S", f"redpaxos.celery:{self.scheduler}")
        self.fleet.start("-m", "redpaxos", "lock", "run", "beat", "--ttl", "2", "--", *beat, awaits_ready=False)

    def until(self, is_reached):
        def supervise():
            for host in [host for host in self.fleet.hosts if host.process.poll() is not None]:
                # Either beat or `lock run` is the first to find the lock lost. Before beat has begun, that gives other
                # exit codes.
                assert host.process.returncode in (0, LOCK_LOST) or not self.ledger.entries("began", host=host.number)
                self.ledger.record("gone", host=host.number, exit_code=LOCK_LOST)
                self.fleet.hosts.remove(host)
                self.fleet.start(*host.arguments, awaits_ready=False)
            return is_reached()

        self.fleet.until(supervise)

    def awaiting_fault(self):
        """Return the hosts that have asked for a fault and got none yet, each with its entry."""
        hosts = [host for host in self.fleet.hosts if host.number not in self.injected]
        return [(host, entry) for host in hosts for entry in self.ledger.entries("sending", host=host.number)]

    def inject(self, fault):
        """Inject the fault into the active beat, and wait until the next one sends."""
        self.until(self.awaiting_fault)
        host, entry = self.awaiting_fault()[-1]
        self.injected[host.number] = fault, entry
        with ExitStack() as stack:
            with closing(sqlite3.connect(self.database, timeout=TIMEOUT_SECONDS)) as database:
                if fault == "freeze":
                    database.execute(
                        "BEGIN IMMEDIATE"
                    )  # A beat that is frozen inside a write would keep SQLite locked.
                stack.enter_context(self.fleet.inject(fault, host, awaits_ready=False))
            self.until(self.awaiting_fault)

    def received(self):
        return Counter(json.loads(message)["headers"]["task"] for message in self.broker.cli("LRANGE", "celery", 0, -1))

    def lost_beyond_the_bound(self):
        """Return the tasks that are due and not in the broker, if they are more than the faults allow."""
        # A busy machine may freeze a host for longer than its lock lasts. Then the next host may not know of its batch.
        stalled = {entry.host for entry in self.ledger.entries("gone", exit_code=LOCK_LOST)}
        stalled -= {entry.host for entry in self.ledger.entries("freeze")}
        hit = [entry for fault, entry in self.injected.values() if fault in ("kill", "freeze")]
        due = {
            name for entry in self.ledger.entries("ready") if entry.host not in stalled for name in batch_of(entry.host)
        }
        lost = due - self.received().keys() - {entry.task for entry in hit if entry.waits}
        return lost if len(lost) > len(stalled) + sum(not entry.waits for entry in hit) else set()

    def judge(self):
        self.ledger.record("calm")
        self.until(lambda: not self.lost_beyond_the_bound())
        due = {name for entry in self.ledger.entries("ready") for name in batch_of(entry.host)}
        self.fleet.end()
        received = self.received()
        assert set(received.values()) == {1}
        assert not received.keys() & {"never", "disabled"}
        print(  # noqa: T201
            f"{len(due)} due, {len(due - received.keys())} lost, "
            f"{Counter(fault for fault, _ in self.injected.values())}"
        )


@pytest.fixture
def beats(fleet, tmp_path, scheduler, seed):
    with RedisServer() as broker:
        yield Beats(fleet, broker, tmp_path, scheduler, seed)


@rounds(short=2, long=16)
@pytest.mark.parametrize("scheduler", SCHEDULERS)
def test_beats_send_nothing_twice_and_lose_only_what_a_killed_or_frozen_one_recorded(beats, scheduler, fault_count):
    beats.start()
    beats.start()
    # In the short round the two schedulers share the four kinds of faults.
    for fault in beats.fleet.faults(2 * fault_count)[SCHEDULERS.index(scheduler) * fault_count :][:fault_count]:
        beats.inject(fault)
    beats.judge()
