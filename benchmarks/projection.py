"""Measures a consumer that projects the log into PostgreSQL, with and without batches.

Run it with `python -m benchmarks.projection`. Each load stores every stream's revision in the transaction of its rows,
and PostgreSQL syncs each commit. The baseline reads log() in lists, and stores no position in the cluster. The loads
alternate, and the table has the medians of the rounds. CPU time is that of the projecting process.
"""

import argparse
import time
from collections.abc import Callable
from functools import partial
from itertools import islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import psycopg

import redpaxos
from redpaxos import Client, Decision
from tests.helpers.cluster import Cluster
from tests.helpers.servers import RedisServer
from tests.project.recipe_safety.databases import PostgreSQL, postgresql_server

_BATCH_COUNT = 500
_STREAM_COUNT = 1000
_SCHEMA = "CREATE TABLE sales (item TEXT); CREATE TABLE progress (stream TEXT PRIMARY KEY, revision BIGINT)"
_APPLY = """
    WITH advanced AS (
        INSERT INTO progress VALUES (%s, %s)
        ON CONFLICT (stream) DO UPDATE SET revision = excluded.revision
        WHERE progress.revision < excluded.revision RETURNING 1
    )
    INSERT INTO sales SELECT %s FROM advanced
"""

Project = Callable[[list[Decision]], None]


def _project(books: psycopg.Connection, entries: list[Decision]) -> None:
    with books.transaction(), books.cursor() as cursor:
        cursor.executemany(_APPLY, [(entry.stream, entry.revision, entry.value) for entry in entries])


def _by_hand(client: Client, project: Project) -> None:
    entries = client.log()
    while batch := list(islice(entries, _BATCH_COUNT)):
        project(batch)


def _consume(client: Client, project: Project, batch: int) -> None:
    sales = client.consumer("sales")
    sales.run(project, batch=batch, follow=False, fail_fast=True)
    sales.delete()


_BASELINE = f"log() in lists of {_BATCH_COUNT}"
_LOADS = {
    _BASELINE: _by_hand,
    f"consumer, batch={_BATCH_COUNT}": partial(_consume, batch=_BATCH_COUNT),
    "consumer, one entry at a time": partial(_consume, batch=1),
}


def _measure(load: str, client: Client, database: PostgreSQL, entry_count: int) -> tuple[float, float]:
    """Return the wall time and the CPU time of one projection."""
    database.reset(_SCHEMA)
    wall, cpu = time.perf_counter(), time.process_time()
    _LOADS[load](client, partial(_project, database.admin))
    seconds = time.perf_counter() - wall, time.process_time() - cpu
    if database.rows("SELECT count(*), count(DISTINCT item) FROM sales") != [(entry_count, entry_count)]:
        raise SystemExit(f"{load} has lost or repeated entries")
    return seconds


def main() -> None:
    """Run the rounds, and print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--versions", type=int, default=10, help=f"entries in each of {_STREAM_COUNT} streams")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    entry_count = arguments.versions * _STREAM_COUNT
    with (
        TemporaryDirectory() as directory,
        RedisServer() as server,
        Cluster(server, Path(directory)) as cluster,
        redpaxos.connect(server.unix_url, cluster=cluster.name, timeout=120) as client,
        postgresql_server(syncs=True) as socket_directory,
    ):
        cluster.start()
        for version in range(arguments.versions):
            client.append_to_streams(
                {f"order/{number}": [f"item {number}.{version}"] for number in range(_STREAM_COUNT)}
            )
        database = PostgreSQL(socket_directory)
        with database.admin:
            rounds = [
                {load: _measure(load, client, database, entry_count) for load in _LOADS}
                for _ in range(arguments.rounds)
            ]
    print("| load | entries/s | × wall time | × CPU time |\n|---|---|---|---|")
    for load in _LOADS:
        rate = median(entry_count / each[load][0] for each in rounds)
        wall, cpu = (median(each[load][kind] / each[_BASELINE][kind] for each in rounds) for kind in (0, 1))
        print(f"| {load} | {rate:,.0f} | {wall:.2f} | {cpu:.2f} |")


if __name__ == "__main__":
    main()
