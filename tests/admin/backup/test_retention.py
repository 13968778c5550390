"""No run deletes a file that `--keep` or `--keep-daily` keeps, whatever has happened to the directory."""

import gzip
import random
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from redpaxos import NotDoneError
from redpaxos.admin.backup import retention, scheduled
from redpaxos.admin.backup.file import Header, Summary, write_records
from tests.helpers.command_line import said

START = datetime(2020, 1, 1, 3, tzinfo=UTC)
HEADER = Header(3, 10, "main", "n1", START, True, 0, 0, 0, (), cluster_id="1" * 16)
YEAR_HOURS = 24 * 365


class Directory:
    """Runs the scheduled backup with a fake cluster and clock, and remembers every file that was written."""

    def __init__(self, path, monkeypatch):
        self.path = path
        self.now = START
        self.slot = 0
        self.headers = {}
        self.contents = {}
        self._clock = START
        monkeypatch.setattr(scheduled, "take_backup", self._take)
        monkeypatch.setattr(scheduled, "Source", self._source)
        monkeypatch.setattr(scheduled, "sync_directory", lambda _: None)
        for module in ("folder", "predecessor"):
            monkeypatch.setattr(f"redpaxos.admin.backup.{module}.datetime", SimpleNamespace(now=lambda _: self._clock))

    def _source(self, *_):
        return SimpleNamespace(moment=self, cluster_id=HEADER.cluster_id, close=lambda: None)

    def _take(self, _client, _cluster, path, *, predecessor, **_):
        header = replace(HEADER, taken_at=self._clock, slot=self.slot)
        header = predecessor.continued_by(header) if predecessor else header
        with path.open("wb") as file:
            write_records(file, [header, Summary()])
        return header, Summary()

    def run(self, keep=7, daily=0, *, incremental=False, after_hours=0.1, ahead_hours=0, writes=1):
        self.now += timedelta(hours=after_hours)
        self._clock = self.now + timedelta(hours=ahead_hours)
        self.slot += writes
        before = self.files()
        added = scheduled.add_backup(None, "main", self.path, keep, keep_day_count=daily, incremental=incremental)
        assert sorted(added.deleted) == sorted(before - self.files())
        self.headers[added.path] = added.header
        self.contents[added.path] = added.path.read_bytes()
        return added

    def chain(self, *options, **timing):
        return [self.run(*options, **timing).path, *(self.run(*options, incremental=True).path for _ in range(2))]

    def files(self):
        return set(self.path.iterdir())

    def put_back(self, path):
        path.write_bytes(self.contents[path])

    def base_of(self, path):
        return path.with_name(self.headers[path].base or path.name)

    def kept_among(self, bases, keep, daily):
        """Apply the manual's definition of the options to these full backups."""
        oldest_first = [path for path in self.headers if path in bases]
        last_of_day = {self.headers[path].taken_at.date(): path for path in oldest_first}
        return {*oldest_first[-keep:], *(last_of_day[day] for day in sorted(last_of_day, reverse=True)[:daily])}


@pytest.fixture
def directory(tmp_path, monkeypatch):
    return Directory(tmp_path, monkeypatch)


FAULTS = {
    "archived": lambda path: path.unlink(),
    "renamed": lambda path: path.replace(f"{path}.old"),
    "compressed in place": lambda path: path.write_bytes(gzip.compress(path.read_bytes())),
    "partly copied": lambda path: path.write_bytes(path.read_bytes()[:-30]),
    "empty": lambda path: path.write_bytes(b""),
    "changed": lambda path: path.write_bytes(path.read_bytes().replace(b'"keys":0', b'"keys":1')),
}


@pytest.mark.parametrize("seed", [*range(5), *(pytest.param(seed, marks=pytest.mark.prove) for seed in range(5, 250))])
def test_no_run_deletes_a_kept_file_while_files_are_moved_restored_and_damaged(directory, seed):
    choose = random.Random(seed)
    options = choose.randint(1, 4), choose.randint(0, 4)
    disturbed = []
    for _ in range(60):
        present = [path for path in directory.headers if path.exists()]
        if present and choose.random() < 0.4:
            disturbed.append(choose.choice(present))
            choose.choice(list(FAULTS.values()))(disturbed[-1])
        if disturbed and choose.random() < 0.3:
            directory.put_back(disturbed.pop(choose.randrange(len(disturbed))))
        before = {path: path.read_bytes() for path in directory.files()}
        timing = {"after_hours": choose.choice([0.2, 0.2, 5, 24, 70]), "writes": choose.randrange(3)}
        with suppress(NotDoneError):  # The run has found damage in its own chain.
            added = directory.run(*options, incremental=choose.random() < 0.6, **timing)
            before[added.path] = added.path.read_bytes()
        bases = set(map(directory.base_of, directory.headers))
        intact = {base for base in bases if before.get(base) == directory.contents[base]}
        # The options keep what they would keep without the faults, and also enough of the intact backups.
        kept = directory.kept_among(bases, *options) | directory.kept_among(intact, *options)
        assert not {directory.base_of(path) for path in before.keys() - directory.files()} & kept

    for path in disturbed:
        directory.put_back(path)
    directory.run(*options)
    kept = directory.kept_among(set(map(directory.base_of, directory.headers)), *options)
    remaining = directory.files() & directory.headers.keys()
    expected = {path for path in directory.headers if directory.base_of(path) in kept}
    assert remaining >= expected
    # Without its full backup, an increment is ranked by its own slot, so it may stay as long as an older backup does.
    for path in remaining - expected:
        assert not directory.base_of(path).exists()
        assert directory.headers[path].slot >= min(directory.headers[base].slot for base in kept)


@pytest.mark.parametrize("incremental", [False, True])
@pytest.mark.parametrize("index", [0, 1], ids=["base", "middle"])
def test_the_files_after_a_missing_one_expire_with_their_chain(directory, index, incremental):
    files = directory.chain()
    missing = files.pop(index)
    missing.unlink()
    added = directory.run(2, incremental=incremental)
    assert added.deleted == []
    assert any(f"{missing} is missing: its" in warning for warning in added.warnings) == (index == 0)
    assert directory.run(2).deleted == files[::-1]


@pytest.mark.parametrize("options", [(3, 0), (1, 3)])
def test_increments_do_not_pile_up_if_every_full_backup_is_archived(directory, options):
    increments = []
    for _ in range(6):
        base, *others = directory.chain(*options, after_hours=24)
        base.unlink()
        increments += others
    assert directory.files() == set(increments[-6:])


def test_many_full_backups_on_one_day_leave_the_earlier_days(directory):
    days = [directory.chain(7, 7, after_hours=48) for _ in range(8)]
    burst = [directory.run(7, 7).path for _ in range(10)]
    assert directory.files() == set(burst[-7:]).union(*days[1:-1])


def test_a_run_that_deletes_nothing_reads_no_older_full_backup(directory, monkeypatch):
    for _ in range(4):
        directory.chain(2, 3, after_hours=24)
    monkeypatch.setattr(retention, "verified_checksum", Mock(wraps=retention.verified_checksum))
    directory.run(2, 3, incremental=True)
    assert retention.verified_checksum.call_count == 0
    directory.run(2, 3, after_hours=24)
    assert retention.verified_checksum.call_count == 2


def test_a_chain_that_is_continued_during_the_verification_stays(directory, monkeypatch):
    base = directory.run().path
    late = directory.run(incremental=True, writes=9).path
    late.unlink()
    directory.run(writes=-8)
    monkeypatch.setattr(retention, "verified_checksum", lambda _: directory.put_back(late))
    directory.run(2)
    assert {base, late} <= directory.files()


@pytest.mark.parametrize("writes", [0, 1])
def test_a_backup_from_the_future_is_not_taken_for_the_newest(directory, redpaxos, writes):
    future = directory.run(ahead_hours=YEAR_HOURS).path
    full = directory.run(writes=writes).path
    newest = directory.run(incremental=True, writes=writes)
    assert newest.header.base == full.name
    result = redpaxos("restore", "--verify-only", str(future))
    assert (result.exit_code, said(result).split()[-1]) == (0, newest.path.name)
    assert redpaxos("restore", "--verify-only", str(full)).stderr == ""
    assert directory.run(2, writes=writes).deleted == [future]


def test_a_backup_from_the_future_uses_up_no_day_and_expires(directory):
    first = directory.run(1, 3).path
    future = directory.run(1, 3, ahead_hours=YEAR_HOURS).path
    assert [directory.run(1, 3, after_hours=24).deleted for _ in range(3)] == [[], [], [future, first]]


def test_a_clock_that_is_far_behind_deletes_no_daily_backup(directory):
    days = [directory.run(1, 3, after_hours=24).path for _ in range(3)]
    assert directory.run(1, 3, ahead_hours=-YEAR_HOURS).deleted == []
    directory.run(1, 3)
    assert set(days[:2]) <= directory.files()
