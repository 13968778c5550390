"""The model of a disk keeps what was synced, and may lose anything else."""

import os
from random import Random

import pytest

from tests.verification.power.disk import HEADER, Disk, Operation, Survival

DIRECTORY, FILE = 3, 4


def record(operation, descriptor=FILE, number=0, data=b""):
    return HEADER.pack(ord(operation), descriptor, number, len(data)) + data


def write(offset, data):
    return record(Operation.WRITE, number=offset, data=data)


def sync(descriptor=FILE, during=b""):
    return record(Operation.SYNC_BEGIN, descriptor) + during + record(Operation.SYNC_END, descriptor)


OPENED = record(Operation.OPEN, DIRECTORY, data=b"\0") + record(Operation.OPEN, data=b"a\0")
SAVED = OPENED + write(0, b"old") + sync() + sync(DIRECTORY)
RENAME = record(Operation.RENAME, data=b"a\0b\0")


def files_of(disk):
    return {path.name: path.read_bytes() for path in disk.directory.iterdir()}


@pytest.mark.parametrize(
    ("records", "files"),
    [
        (OPENED + write(0, b"old") + sync(), {}),
        (SAVED + write(0, b"new"), {"a": b"old"}),
        (SAVED + write(0, b"new") + record(Operation.SYNC_BEGIN), {"a": b"old"}),
        (SAVED + write(0, b"O") + sync(during=write(1, b"L")), {"a": b"Old"}),
        (SAVED + record(Operation.OPEN, number=os.O_TRUNC, data=b"a\0") + sync(), {"a": b""}),
        (SAVED + RENAME + sync(), {"a": b"old"}),
        (SAVED + RENAME + sync(DIRECTORY), {"b": b"old"}),
        (SAVED + write(0, b"new")[:-1], {"a": b"old"}),
    ],
    ids=["name", "write", "unfinished sync", "during a sync", "truncated", "rename", "synced rename", "torn record"],
)
def test_only_finished_syncs_make_changes_durable(tmp_path, records, files):
    disk = Disk(tmp_path / "disk")
    disk.record.write_bytes(records)
    disk.lose_power(Random(0), (Survival.NONE,))
    assert files_of(disk) == files


def test_what_survives_a_crash_of_the_process_can_still_be_lost(tmp_path):
    disk = Disk(tmp_path / "disk")
    disk.record.write_bytes(SAVED + write(0, b"new"))
    disk.keep_power()
    assert files_of(disk) == {"a": b"new"}
    disk.lose_power(Random(0), (Survival.NONE,))
    assert files_of(disk) == {"a": b"old"}


@pytest.mark.parametrize(("survival", "unit_bytes"), [(Survival.SECTORS, 512), (Survival.PAGES, 4096)])
def test_the_halves_of_a_write_survive_independently(tmp_path, survival, unit_bytes):
    found = set()
    for seed in range(40):
        disk = Disk(tmp_path / str(seed))
        disk.record.write_bytes(SAVED + write(unit_bytes - 2, b"....") + sync() + write(unit_bytes - 2, b"abcd"))
        disk.lose_power(Random(seed), (survival,))
        found.add(files_of(disk)["a"][-4:])
    assert found == {b"....", b"ab..", b"..cd", b"abcd"}
