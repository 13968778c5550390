"""Which disk holds a directory, by tables like those of Linux."""

import os

import pytest

from redpaxos.node import disks, mounts
from redpaxos.node.disks import disk_of, machine_id
from redpaxos.protocol.disks import Disk

# The block devices, each with its hardware or with the devices that it consists of.
HARDWARE = {"sda": "0:0:0:0", "sdb": "1:0:0:0", "nvme0n1": "nvme0", "nvme0n2": "nvme0"}
VOLUMES = {"loop0": (), "md0": ("sda/sda1", "sdb"), "dm-0": ("md0",), "dm-1": ("sda/sda2", "loop0")}


@pytest.fixture
def disk_on(tmp_path, monkeypatch):
    """A function that returns the disk of a directory on this block device, or on this mount of no block device."""
    devices, table = tmp_path / "devices", tmp_path / "block"
    for name, hardware in HARDWARE.items():
        (devices / hardware).mkdir(parents=True, exist_ok=True)
        (devices / name / "slaves").mkdir(parents=True)
        (devices / name / "device").symlink_to(devices / hardware)
    for name in ("sda/sda1", "sda/sda2"):
        (devices / name).mkdir()
        (devices / name / "partition").touch()
    for name, parts in VOLUMES.items():
        (devices / name / "slaves").mkdir(parents=True)
        for number, part in enumerate(parts):
            (devices / name / "slaves" / str(number)).symlink_to(devices / part)
    table.mkdir()
    monkeypatch.setattr(disks, "BLOCK_DEVICES", table)
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "mounts")

    def find(device="", number="7:0", kind="ext4", source="x"):
        (tmp_path / "mounts").write_text(f"2 1 {number} / / rw - {kind} {source} rw\n")
        link = table / f"{os.major(tmp_path.stat().st_dev)}:{os.minor(tmp_path.stat().st_dev)}"
        link.unlink(missing_ok=True)
        if device:
            link.symlink_to(devices / device)
        return disk_of(tmp_path)

    return find


@pytest.mark.parametrize(
    ("device", "hardware"),
    [
        ("sdb", ("1:0:0:0",)),
        ("sda/sda1", ("0:0:0:0",)),
        ("sda/sda2", ("0:0:0:0",)),
        ("nvme0n1", ("nvme0",)),
        ("nvme0n2", ("nvme0",)),
        ("dm-0", ("0:0:0:0", "1:0:0:0")),
    ],
)
def test_partitions_and_volumes_are_traced_to_their_hardware(disk_on, device, hardware):
    assert disk_on(device) == Disk(machine_id(), hardware)


@pytest.mark.parametrize("device", ["loop0", "dm-1", ""])
def test_a_file_system_with_any_unknown_part_names_no_device(disk_on, device):
    assert disk_on(device) == Disk(machine_id(), file_system="7:0")


def test_the_layers_of_containers_are_one_disk_and_so_are_the_datasets_of_a_pool(disk_on):
    assert disk_on("", "0:50", "overlay") == disk_on("", "0:51", "overlay")
    assert disk_on("", "0:50", "zfs", "tank/a") == disk_on("", "0:51", "zfs", "tank/b")
    assert disk_on("", "0:50", "zfs", "tank/a") != disk_on("", "0:51", "zfs", "other/a")
    assert disk_on("", "0:50", "btrfs") != disk_on("", "0:51", "btrfs")


def test_without_those_tables_a_machine_is_one_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(disks, "BLOCK_DEVICES", tmp_path / "none")
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "none")
    monkeypatch.delattr(os, "major")
    assert disk_of(tmp_path) == Disk(machine_id())


def test_two_real_directories_have_the_same_disk(tmp_path):
    (tmp_path / "inner").mkdir()
    assert disk_of(tmp_path) == disk_of(tmp_path / "inner")
