"""Run an application of Celery or Dramatiq as its team would: one module, real workers, and senders of their own.

The task `work` notes its start and its end in a file. It sleeps, or waits for a file, its gate.
"""

import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path

from redpaxos.cli.child_process import die_with

_WORK = """
import os, time

def note(event, number):
    with open(event, "a") as lines:
        lines.write(f"{number} {os.getpgrp()} {time.time()}\\n")

def perform(number, seconds=0, gate=""):
    note("started", number)
    if gate == "crash":
        os.killpg(0, 9)
    if seconds:
        time.sleep(seconds)
    while gate and not os.path.exists(gate):
        time.sleep(0.02)
    note("finished", number)
    return number
"""
_CELERY = """
import json
from celery import Celery

app = Celery("shop", broker=os.environ["BROKER"])
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))
options = {"ttl": float(os.environ["TTL"])} if "TTL" in os.environ else {}
app.conf.broker_transport_options = app.conf.broker_transport_options | options
if not os.environ.get("NATIVE"):
    app.conf.broker_transport = "redpaxos.celery:Transport"
work = app.task(perform, name="work")
send = work.delay
"""
_DRAMATIQ = """
import dramatiq, redis
from dramatiq.brokers.redis import RedisBroker

if not os.environ.get("NATIVE"):
    import redpaxos.dramatiq
    broker = redpaxos.dramatiq.Broker(ttl=float(os.environ.get("TTL", 10)))
elif os.environ["BROKER"].startswith("sentinel://"):
    host, port = os.environ["BROKER"].removeprefix("sentinel://").split(":")
    broker = RedisBroker(client=redis.Sentinel([(host, int(port))]).master_for("main"))
else:
    broker = RedisBroker(url=os.environ["BROKER"])
dramatiq.set_broker(broker)
work = dramatiq.actor(lambda *arguments: perform(*arguments) and None, actor_name="work")
send = work.send
"""


class Shop:
    """An application in a directory. Its processes are killed on exit.

    The variables are REDPAXOS_CLUSTER, REDPAXOS_REDIS and BROKER, and optionally TTL, Celery's SETTINGS as JSON, and
    NATIVE for the library's own broker.
    """

    def __init__(self, library: str, directory: Path, source: str = "", **variables: str) -> None:
        self.library = library
        self.directory = directory
        self.variables = {"HOME": str(directory), "C_FORCE_ROOT": "1"} | variables
        self._processes: list[subprocess.Popen[bytes]] = []
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "shop.py").write_text(_WORK + {"celery": _CELERY, "dramatiq": _DRAMATIQ}[library] + source)

    def __enter__(self) -> Shop:
        return self

    def __exit__(self, *error: object) -> None:
        for process in self._processes:
            self.signal_all(process, signal.SIGKILL)
            process.wait()

    def run(self, program: str, **variables: str) -> str:
        """Run a program that has the application's names, and return its output."""
        command = [sys.executable, "-c", f"from shop import *\n{program}"]
        environment = os.environ | self.variables | variables
        done = subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def start(self, *arguments: str, **variables: str) -> subprocess.Popen[bytes]:
        """Start a module in a process group of its own."""
        with (self.directory / "log").open("ab") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", *arguments],
                cwd=self.directory,
                env=os.environ | self.variables | variables,
                stdout=log,
                stderr=log,
                start_new_session=True,
                preexec_fn=die_with(os.getpid()),  # noqa: PLW1509 - two system calls, which take no lock.
            )
        self._processes.append(process)
        return process

    def worker(self, size: int, *options: str, **variables: str) -> subprocess.Popen[bytes]:
        """Start a worker that runs this many tasks at a time."""
        if self.library == "dramatiq":
            return self.start("dramatiq", "shop", "--processes=1", f"--threads={size}", *options, **variables)
        own = f"--hostname=w{len(self._processes)}@shop", f"--concurrency={size}", "--without-mingle"
        return self.start("celery", "-A", "shop", "worker", *own, *options, **variables)

    def signal_all(self, process: subprocess.Popen[bytes], number: signal.Signals) -> None:
        """Signal a process and its children."""
        with suppress(ProcessLookupError):
            os.killpg(process.pid, number)

    def open_gate(self, gate: str) -> None:
        """Let the tasks end that wait at this gate."""
        (self.directory / gate).touch()

    def events(self, event: str) -> list[tuple[int, int, float]]:
        """Return the task, the worker's process id and the time for each "started" or "finished"."""
        path = self.directory / event
        lines = path.read_text().split("\n")[:-1] if path.exists() else []
        return [(int(number), int(pid), float(time)) for number, pid, time in map(str.split, lines)]

    def counts(self, event: str) -> Counter[int]:
        """Return how often each task has "started" or "finished"."""
        return Counter(number for number, _, _ in self.events(event))

    @property
    def log(self) -> str:
        """The output of all processes."""
        return (self.directory / "log").read_text(errors="replace")
