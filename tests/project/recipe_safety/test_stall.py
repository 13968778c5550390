"""A worker with the manual's options outlasts a locked table, and leaves connections for other programs."""

from contextlib import closing

import pytest

from redpaxos.testing import LocalCluster
from tests.consumers.workers import Workers
from tests.project.recipe_safety.databases import PostgreSQL, postgresql_server

pytestmark = [pytest.mark.slow, pytest.mark.needs("PostgreSQL")]


def test_every_row_arrives_without_an_operator():
    def insert(entry):
        with database.open() as connection:
            connection.execute("INSERT INTO sales VALUES (%s)", (entry.revision,))

    def blocked_count():
        with database.open() as other_program:
            return other_program.execute("SELECT count(*) FROM pg_locks WHERE NOT granted").fetchone()[0]

    with postgresql_server() as directory, LocalCluster("memory", members=["n1"]) as nodes:
        database = PostgreSQL(directory)
        with database.admin, closing(Workers(nodes.connect(timeout=60))) as workers:
            database.reset("CREATE TABLE sales (revision BIGINT)")
            workers.append(120)  # PostgreSQL allows 100 connections.
            with database.admin.transaction():
                database.admin.execute("LOCK TABLE sales")
                workers.start(insert, concurrency=10, time_limit=0.5, max_calls=20)
                workers.until(lambda status: blocked_count() == len(status.parked) == 20)
            workers.until(lambda status: status.next_revision == 121)
            assert database.rows("SELECT count(*), count(DISTINCT revision) FROM sales") == [(120, 120)]
