"""Open a store: create it if it never existed, check it before it is used, and count the opening.

Creation is atomic. The database is built under another name, synced and renamed. The guard gets its first record last.
So a database that was never opened may lack the guard record, because its creation was interrupted. A guard record
without a database means that the store was lost.

Writes that are only in the journal move into the database, in the transaction that counts the opening. Then the
database alone is complete, and the store may change between formats. A journal is created before the database's header
announces it, and removed after the header no longer does.
"""

import contextlib
import secrets
import sqlite3
from pathlib import Path

import msgspec

from redpaxos.actors.storage import schema
from redpaxos.actors.storage.base import OptionMismatchError, StorageError, StoreDamagedError, StoreMismatchError
from redpaxos.actors.storage.database import CheckResult, Database, Owner
from redpaxos.actors.storage.error_messages import as_storage_error, damaged, incomplete, stale_log
from redpaxos.actors.storage.files import HeldFiles, create_directory, move_durably, private, sync_entries
from redpaxos.actors.storage.guard import Guard
from redpaxos.actors.storage.id_loading import load_ids
from redpaxos.actors.storage.journal import create_journal, read_journal
from redpaxos.paxos.storage.formats import KNOWN_RELEASES, RELEASE, release_of_store, store_format
from redpaxos.paxos.storage.records import Record

# The write-ahead log is moved into the database at this size.
# Without a journal the actor waits for that, so it has to be quick.
CHECKPOINT_BYTES = 512 * 1024
JOURNALED_CHECKPOINT_BYTES = 2 * 1024 * 1024
# After that, its file is cut to this size.
_LOG_BYTES = 16 * 1024 * 1024
_CACHE_KIBIBYTES = 16 * 1024
_HEADER_BYTES = 100
# Two modes that only read. With `immutable`, SQLite ignores the write-ahead log. With `unix-none` it takes no lock,
# which it could not get for a file that it only reads; the guard has locked the store.
_WITHOUT_LOG = "ro&immutable=1"
_WITH_LOG = "ro&vfs=unix-none"

# SQLite's own lock excludes other processes too, and keeps the log's index out of shared memory.
# Reads check each page's cells.
# Some builds of SQLite write zeros over every page that they free, which would write each truncated value twice more.
_PRAGMAS = f"""
    PRAGMA locking_mode = EXCLUSIVE;
    PRAGMA synchronous = FULL;
    PRAGMA fullfsync = ON;
    PRAGMA checkpoint_fullfsync = ON;
    PRAGMA cell_size_check = ON;
    PRAGMA journal_size_limit = {_LOG_BYTES};
    PRAGMA cache_size = -{_CACHE_KIBIBYTES};
    PRAGMA secure_delete = FAST;
    PRAGMA temp_store = MEMORY;
"""

_decode = msgspec.msgpack.Decoder(list[Record]).decode


def open_database(
    path: Path, cluster: str, node: str, *, journal_bytes: int, before: CheckResult | None = None
) -> tuple[Database, Guard, HeldFiles]:
    """Return the database of this node's store, with all writes in it, its guard, and the files that it holds.

    Raise StorageError if the store cannot be used.

    The store has a journal from now on, unless `journal_bytes` is 0. A new journal gets this size. What this process
    has checked `before` is not read again. An empty `cluster` or `node` matches any, for a backup that reads a copy.
    """
    # `undo` closes what was opened if any step fails. After the last step, pop_all() leaves it all open.
    with contextlib.ExitStack() as undo:
        _prepare_directory(path)
        guard = Guard(path)
        undo.callback(guard.close)
        try:
            page_bytes = schema.JOURNALED_PAGE_BYTES if journal_bytes else schema.PAGE_BYTES
            _create_if_missing(path, cluster, node, guard, page_bytes)
            _check_header(path)
            _check_log(path, guard)
            connection = _connect_to_existing(path, JOURNALED_CHECKPOINT_BYTES if journal_bytes else CHECKPOINT_BYTES)
            undo.callback(connection.close)
            # SQLite does this for its log, but does not report a failure.
            sync_entries(path.parent)
            owner = _read_owner(connection, path)
            _check_owner(path, owner, cluster or owner.cluster, node or owner.node)
            database = Database(path, connection, owner)
            undo.callback(database.close)
            # A journal that the format does not announce is left from an interrupted change of format, and is read too.
            has_journal = database.has_journal or journal_of(path).exists()
            frames, last = read_journal(journal_of(path), owner.store_id, owner.write_count) if has_journal else ([], 0)
            # The writes that are only in the journal count too.
            _check_guard(path, owner._replace(write_count=owner.write_count + len(frames)), guard)
            # The opening is a write too, and gets a number above all frames of the journal. Frames after a gap were
            # ignored, and must not come to count as later writes if a crash keeps the journal as it is.
            write_count = max(last, owner.write_count) + 1
            records = [record for frame in frames for record in _decode(frame.payload)]
            database.check(before, records)
            database.add_to_filter(records)
            reopened = owner._replace(boot_count=owner.boot_count + 1, write_count=write_count)
            database.commit(records, reopened, sync=True)
            if before is None or before.ids is not database.ids:
                load_ids(database)
            _convert(database, journal_bytes)
            # A file shrinks only at the first opening in a process, not at a restart within it.
            if before is None:
                database.shrink()
            guard.write(owner.store_id, write_count)
            guard.sync()
            held = [path, _log_of(path), beside(path, "-guard")]
            files = HeldFiles([*held, journal_of(path)] if journal_bytes else held)
        except (sqlite3.Error, OSError, UnicodeDecodeError) as error:
            raise as_storage_error(path, error) from error
        undo.pop_all()
    return database, guard, files


def journal_of(path: Path) -> Path:
    """Return the path of the store's journal. SQLite itself uses the name with "-journal"."""
    return beside(path, "-frames")


def _log_of(path: Path) -> Path:
    """Return the path of the write-ahead log. If the database is a link, SQLite puts the log beside its target."""
    return beside(path.resolve() if path.is_symlink() else path, "-wal")


def _convert(database: Database, journal_bytes: int) -> None:
    """Give the store a journal, or take it away if `journal_bytes` is 0. Checkpoint the database in any case."""
    journal = journal_of(database.path)
    is_journaled = database.has_journal
    wants_journal = bool(journal_bytes)
    if wants_journal and not is_journaled:
        create_journal(journal, database.owner.store_id, journal_bytes)
    if wants_journal != is_journaled:
        database.set_format(database.release, has_journal=wants_journal)
    database.checkpoint()
    if not wants_journal:
        journal.unlink(missing_ok=True)


def beside(path: Path, suffix: str) -> Path:
    """Return the path of a file that belongs to the database."""
    return path.with_name(path.name + suffix)


def _prepare_directory(path: Path) -> None:
    """Create the store's directory if it is missing."""
    if path.is_dir():
        raise StorageError(f"{path} is a directory, expected a file: name a file in it")
    try:
        create_directory(path.parent)
    except OSError as error:
        raise as_storage_error(path.parent, error) from error


def _create_if_missing(path: Path, cluster: str, node: str, guard: Guard, page_bytes: int) -> None:
    """Create an empty database, unless there is or was one."""
    if path.exists():
        return
    record = guard.read()
    if record is not None:
        raise incomplete(path, "no database file", f"the store {record.store_id} named in {path.name}-guard")
    for suffix in ("-wal", "-journal", "-frames"):
        if beside(path, suffix).exists():
            raise incomplete(path, f"no database file beside {path.name}{suffix}", "both")
    owner = Owner(path.name, cluster, node, store_id=secrets.token_hex(16), boot_count=0, write_count=0)
    _build(beside(path, "-new"), owner, page_bytes)
    move_durably(beside(path, "-new"), path)


def _check_log(path: Path, guard: Guard) -> None:
    """Raise StoreDamagedError if the write-ahead log is older than the database, and leave both files as they are.

    Such a log has lost its end, or is left from an earlier copy of the directory. Its pages hide newer ones of the
    database. This comes before the real connection, because closing that would write them into the database for good.
    """
    if not _log_of(path).exists():
        return
    alone = _peek_at_owner(path, _WITHOUT_LOG)
    if alone is None:
        # A checkpoint was interrupted, or the later checks will find the damage.
        return
    logged = _peek_at_owner(path, _WITH_LOG)
    if logged is not None and logged.store_id == alone.store_id and logged.write_count >= alone.write_count:
        return
    # A store that lacks writes without its log too is damaged or old, and no other copy of its log would mend it.
    journal = journal_of(path)
    frames, _ = read_journal(journal, alone.store_id, alone.write_count) if journal.exists() else ([], 0)
    _check_guard(path, alone._replace(write_count=alone.write_count + len(frames)), guard)
    raise stale_log(path)


def _peek_at_owner(path: Path, mode: str) -> Owner | None:
    """Return the store's owner through a connection that cannot change the database; None if that finds damage."""
    try:
        with contextlib.closing(_connect(path, mode)) as connection:
            # This keeps the log's index in memory, and so leaves no file behind.
            connection.execute("PRAGMA locking_mode = EXCLUSIVE")
            return _read_owner(connection, path)
    except StoreDamagedError:
        return None
    except (sqlite3.Error, UnicodeDecodeError) as error:
        if isinstance(as_storage_error(path, error), StoreDamagedError):
            return None
        raise


def _connect_to_existing(path: Path, checkpoint_bytes: int) -> sqlite3.Connection:
    """Connect to an existing database, with an exclusive lock and a write-ahead log."""
    connection = _connect(path, "rw")
    try:
        (page_bytes,) = connection.execute("PRAGMA page_size").fetchone()
        connection.executescript(f"{_PRAGMAS} PRAGMA wal_autocheckpoint = {checkpoint_bytes // page_bytes}")
        # An empty write transaction takes the lock, which the exclusive mode then keeps.
        connection.execute("BEGIN IMMEDIATE")
        connection.execute("COMMIT")
    except BaseException:
        # Whatever has interrupted this, the caller gets no connection that it could close.
        connection.close()
        raise
    return connection


def _read_owner(connection: sqlite3.Connection, path: Path) -> Owner:
    """Return the row that names the store's owner."""
    found = dict(connection.execute("SELECT name, sql FROM sqlite_master"))
    # The write-ahead log may have a later format than the header of the file.
    tables = schema.tables_of(_known_release(path, connection.execute("PRAGMA user_version").fetchone()[0]))
    if found != tables:
        raise damaged(path, f"tables {','.join(map(str, found)) or '(none)'}", ",".join(tables))
    rows = connection.execute("SELECT * FROM store").fetchall()
    if len(rows) != 1 or not schema.is_intact("store", rows[0]):
        raise damaged(path, f"{len(rows)} rows that name its owner, or one with a wrong checksum", "one row")
    return Owner(*rows[0][: len(Owner._fields)])


def _check_owner(path: Path, owner: Owner, cluster: str, node: str) -> None:
    """Raise StoreMismatchError if the store belongs to another cluster, node or file."""
    for kind, found, expected in (
        ("cluster", owner.cluster, cluster),
        ("node", owner.node, node),
        ("file", owner.name, path.name),
    ):
        if found != expected:
            mismatch = StoreMismatchError if kind == "file" else OptionMismatchError
            raise mismatch(
                f"{path} belongs to {kind} {found!r}, expected {expected!r}: give each node its own directory"
            )


def _check_guard(path: Path, owner: Owner, guard: Guard) -> None:
    """Raise StoreDamagedError if the database lacks synced writes that the guard has counted.

    A store that was just created gets its first guard record here.
    """
    record = guard.read()
    if record is None and owner.boot_count == 0:
        guard.write(owner.store_id, owner.write_count)
        guard.sync()
    elif record is None:
        raise incomplete(path, f"{path.name}-guard missing or empty", f"the mark of store {owner.store_id}")
    elif record.store_id != owner.store_id:
        raise damaged(path, f"store {owner.store_id}", f"{record.store_id} as in {path.name}-guard")
    elif record.write_count > owner.write_count:
        expected = f"at least {record.write_count} as in {path.name}-guard: synced writes are lost"
        raise damaged(path, f"{owner.write_count} writes", expected)


def _connect(path: Path, mode: str) -> sqlite3.Connection:
    """Connect without waiting for locks, and without implicit transactions. `mode` is that of SQLite's URIs."""
    address = f"{path.absolute().as_uri()}?mode={mode}"
    return sqlite3.connect(address, uri=True, timeout=0, isolation_level=None, check_same_thread=False)


def _build(path: Path, owner: Owner, page_bytes: int) -> None:
    """Create a complete database without records. Remove what an earlier attempt has left."""
    for suffix in ("", "-wal", "-journal"):
        beside(path, suffix).unlink(missing_ok=True)
    script = "; ".join(
        (
            # No sync is needed here, because the whole file is synced before it gets its name.
            "PRAGMA locking_mode = EXCLUSIVE",
            "PRAGMA synchronous = OFF",
            f"PRAGMA page_size = {page_bytes}",
            "PRAGMA journal_mode = WAL",
            "BEGIN",
            f"PRAGMA application_id = {schema.APPLICATION_ID}",
            f"PRAGMA user_version = {store_format(1, has_journal=False)}",  # Every store begins as release 1.
            *schema.TABLES.values(),
            "COMMIT",
        )
    )
    with contextlib.closing(_connect(private(path), "rwc")) as connection:
        connection.executescript(script)
        connection.execute(schema.INSERT_STORE, schema.with_checksum("store", *owner))
        # Closing does this too, but does not report a failure.
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()


def _check_header(path: Path) -> None:
    """Check the file's header before SQLite may change the file. Only its format number ever changes."""
    # SQLite would open a read-only file too, and blame the disk later.
    with path.open("r+b") as file:
        header = file.read(_HEADER_BYTES)
    if len(header) < _HEADER_BYTES:
        raise damaged(path, f"{len(header)} bytes", "an SQLite database")
    # SQLite's file format fixes these places.
    is_sqlite = header.startswith(b"SQLite format 3\0")
    has_write_ahead_log = header[18:20] == b"\2\2"
    format_number = int.from_bytes(header[60:64], "big")
    application_id = int.from_bytes(header[68:72], "big")
    is_store = is_sqlite and has_write_ahead_log and application_id == schema.APPLICATION_ID
    if not is_store:
        raise damaged(path, f"a file that begins with {header[:16]!r}", "a redpaxos store")
    _known_release(path, format_number)


def _known_release(path: Path, format_number: int) -> int:
    """Return the release of a store's format. Raise StoreMismatchError if this node cannot read it."""
    release = release_of_store(format_number)
    if release not in KNOWN_RELEASES:
        writer = f"redpaxos 0.{release}" if release > RELEASE else "a version before 0.1"
        raise StoreMismatchError(
            f"{path} has format {format_number}: {writer} wrote it, and this is 0.{RELEASE}; run the version that "
            "wrote it"
        )
    return release
