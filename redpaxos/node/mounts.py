"""Tell from a directory's mount whether its files last, and which file system has them. This works only on Linux."""

import os
import re
from pathlib import Path
from typing import NamedTuple

MOUNTS = Path("/proc/self/mountinfo")
LASTING_MARK = ".redpaxos-lasting"
"""A file with this name declares that the directories in and below its own last, whatever their mount is."""
_LINE = re.compile(r"^(\d+) (\d+) ([^ ]+) ([^ ]+) ([^ ]+) .*? - ([^ ]+) ([^ ]*)", re.MULTILINE)
_IN_MEMORY = ("tmpfs", "ramfs")
_LAYERED = ("overlay", "fuse.fuse-overlayfs", "aufs")
_ON_LOCAL_DISK = ("ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs")
_EMPTY_DIR = "/kubernetes.io~empty-dir/"


class _Mount(NamedTuple):
    id: str = ""
    parent_id: str = ""
    # The device number, which all mounts of one file system share.
    number: str = ""
    # The mounted directory, as a path within its file system.
    root: str = ""
    place: str = ""
    kind: str = ""
    source: str = ""


def why_not_lasting(directory: Path) -> str:
    """Return the kind of place that this directory is in, if its files will not last. Otherwise return ""."""
    mount = _mount_of(directory)
    if not mount.kind or _is_marked(directory.resolve(), mount):
        return ""
    if mount.kind in _IN_MEMORY:
        return f"{mount.kind}, which is in memory"
    if _EMPTY_DIR in mount.root:
        return "a Kubernetes emptyDir, which is deleted with its pod"
    return "a container's own layer, which the next deploy discards" if mount.kind in _LAYERED else ""


def is_local(directory: Path) -> bool:
    """Return whether the directory is known to be on a file system that only one host can mount at a time."""
    return _mount_of(directory).kind in (*_ON_LOCAL_DISK, *_IN_MEMORY, *_LAYERED)


def file_system_of(directory: Path) -> str:
    """Return a name that this machine's directories share if they are stored together, or "" if that is unknown."""
    mount = _mount_of(directory)
    if mount.kind in (*_IN_MEMORY, *_LAYERED):
        # Each container has its own mount, but all are in the host's memory, or in the engine's directory.
        return mount.kind
    # Each dataset of a ZFS pool is a file system.
    return mount.source.partition("/")[0] if mount.kind == "zfs" else mount.number


def _is_marked(directory: Path, mount: _Mount) -> bool:
    """Return whether the directory or an ancestor has the mark. A mark on another mount says nothing of this one."""
    places = [place for place in (directory, *directory.parents) if place.is_relative_to(mount.place)]
    return any(os.access(place / LASTING_MARK, os.F_OK) for place in places)


def _mount_of(directory: Path) -> _Mount:
    """Return the mount that holds a directory. Its fields are empty if it is unknown."""
    try:
        table = MOUNTS.read_text(errors="surrogateescape")
        directory = directory.resolve()
    except OSError:
        return _Mount()
    mounts = [_Mount(*map(_unescaped, fields)) for fields in _LINE.findall(table)]
    ids = {mount.id for mount in mounts}
    children = {}
    for mount in mounts:
        has_parent = mount.parent_id in ids and mount.parent_id != mount.id
        children[mount.parent_id if has_parent else "", mount.place] = mount
    # The table also lists hidden mounts, so follow the path from the root, as the kernel does.
    found = _Mount()
    for place in (*reversed(directory.parents), directory):
        while child := children.pop((found.id, str(place)), None):
            found = child
    return found


def _unescaped(field: str) -> str:
    """Decode the octal escapes, with which the table writes a space in a path."""
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), field)
