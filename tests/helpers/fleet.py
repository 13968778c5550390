"""Real hosts that are deployed, terminated, killed and frozen according to a seed. Tests check their ledger.

    @rounds(short=4, long=100)
    def test_no_run_is_doubled(fleet, seed, fault_count):
        fleet.start("-m", "tests.helpers.shop.web", count=3)
        for fault in fleet.faults(fault_count):
            with fleet.inject(fault, fleet.chance.choice(fleet.hosts)):
                fleet.await_more("ran", 5)
        fleet.end()
        assert no_two_are_equal(fleet.ledger.entries("ran"))

A host calls `record("ready")` of shop/ledger.py when it is up, and records its runs there. The fleet records each fault
under its name, before the signal, and "thawed" and "gone" after theirs. A test waits only for entries, so a slow
machine changes no verdict.
"""

import os
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

import pytest

from redpaxos.cli.demo.redis_server import start_child
from tests.helpers.cluster import eventually
from tests.helpers.processes import family_of
from tests.helpers.shop.ledger import Ledger

TIMEOUT_SECONDS = 120
FAULTS = ("deploy", "end", "kill", "freeze")


def rounds(short, long):
    """Run a test with `short` faults in `make slow`, and with `long` ones for three other seeds in `make prove`."""
    first = pytest.param(1, short, marks=pytest.mark.slow)
    longer = [pytest.param(seed, long, marks=pytest.mark.prove) for seed in (2, 3, 4)]
    return pytest.mark.parametrize(("seed", "fault_count"), [first, *longer])


class Host:
    """A program with all the processes that it starts."""

    def __init__(self, number, arguments, environment):
        self.number, self.arguments = number, arguments
        environment = {**environment, "SHOP_HOST": str(number)}
        self.process = start_child([sys.executable, *arguments], sys.stderr.fileno(), environment=environment)

    def signal_all(self, signal):
        """Send a signal to each process, as if it hit their machine."""
        if self.process.poll() is not None:
            return
        for pid in (-self.process.pid, *family_of(self.process.pid)):
            with suppress(ProcessLookupError):
                os.kill(pid, signal)


class Fleet:
    """The hosts of one test. `hosts` has those that are up: neither frozen nor terminated."""

    def __init__(self, cluster, directory, seed):
        self.cluster = cluster
        self.chance = Random(seed)
        self.ledger = Ledger(directory / "ledger.jsonl")
        self.environment = {
            **os.environ,
            "PYTHONPATH": str(Path(__file__).parents[2]),
            "REDPAXOS_CLUSTER": cluster.name,
            "REDPAXOS_REDIS": cluster.server.url,
            "SHOP_LEDGER": str(directory / "ledger.jsonl"),
        }
        self.hosts = []
        self._started = []

    def start(self, *arguments, count=1, awaits_ready=True):
        """Start hosts that run Python with these arguments, and return them."""
        hosts = [Host(len(self._started) + index, arguments, self.environment) for index in range(count)]
        self._started += hosts
        self.hosts += hosts
        for host in hosts if awaits_ready else ():
            self.await_entries("ready", host=host.number)
        return hosts

    def faults(self, count):
        """Return `count` faults. Every group of four has one of each kind."""
        return [fault for _ in range(count) for fault in self.chance.sample(FAULTS, len(FAULTS))][:count]

    @contextmanager
    def inject(self, fault, host, *, awaits_ready=True):
        """Take a host down during the block. A frozen host then resumes, and any other is replaced.

        In a deployment the replacement is up before the host is terminated.
        """
        if fault == "deploy":
            self.start(*host.arguments, awaits_ready=awaits_ready)
        assert host.process.poll() is None, f"host {host.number} has ended before the fault {fault}"
        self.hosts.remove(host)
        self.ledger.record(fault, host=host.number)
        if fault in ("deploy", "end"):
            host.process.send_signal(SIGTERM)
        else:
            host.signal_all(SIGKILL if fault == "kill" else SIGSTOP)
        yield
        if fault == "freeze":
            host.signal_all(SIGCONT)
            self.ledger.record("thawed", host=host.number)
            self.hosts.append(host)
            return
        self._await_end(host)
        if fault != "deploy":
            self.start(*host.arguments, awaits_ready=awaits_ready)

    def until(self, is_reached):
        """Wait until the function returns something true."""
        eventually(lambda: bool(is_reached()), TIMEOUT_SECONDS)

    def await_entries(self, kind, count=1, **facts):
        """Return the entries of this kind with these fields, as soon as there are `count`."""
        self.until(lambda: len(self.ledger.entries(kind, **facts)) >= count)
        return self.ledger.entries(kind, **facts)

    def await_more(self, kind, count=1, **facts):
        """Wait for `count` more such entries than there are now, and return the new ones."""
        known = len(self.ledger.entries(kind, **facts))
        return self.await_entries(kind, known + count, **facts)[known:]

    def end(self):
        """Terminate all hosts, and wait for them. The ledger is then complete."""
        hosts, self.hosts = self.hosts, []
        for host in hosts:
            self.ledger.record("end", host=host.number)
            host.process.send_signal(SIGTERM)
        for host in hosts:
            self._await_end(host)

    def close(self):
        """Kill what still runs."""
        for host in self._started:
            host.signal_all(SIGKILL)
            host.process.wait()

    def _await_end(self, host):
        self.ledger.record("gone", host=host.number, exit_code=host.process.wait(TIMEOUT_SECONDS))
