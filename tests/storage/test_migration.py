"""An older store is checked and raised as it is opened, and keeps all its records."""

import shutil
import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.releases import ID_FILES_RELEASE, OLDEST_RELEASE, ROWID_RELEASE, SLOT_IDS_RELEASE
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.formats import KNOWN_RELEASES, release_of_store
from redpaxos.protocol.store.records import Horizon, Removed, Truncated
from redpaxos.simulation.world.store_patches import SynchronousExecutor
from redpaxos.storage import id_index, migration, opening
from redpaxos.storage.base import StoreDamagedError, StoreMismatchError
from tests.storage.file_faults import killed
from tests.storage.old_formats import lower
from tests.storage.samples import check_all, contents, learned, some_of_each

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def path(quick_path):
    """Return the store's path. This is set up first, so that the directory outlasts the stores."""
    return quick_path / "node" / "log.sqlite3"


@pytest.fixture
def write_old(open_store, path):
    """Return a function that leaves a closed store of a release, and returns its answers."""

    def write(release):
        with closing(open_store(path)) as store:
            store.write([record for number in range(8) for record in some_of_each(number)], sync=True)
            store.write([Truncated(LOG, 4)], sync=True)
            answers = contents(store)
        lower(path, release)
        return answers

    return write


def release_in_header(path):
    return release_of_store(int.from_bytes(path.read_bytes()[60:64]))


def execute(path, statement):
    with closing(sqlite3.connect(path)) as connection, connection:
        return connection.execute(statement).fetchall()


@pytest.mark.parametrize("release", [each for each in KNOWN_RELEASES if each < OLDEST_RELEASE])
def test_a_killed_store_of_any_release_is_raised_with_its_journal(open_store, path, release):
    store = open_store(path)
    for number in range(8):
        store.write(some_of_each(number), sync=True)
    copy = killed(path)
    lower(copy, release)
    assert release_in_header(copy) == release
    for number in (8, 9):
        with closing(open_store(copy)) as raised:
            assert release_in_header(copy) == OLDEST_RELEASE
            assert contents(raised) == contents(store)
            for each in (store, raised):
                each.write(some_of_each(number), sync=True)
            assert check_all(raised) == []


@pytest.mark.parametrize(("limit_bytes", "tables"), [(1 << 30, ["learned", "slot_ids", "voted"]), (1000, [])])
def test_only_a_small_store_gets_rowids(open_store, path, write_old, monkeypatch, *, limit_bytes, tables):
    monkeypatch.setattr(migration, "_REWRITTEN_BYTES", limit_bytes)
    answers = write_old(ROWID_RELEASE - 1)
    with closing(open_store(path)) as store:
        assert (contents(store), check_all(store)) == (answers, [])
    assert (
        sorted(name for (name,) in execute(path, "SELECT tbl_name FROM sqlite_master WHERE type = 'index'")) == tables
    )


def test_the_rewrite_does_not_hide_a_damaged_slot(open_store, path, write_old):
    write_old(ROWID_RELEASE - 1)
    execute(path, "UPDATE learned SET value = x'00' WHERE group_name = 'log' AND slot = 5")
    assert check_all(open_store(path)) == [Damage("learned", LOG, 5)]


@pytest.mark.parametrize(
    ("release", "harm"),
    [
        (1, "UPDATE executed SET revision = 99"),
        (6, "UPDATE learned SET value = x'00' WHERE slot = 2"),
        (7, "DELETE FROM voted WHERE slot = 7"),
        (9, "UPDATE promised SET round = 0"),
    ],
)
def test_a_damaged_store_is_refused_and_left_alone(open_store, path, write_old, release, harm):
    write_old(release)
    execute(path, harm)
    before = path.read_bytes()
    with pytest.raises(StoreDamagedError):
        open_store(path)
    assert path.read_bytes() == before


def test_the_store_of_another_node_is_not_raised(open_store, path, write_old):
    write_old(1)
    with pytest.raises(StoreMismatchError):
        open_store(path, node="n2")
    assert release_in_header(path) == 1


def test_a_store_that_is_killed_at_any_statement_opens_intact(open_store, path, write_old, quick_path, monkeypatch):
    answers = write_old(SLOT_IDS_RELEASE)
    copies = []

    def copy_files(statement):
        if not statement.startswith(("SELECT", "--")):
            copies.append(shutil.copytree(path.parent, quick_path / str(len(copies))))

    def traced(path, connection, *rest):
        connection.set_trace_callback(copy_files)
        migration.migrate(path, connection, *rest)
        connection.set_trace_callback(None)
        copy_files("the end")

    with monkeypatch.context() as patch:
        patch.setattr(opening, "migrate", traced)
        open_store(path).close()
    assert len(copies) > 20
    for copy in copies:
        with closing(open_store(copy / path.name)) as store:
            assert (contents(store), check_all(store)) == (answers, [])


def test_no_id_is_rewritten_and_trims_drain_both_tables(open_store, path):
    def write(*records):
        with closing(open_store(path)) as store:
            store.write(records, sync=True)
        with closing(open_store(path)) as store:
            revisions = [store.revision_of(LOG, name) for name in "abcd"]
        (counts,) = execute(path, "SELECT (SELECT count(*) FROM executed), (SELECT count(*) FROM slot_ids)")
        return revisions, counts

    write(learned(0, 1, "a", "b"))
    lower(path, SLOT_IDS_RELEASE - 1)
    assert write(Horizon(LOG, 1, 2, 2), learned(1, 3, "a", "c", "d")) == ([3, 2, 4, 5], (2, 1))
    assert write(Horizon(LOG, 2, 3, 3), Removed(LOG, 0, 1, 3, ("a", "b"))) == ([3, None, 4, 5], (0, 1))
    assert write(Horizon(LOG, 2, 6, 6), Removed(LOG, 1, 3, 6, ("a", "c", "d"))) == ([None] * 4, (0, 0))


@pytest.mark.parametrize("release", [SLOT_IDS_RELEASE - 1, SLOT_IDS_RELEASE])
def test_the_first_id_files_cover_the_older_ids_and_are_kept(open_store, path, write_old, monkeypatch, release):
    write_old(release)
    monkeypatch.setattr(id_index, "_TABLE_ID_COUNT", 4)
    monkeypatch.setattr("redpaxos.storage.id_files.Worker", SynchronousExecutor)
    with closing(open_store(path)) as store:
        for number in range(8, 12):
            store.write(some_of_each(number), sync=True)
        answers = contents(store)
    with closing(open_store(path)) as store:
        assert contents(store) == answers
        assert store.checked.ids.filed_end > 8
        assert [store.revision_of(LOG, f"id {number}") for number in range(12)] == list(range(1, 13))


def test_the_index_files_of_a_newer_store_are_removed_beside_a_stale_copy(open_store, path, write_old, monkeypatch):
    answers = write_old(ID_FILES_RELEASE - 1)
    files = [path.with_name(f"{path.name}-{kind}-1-9") for kind in ("ids", "heads", "heads-names", "positions")]
    for file in files:
        file.touch()
    with monkeypatch.context() as patch:
        # They must be gone before the format lets the store use them.
        patch.setattr(migration, "_add_rowids", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            open_store(path)
    assert (release_in_header(path), [file for file in files if file.exists()]) == (ID_FILES_RELEASE - 1, [])
    assert contents(open_store(path)) == answers
