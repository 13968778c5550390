"""A fixed workload that prints its costs as JSON: `python workload.py PACKAGE_PARENT REDIS_URL`, in an empty directory.

It runs with today's package and with the previous release's, so it uses only the public API. It needs a Redis server
of its own, because it reads the server's counters.
"""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import redis

import redpaxos

Costs = Iterator[tuple[str, float]]

TIMEOUT_SECONDS = 60
# Keep the messages of timers out of the counts, also on a busy machine.
QUIET = {"heartbeat_seconds": 1.0, "election_timeout_seconds": 3.0, "retry_seconds": 2.0, "commit_linger_seconds": 1.0}
# Let a short log reach the state of a long one.
SMALL = {"snapshot_bytes": 500_000, "kept_log_bytes": 500_000, "snapshot_pause_seconds": 0.001}


@contextmanager
def cluster(url: str, name: str, members: list[str], settings: dict[str, float]) -> Iterator[redpaxos.Client]:
    """Start nodes with their data in the directory `name`, and yield a client. Stop the nodes cleanly at the end."""
    config = Path(f"{name}.toml")
    config.write_text("[settings]\n" + "".join(f"{key} = {value}\n" for key, value in settings.items()))
    options = ["--cluster", name, "--redis", url, "--members", ",".join(members), "--config", config]
    with ExitStack() as running:
        for node in members:
            command = [sys.executable, "-m", "redpaxos", "node", "run", node, "--data-dir", f"{name}/{node}", *options]
            process = running.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            running.callback(process.terminate)
            assert process.stdout.readline(), f"{node} did not start"
        client = running.enter_context(redpaxos.connect(url, cluster=name, timeout=TIMEOUT_SECONDS))
        client.propose("started")
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not _is_finalized(client.status(), members):
            assert time.monotonic() < deadline, "the cluster has not reached the version of its nodes"
        yield client


def _is_finalized(reports: list[dict], members: list[str]) -> bool:
    is_complete = {report["node"] for report in reports} == set(members)
    return is_complete and all(report["cluster_release"] == report["release"] for report in reports)


def traffic(url: str) -> Costs:
    """With two nodes, a request waits for every vote. A third could lag, and then merge its votes into one message."""
    with redis.Redis.from_url(url) as server, cluster(url, "traffic", ["n1", "n2"], QUIET) as client:

        def lock_and_release() -> None:
            with client.lock("door"):
                pass

        requests = {
            "proposal": lambda: client.propose("value"),
            "key write": lambda: client.kv.put("key", b"value"),
            "key read": lambda: client.kv.get("key"),
            "lock and release": lock_and_release,
        }
        for name, request in requests.items():
            yield f"messages per {name}", _messages(server, request)
        yield "connections of two nodes and a client", len(server.client_list()) - 1


def _messages(server: redis.Redis, request: Callable[[], object]) -> int:
    """Return the count of messages for a request. Timers only add messages, so the cheapest series counts."""
    series_length, counts = 5, []
    for _ in range(30):
        before = server.info("commandstats")["cmdstat_publish"]["calls"]
        for _ in range(series_length):
            request()
        counts.append(server.info("commandstats")["cmdstat_publish"]["calls"] - before)
    return round(min(counts) / series_length)


def quota(url: str) -> Costs:
    def used_bytes() -> int:
        command = [sys.executable, "-m", "redpaxos", "quota", "show", "--cluster", "quota", "--redis", url]
        printed = subprocess.check_output([*command, "--timeout", str(TIMEOUT_SECONDS), "-o", "json"])
        return json.loads(printed)["state_bytes"]

    with cluster(url, "quota", ["n1"], {}) as client:
        for number in range(100):
            client.kv.put(f"key/{number}", bytes(100))
            client.queue("jobs").put(bytes(100))
        yield "quota bytes of keys and a queue", used_bytes()
        for number in range(100):
            with client.producer(id=f"upload-{number}") as producer:
                producer.send(number)
        yield "quota bytes after producers too", used_bytes()


def disk(url: str) -> Costs:
    def used_bytes() -> int:
        return sum(file.stat().st_size for file in Path("disk").rglob("*") if file.is_file())

    with cluster(url, "disk", ["n1"], SMALL) as client:
        for number in range(1800):
            client.propose("x" * 12_000, id=f"document-{number}")
    yield "disk bytes before a trim", used_bytes()
    with cluster(url, "disk", ["n1"], SMALL) as client:
        end = client.propose("last").revision
        client.trim(end)
        # No event marks the end of the deletion, which takes a step after each pause, and fewer than 200 steps.
        # Each response shows that the node has run since the pause, so a slow node gets as many steps as a fast one.
        for _ in range(600):
            time.sleep(2 * SMALL["snapshot_pause_seconds"])
            client.end_revision()
    # Files shrink when a node starts.
    with cluster(url, "disk", ["n1"], SMALL):
        pass
    yield "disk bytes after a trim", used_bytes()


if __name__ == "__main__":
    parent, server_url = sys.argv[1:]
    assert Path(redpaxos.__file__).parents[1] == Path(parent), f"{redpaxos.__file__} is not in {parent}"
    json.dump(dict([*traffic(server_url), *quota(server_url), *disk(server_url)]), sys.stdout)
