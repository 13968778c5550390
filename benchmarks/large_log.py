"""`python -m benchmarks.large_log`: times the maintenance of three nodes with a large log, under a steady publisher.

Events have 1 KB and a random id, and each stream has 20. The benchmark fails if a copy of the log lacks an event.
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from uuid import uuid4

import click

from benchmarks.documents import Document, note_compression, varied_orders
from benchmarks.load.steady import steady_publisher
from benchmarks.load.wire import Wire
from benchmarks.report import rounded
from redpaxos.client import Client
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.servers import RedisServer

# With its number, a value has 1 KB.
_CONTENT_BYTES = 985
# The size of an event in a slot, with its id and stream.
_EVENT_BYTES = 1100
_STREAM_LENGTH = 20
_BURST_COUNT = 500
_TIMEOUT_SECONDS = 3600


def _fill(cluster: Cluster, event_count: int, per_slot: int) -> None:
    """Write the log with small slots, as slow writers would, and then restart the nodes with default settings."""
    cluster.configure(batch_bytes=per_slot * _EVENT_BYTES, request_timeout_seconds=60)
    cluster.start()
    stream_count = event_count // _STREAM_LENGTH
    with closing(Wire(cluster.url, f"redpaxos:{cluster.name}:chosen")) as wire:
        for first in range(0, event_count, _BURST_COUNT):
            numbers = range(first, min(first + _BURST_COUNT, event_count))
            events = {str(uuid4()): {"stream": f"order/{n % stream_count}", "value": _value_of(n)} for n in numbers}
            _publish(wire, cluster.name, events)
    for node in cluster.members:
        cluster.terminate(node)
    cluster.configure()
    cluster.start()


def _value_of(number: int) -> Document:
    orders = varied_orders(_CONTENT_BYTES)
    return orders[number % len(orders)] | {"number": number}


def _publish(wire: Wire, cluster: str, events_by_id: dict[str, Document]) -> None:
    """Publish these events, and repeat each until it is announced."""
    for _ in range(10):
        events = ({"id": name} | event for name, event in events_by_id.items())
        wire.send((f"redpaxos:{cluster}:propose", json.dumps(event).encode()) for event in events)
        while frames := wire.receive(10):
            for _, payload in frames:
                events_by_id.pop(json.loads(payload)["id"], None)
            if not events_by_id:
                return
    raise click.ClickException("the cluster does not commit the events")


@contextmanager
def _timed(cluster: Cluster, job: str) -> Iterator[None]:
    """Print a row for the job in the block."""
    with steady_publisher(cluster.url, cluster.name) as waits:
        began = time.monotonic()
        yield
        seconds = time.monotonic() - began
    click.echo(f"| {job} | {rounded(seconds)} | {max(waits):.2f} s |")


def _run(cluster: Cluster, *words: object) -> None:
    options = ["--cluster", cluster.name, "--redis", cluster.url, "--timeout", "60"]
    command = [sys.executable, "-m", "redpaxos", *map(str, words), *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_TIMEOUT_SECONDS)
    if done.returncode:
        raise click.ClickException(done.stderr)


def _await_copy(client: Client, node: str) -> None:
    end = client.end_revision(timeout=60)
    eventually(lambda: client.end_revision(node=node) >= end, _TIMEOUT_SECONDS)


def _require_events(client: Client, node: str, event_count: int) -> None:
    entries = client.log(node=node, timeout=60)
    values = (entry.value for entry in entries if not entry.is_erased)
    found_count = sum(isinstance(value, dict) and value == _value_of(value["number"]) for value in values)
    if found_count != event_count:
        raise click.ClickException(f"{node} has {found_count} events instead of {event_count}")


def _restart_and_replace(cluster: Cluster, event_count: int) -> None:
    with cluster.client() as client:
        follower = min(set(cluster.members) - {cluster.leader(client)})
        with _timed(cluster, "restart a follower"):
            cluster.terminate(follower)
            cluster.start(follower)
            _await_copy(client, follower)
        cluster.kill(follower)
        shutil.rmtree(cluster.data_directory(follower))
        with _timed(cluster, "[replace a follower](maintenance.md#replace-a-failed-node)"):
            cluster.start(follower, options=["--waits"])
            _run(cluster, "member", "replace", follower)
            _await_copy(client, follower)
        _require_events(client, follower, event_count)


def _back_up_and_restore(cluster: Cluster, event_count: int) -> None:
    backups = cluster.directory / "backups"
    backups.mkdir()
    with _timed(cluster, "take a full [backup](backup.md)"):
        _run(cluster, "backup", backups, "--keep", 7)
    full = max(backups.iterdir(), key=lambda path: path.stat().st_size)
    with Cluster(cluster.server, cluster.directory, ["new"], "restored", forks=False) as restored:
        restored.start()
        began = time.monotonic()
        _run(restored, "restore", full)
        click.echo(f"| restore that backup into one node | {rounded(time.monotonic() - began)} | |")
        with restored.client() as client:
            _require_events(client, "new", event_count)


def _wipe(cluster: Cluster, event_count: int) -> None:
    with cluster.client() as client:
        client.propose("personal", stream="erased", timeout=60)
        client.stream("erased").erase(timeout=60)
        with _timed(cluster, "[wipe](erasing.md#wipe-the-files) all nodes"):
            client.wipe()
        _require_events(client, cluster.leader(client), event_count)


@click.command(help=__doc__)
@click.option("--events", type=click.IntRange(_STREAM_LENGTH), default=100_000, show_default=True)
@click.option("--per-slot", type=click.IntRange(1), default=10, show_default=True, help="The most events in a slot.")
def main(events: int, per_slot: int) -> None:
    """Print a table in Markdown."""
    note_compression("1 KB", varied_orders(_CONTENT_BYTES))
    with tempfile.TemporaryDirectory() as directory, closing(RedisServer()) as server:
        server.start()
        with Cluster(server, Path(directory), name="bench", forks=False) as cluster:
            _fill(cluster, events, per_slot)
            click.echo("| job | seconds | the writer's longest wait |\n|---|---|---|")
            _restart_and_replace(cluster, events)
            _back_up_and_restore(cluster, events)
            _wipe(cluster, events)


if __name__ == "__main__":
    main()
