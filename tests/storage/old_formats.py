"""Give a store the format of an older release, for the tests of the migration.

The stores that those releases have really written are in tests/compatibility.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec

from redpaxos.protocol.releases import ROWID_RELEASE, STORE_CHECK_RELEASE
from redpaxos.protocol.store.formats import is_journaled, store_format
from redpaxos.storage import schema
from redpaxos.storage.migration import tables_of
from redpaxos.storage.totals import as_text, parse


def lower(path: Path, release: int) -> None:
    """Rewrite a store that is not open, in one transaction. Its records must be ones that the release had."""
    tables = tables_of(release)
    with closing(sqlite3.connect(path, isolation_level=None)) as connection, connection:
        connection.executescript("PRAGMA locking_mode = EXCLUSIVE; PRAGMA temp_store = MEMORY; BEGIN IMMEDIATE")
        if "slot_ids" not in tables:
            _move_ids(connection)
        for name in schema.TABLES.keys() - tables:
            assert not connection.execute(f"SELECT * FROM {name}").fetchall()
            connection.execute(f"DROP TABLE {name}")
        if release < ROWID_RELEASE:
            for name in schema.ROWID_TABLES.keys() & tables:
                _replace_table(connection, name, tables[name], connection.execute(f"SELECT * FROM {name}").fetchall())
        *owner, totals, _ = connection.execute("SELECT * FROM store").fetchone()
        sums = {name: total for name, total in parse(totals).items() if name not in schema.PAGE_COUNTS}
        columns = (*owner, as_text(sums)) if release >= STORE_CHECK_RELEASE else owner
        _replace_table(connection, "store", tables["store"], [schema.with_checksum("store", *columns)])
        has_journal = is_journaled(schema.read_pragma(connection, "user_version"))
        connection.execute(f"PRAGMA user_version = {store_format(release, has_journal=has_journal)}")


def _move_ids(connection: sqlite3.Connection) -> None:
    for group, _, ids, _ in connection.execute("SELECT * FROM slot_ids ORDER BY slot").fetchall():
        rows = [schema.with_checksum("executed", group, *pair) for pair in msgspec.msgpack.decode(ids)]
        connection.executemany("INSERT OR REPLACE INTO executed VALUES (?, ?, ?, ?)", rows)
    connection.execute("DELETE FROM slot_ids")


def _replace_table(connection: sqlite3.Connection, name: str, table: str, rows: list[schema.Row]) -> None:
    connection.execute(f"DROP TABLE {name}")
    connection.execute(table)
    for row in rows:
        connection.execute(f"INSERT INTO {name} VALUES ({', '.join('?' * len(row))})", row)
