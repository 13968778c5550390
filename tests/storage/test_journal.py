"""Which frames of a journal are accepted when it is read."""

import tracemalloc
from pathlib import Path

import pytest

from redpaxos.storage.base import StoreDamagedError
from redpaxos.storage.journal import JOURNAL_BYTES, SECTOR_BYTES, Journal, create_journal, read_journal
from tests.storage.crashes import storage_mutants

STORE = "5" * 32
SECTOR_COUNT = 8


@pytest.fixture
def path(tmp_path: Path) -> Path:
    create_journal(tmp_path / "frames", STORE, SECTOR_COUNT * SECTOR_BYTES)
    return tmp_path / "frames"


def append(journal: Journal, *numbers: int, sync: bool = True) -> None:
    """Append frames of one sector each, whose payload is their number."""
    for number in numbers:
        assert journal.append(number, b"%d" % number)
        if sync:
            journal.sync()


def found(path: Path, applied: int) -> list[int]:
    """Return the numbers of the frames that follow, after a check of their payloads."""
    frames, _ = read_journal(path, STORE, applied)
    assert [frame.payload for frame in frames] == [b"%d" % frame.number for frame in frames]
    return [frame.number for frame in frames]


def lose(path: Path, *sectors: int, content: bytes = b"") -> None:
    """Overwrite these sectors with other bytes."""
    with path.open("r+b") as file:
        for sector in sectors:
            file.seek(sector * SECTOR_BYTES)
            file.write(content.ljust(SECTOR_BYTES, b"\0"))


def test_a_fresh_journal_has_no_frames(path: Path) -> None:
    assert found(path, 0) == []


def test_frames_follow_what_the_database_has(path: Path) -> None:
    append(Journal.begin(path, STORE, 3), 4, 5, 6)
    assert found(path, 3) == [4, 5, 6]
    assert found(path, 5) == [6]
    assert found(path, 6) == []
    assert found(path, 9) == []


def test_a_journal_that_misses_what_the_database_lacks_is_damaged(path: Path) -> None:
    append(Journal.begin(path, STORE, 3), 4, 5)
    with pytest.raises(StoreDamagedError, match="found writes up to 2, expected at least 4: synced writes are lost"):
        read_journal(path, STORE, 2)


def test_a_frame_of_an_earlier_incarnation_is_ignored(path: Path) -> None:
    append(Journal.begin(path, STORE, 0), 1, 2, 3)
    journal = Journal.begin(path, STORE, 1)
    assert found(path, 1) == []
    append(journal, 2)
    assert found(path, 1) == [2]


def test_after_the_end_of_the_file_frames_overwrite_forgotten_ones_at_its_start(path: Path) -> None:
    journal = Journal.begin(path, STORE, 0)
    append(journal, *range(1, SECTOR_COUNT))
    assert not journal.append(8, b"8")
    journal.forget(2)
    append(journal, 8, 9)
    assert not journal.append(10, b"10")
    assert found(path, 2) == [3, 4, 5, 6, 7, 8, 9]
    assert found(path, 7) == [8, 9]


def test_a_frame_never_overwrites_one_that_is_kept(path: Path) -> None:
    journal = Journal.begin(path, STORE, 0)
    append(journal, *range(1, SECTOR_COUNT))
    assert not journal.append(SECTOR_COUNT, b"")
    assert found(path, 0) == list(range(1, SECTOR_COUNT))


def test_a_frame_that_does_not_fit_after_the_last_one_goes_to_the_start(path: Path) -> None:
    journal = Journal.begin(path, STORE, 0)
    append(journal, 1, 2, 3, 4, 5, 6)
    journal.forget(3)
    two_sectors = b"x" * SECTOR_BYTES
    assert journal.append(7, two_sectors)
    assert [frame.number for frame in read_journal(path, STORE, 3)[0]] == [4, 5, 6, 7]
    assert not journal.append(8, two_sectors)
    assert journal.append(8, b"8")


def test_a_missing_number_among_unsynced_frames_ends_them(path: Path) -> None:
    journal = Journal.begin(path, STORE, 0)
    append(journal, 1, 2)
    append(journal, 3, 4, 5, sync=False)
    lose(path, 4)
    assert found(path, 0) == [1, 2, 3]
    with storage_mutants.made("numbers are not checked"):
        assert found(path, 0) == [1, 2, 3, 5]


def test_a_write_that_bypassed_the_journal_leaves_no_gap(path: Path) -> None:
    journal = Journal.begin(path, STORE, 0)
    append(journal, 1)
    journal.skip(2)
    append(journal, 3)
    assert found(path, 2) == [3]


def test_a_frame_with_a_changed_byte_is_ignored(path: Path) -> None:
    append(Journal.begin(path, STORE, 0), 1, 2)
    content = path.read_bytes()
    place = content.rindex(b"2", 2 * SECTOR_BYTES, 3 * SECTOR_BYTES)
    path.write_bytes(content[:place] + b"9" + content[place + 1 :])
    assert found(path, 0) == [1]


def test_a_missing_synced_frame_is_damage_if_a_later_one_shows_it(path: Path) -> None:
    append(Journal.begin(path, STORE, 0), 1, 2, 3)
    lose(path, 2)
    with pytest.raises(StoreDamagedError, match="found writes up to 1, expected at least 2: synced writes are lost"):
        read_journal(path, STORE, 0)


@pytest.mark.parametrize(
    "size", [0, 1, 71, SECTOR_BYTES, (SECTOR_COUNT - 1) * SECTOR_BYTES, SECTOR_COUNT * SECTOR_BYTES - 1]
)
def test_a_truncated_journal_is_damaged(path: Path, size: int) -> None:
    with path.open("r+b") as file:
        file.truncate(size)
    with pytest.raises(StoreDamagedError, match=r"expected the complete journal of store 5+"):
        read_journal(path, STORE, 0)


def test_the_journal_of_another_store_is_damage(path: Path) -> None:
    with pytest.raises(StoreDamagedError, match=r"expected the complete journal of store 6+"):
        read_journal(path, "6" * 32, 0)


@pytest.mark.parametrize("used_count", [0, 1])
def test_a_journal_takes_a_payload_that_just_fits(path: Path, used_count: int) -> None:
    journal = Journal.begin(path, STORE, 0)
    append(journal, *range(1, used_count + 1))
    room = (SECTOR_COUNT - 1 - used_count) * SECTOR_BYTES - 32
    assert not journal.append(used_count + 1, bytes(room + 1))
    assert journal.append(used_count + 1, bytes(room))


def test_creating_opening_and_clearing_a_journal_need_no_buffer_of_its_size(tmp_path: Path) -> None:
    path = tmp_path / "frames"
    tracemalloc.start()
    try:
        create_journal(path, STORE, JOURNAL_BYTES + SECTOR_BYTES)
        journal = Journal.begin(path, STORE, 0)
        for number in range(1, 81):
            assert journal.append(number, b"x" * 100_000)
        journal.clear(80)
        journal.close()
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < JOURNAL_BYTES / 8
    assert path.read_bytes()[SECTOR_BYTES:] == bytes(JOURNAL_BYTES)
