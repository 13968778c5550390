"""A SQLite table with one row for each order, which a consumer derives from the events."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from events import ERASED, EVENT, PREFIX, Placed

from redpaxos import Decision

SCHEMA = """
    CREATE TABLE IF NOT EXISTS orders
        (id TEXT PRIMARY KEY, item TEXT, total TEXT, status TEXT, version INTEGER);
    CREATE TABLE IF NOT EXISTS source (cluster_id TEXT PRIMARY KEY);
"""


class Projection:
    def __init__(self, path: str, cluster_id: str) -> None:
        self._path = path
        with self._transaction() as db:
            db.executescript(SCHEMA)
            db.execute("INSERT OR IGNORE INTO source VALUES (?)", (cluster_id,))
            # A cluster that was reset or restored uses the same versions for other events.
            if db.execute("SELECT count(*) FROM source").fetchone()[0] > 1:
                raise RuntimeError(f"{path} belongs to another cluster: rebuild it")

    def apply(self, entries: list[Decision]) -> None:
        """Apply a batch in one transaction. An entry may arrive twice, and then changes nothing."""
        with self._transaction() as db:
            db.execute("BEGIN IMMEDIATE")
            for entry in entries:
                order = entry.stream.removeprefix(PREFIX)
                (version,) = db.execute("SELECT version FROM orders WHERE id = ?", (order,)).fetchone() or (0,)
                if entry.version <= version:
                    continue
                if entry.value == ERASED:
                    # The version stays, so that a repeated event cannot bring the order back.
                    db.execute("REPLACE INTO orders (id, version) VALUES (?, ?)", (order, entry.version))
                    continue
                event = EVENT.validate_json(entry.json)
                if isinstance(event, Placed):
                    row = order, event.item, str(event.total)
                    db.execute("INSERT INTO orders (id, item, total) VALUES (?, ?, ?)", row)
                elif not version:
                    raise LookupError(f"{self._path} lacks the order {order!r}")
                db.execute("UPDATE orders SET status = ?, version = ? WHERE id = ?", (event.type, entry.version, order))

    def orders(self) -> list[dict[str, Any]]:
        with self._transaction() as db:
            return [dict(row) for row in db.execute("SELECT * FROM orders WHERE status IS NOT NULL ORDER BY id")]

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        """Open a connection for each use, because the callers run on different threads."""
        with closing(sqlite3.connect(self._path)) as db, db:
            db.execute("PRAGMA secure_delete = ON")  # Otherwise the file would keep erased orders.
            db.row_factory = sqlite3.Row
            yield db
