"""Inject a disk fault at one system call of a node's run, for every call and every error.

The node must stop and report why. Once the disk is repaired, its stores must still have every promise, vote and chosen
value that it announced.
"""

import json
import re
import shutil
import socket
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from redpaxos.node import NodeConfig, disk_stores
from redpaxos.protocol.ballot import Ballot
from tests.verification.nemesis.hosts import REPOSITORY
from tests.verification.nemesis.life import CLUSTER, NODE, run_and_report

CALLS = (
    "write",
    "pwrite64",
    "writev",
    "pwritev",
    "pwritev2",
    "fsync",
    "fdatasync",
    "sync_file_range",
    "ftruncate",
    "fallocate",
    "rename",
)
"""Every way of changing what is on a disk that a store may use, but for making and removing files."""
FAILURES = ("EIO", "ENOSPC")
ERRORS = (*FAILURES, "KILL")
"""The faults to inject. With KILL, the process dies instead of making the call."""

_LIFE_SECONDS = 30.0
# A node saves a snapshot whenever it ends well.
_SNAPSHOT_COUNT = 2
_END_SLOT = 2**40
_PAGE_BYTES = 2**30

Said = list[dict[str, Any]]

# Several threads may inject faults. Until its exec, a child of one of them inherits every open file, including the lock
# of a store that was closed meanwhile.
_no_store_is_open = threading.Lock()


class Position(NamedTuple):
    """One system call of a run, and the fault to inject there."""

    call: str
    number: int
    error: str

    @property
    def injection(self) -> str:
        """The fault in strace's syntax."""
        effect = "signal=KILL" if self.error == "KILL" else f"error={self.error}"
        return f"inject={self.call}:{effect}:when={self.number}"


def calls_of_life(storage: str, directory: Path) -> list[tuple[str, int]]:
    """Return the calls of a fault-free run in order, each numbered among the calls of its name."""
    said, trace = _live(storage, directory, f"trace={','.join(CALLS)}")
    assert said[-1] == {"ended": "well"}, said[-1]
    threads = set(re.findall(r"(?m)^(\d+) +\w+\(", trace))
    assert len(threads) == 1, f"{len(threads)} threads write, but strace numbers the calls of each thread separately"
    return numbered(trace)


def numbered(trace: str) -> list[tuple[str, int]]:
    """The calls of a trace, in their order, each with its number among those of its name."""
    counts: Counter[str] = Counter()
    calls = []
    for line in trace.splitlines():
        if match := re.match(r"\d+ +(\w+)\(", line):
            counts[match[1]] += 1
            calls.append((match[1], counts[match[1]]))
    return calls


def positions(storage: str, directory: Path) -> list[Position]:
    """Return every position of a fault-free run, by call."""
    calls = sorted(calls_of_life(storage, directory), key=lambda call: (CALLS.index(call[0]), call[1]))
    return [Position(call, number, error) for call, number in calls for error in ERRORS]


def choose(every: list[Position], count: int, seed: int) -> list[Position]:
    """Draw `count` positions, spread evenly over the calls and cycling through the errors."""
    drawn = Random(seed).sample(every, len(every))
    parts = []
    for number, call in enumerate(CALLS):
        by_error = [
            [position for position in drawn if (position.call, position.error) == (call, error)] for error in ERRORS
        ]
        parts.append(
            [
                position
                for some in zip(*by_error[number % 3 :], *by_error[: number % 3], strict=True)
                for position in some
            ]
        )
    turns = [part[turn] for turn in range(len(every)) for part in parts if turn < len(part)]
    return turns[:count]


def syncs_of_directory(storage: str, directory: Path) -> list[Position]:
    """Return a failure for each sync of the node's directory, in their order.

    Some builds of SQLite use fsync, and others fdatasync.
    """
    _, trace = _live(storage, directory, "trace=fsync,fdatasync", file=".")
    calls = re.findall(r"\b(fsync|fdatasync)\(", trace)
    return [Position(call, calls[: index + 1].count(call), "EIO") for index, call in enumerate(calls)]


def strike(position: Position, storage: str, directory: Path, file: str = "") -> str:
    """Run the node with this fault, and return its reason for stopping.

    Raises AssertionError if it did, announced or forgot something that it must not. If a file is given, only calls on
    that file are counted.
    """
    said, trace = _live(storage, directory, f"trace={position.call},fsync,rename", position.injection, file=file)
    if position.error == "KILL":
        assert "killed by SIGKILL" in trace, f"{position}: it was not killed"
        why = "killed"
    else:
        assert "(INJECTED)" in trace, f"{position}: the fault did not come to pass"
        assert said, f"{position}: it ended without a word"
        why = str(said[-1].get("why", "went on"))
        stopped = said[-1].get("ended") == "stopped"
        assert stopped or _may_continue(trace, directory / NODE), f"{position}: it went on: {said[-1]}"
        assert not stopped or str(directory) in why, f"{position}: it does not say where: {why}"
    with _no_store_is_open:
        complaints = list(forgotten(said, storage, directory))
    assert not complaints, f"{position}: {complaints}"
    return why


def _may_continue(trace: str, directory: Path) -> bool:
    """Return whether the node may continue: only a snapshot failed, or a failed directory sync was repeated.

    Without a snapshot, the log is replayed. SQLite hides a failed directory sync, so a later sync must succeed, or the
    store's own must have succeeded between the creation of SQLite's log and its first sync.
    """
    saved = re.findall(r'rename\(.*-snapshot"\) += 0', trace)
    this = re.escape(f"<{directory}>")
    synced = re.search(rf"sync\(\d+{this}\) += -1 .*\(INJECTED\)(?s:.*)\bfsync\(\d+{this}\) += 0", trace)
    before = re.search(
        rf"\bfsync\(\d+{this}\) += 0\n\d+ +fdatasync\(\d+<[^>]*-wal>\) += 0\n"
        rf"\d+ +fdatasync\(\d+{this}\) += -1 .*\(INJECTED\)",
        trace,
    )
    return len(saved) < _SNAPSHOT_COUNT or synced is not None or before is not None


def _live(storage: str, directory: Path, *orders: str, file: str = "") -> tuple[Said, str]:
    """Run the node under strace, and return its announcements and the trace."""
    directory.mkdir(parents=True, exist_ok=True)
    trace = directory / "trace"
    mouth, ear = socket.socketpair()
    with mouth, ear:
        # The quick way of tracing does not deliver signals.
        quick = [] if any("signal" in order for order in orders) else ["--seccomp-bpf"]
        only = ["-P", str(directory / NODE / file)] if file else []
        strace = [
            "strace",
            "-f",
            "-y",
            *quick,
            *only,
            "-o",
            str(trace),
            *(word for order in orders for word in ("-e", order)),
        ]
        life = [
            sys.executable,
            "-B",
            "-m",
            "tests.verification.nemesis.life",
            str(directory / NODE),
            storage,
            str(mouth.fileno()),
        ]
        with _no_store_is_open:
            process = subprocess.Popen(
                [*strace, *life], cwd=REPOSITORY, pass_fds=[mouth.fileno()], stderr=subprocess.PIPE, text=True
            )
        with process:
            mouth.close()
            lines = ear.makefile().read().splitlines()
            _, complaints = process.communicate(timeout=_LIFE_SECONDS)
    said = [json.loads(line) for line in lines]
    assert process.returncode in (0, -9), complaints
    return said, trace.read_text()


def forgotten(said: Said, storage: str, directory: Path) -> Iterator[str]:
    """What the stores have forgotten, now that nothing fails any more."""
    config = NodeConfig(NODE, CLUSTER, (NODE,), storage=storage)
    acceptor = disk_stores(directory / NODE, config)("acceptor")
    for one in said:
        if one.get("said") == "promise" and acceptor.acceptor_state(one["group"]).promised < Ballot(*one["ballot"]):
            yield f"forgotten: {one}"
        elif one.get("said") == "vote":
            votes = {vote.slot: vote.ballot for vote in acceptor.votes(one["group"], 0, _END_SLOT, _PAGE_BYTES)}
            if any(
                votes.get(slot, Ballot(0, "")) < Ballot(*one["ballot"])
                for slot in range(one["slots"][0], one["slots"][1] + 1)
            ):
                yield f"forgotten: {one}"
    acceptor.close()
    again: Said = []
    run_and_report(directory / NODE, storage, again.append)
    if again[-1] != {"ended": "well"}:
        yield f"it does not come back: {again[-1]}"
    known = [_bare(one) for one in again if one.get("said") == "chosen"]
    yield from (
        f"chosen and forgotten: {one}" for one in said if one.get("said") == "chosen" and _bare(one) not in known
    )


def _bare(chosen: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in chosen.items() if name != "repeated"}


def strike_in_new_directory(position: Position, storage: str, directory: Path) -> str:
    """Run strike() in a fresh directory, which is kept if something is wrong."""
    place = directory / "-".join(map(str, (storage, *position)))
    why = strike(position, storage, place)
    shutil.rmtree(place)
    return why
