"""Find the disk that holds a directory, for the count of copies (redpaxos/protocol/disks.py).

Only Linux shows the devices, so elsewhere a machine counts as one disk. A virtual machine's disks are taken as its
kernel shows them, even if its hypervisor keeps them on one.
"""

import os
import platform
from pathlib import Path

from redpaxos.node.mounts import file_system_of
from redpaxos.protocol.disks import Disk

BLOCK_DEVICES = Path("/sys/dev/block")


def disk_of(directory: Path | None) -> Disk:
    """Return the disk of a directory. None stands for a store that has no directory."""
    if directory is None:
        return Disk(machine_id())
    try:
        number = directory.stat().st_dev
        # Windows has no major(), and no table of devices either.
        has_table = BLOCK_DEVICES.is_dir()
        devices = _devices_below(BLOCK_DEVICES / f"{os.major(number)}:{os.minor(number)}") if has_table else set()
    except OSError:
        devices = set()
    if devices:
        return Disk(machine_id(), tuple(sorted(devices)))
    return Disk(machine_id(), file_system=file_system_of(directory))


def machine_id() -> str:
    """Return an id that all nodes on this machine share.

    On Linux, nodes in containers share it too, although they have their own host names. LXC and systemd-nspawn give
    each container an id of its own, as if it were a virtual machine.
    """
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return platform.node()


def _devices_below(block_device: Path) -> set[str]:
    """Return the hardware below a disk, a partition, or a volume of LVM, RAID or dm-crypt.

    Raises OSError if any part has none. A loop device, for example, may be a file on any disk.
    """
    path = block_device.resolve(strict=True)
    if (path / "partition").exists():
        path = path.parent
    if parts := list(path.glob("slaves/*")):
        return {device for part in parts for device in _devices_below(part)}
    # The namespaces of one NVMe drive are several block devices with the same link.
    return {(path / "device").resolve(strict=True).name}
