"""Find how much memory the cgroups of this process allow, and how much of it is in use.

Linux kills a process at the limit of its own cgroup, or of any cgroup above it. Before that, Linux reclaims the page
cache, which a node fills with its own files. The page cache therefore does not count as used.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple

# Version 1 of cgroups shows a missing limit as a number near 2^63.
_NO_LIMIT_BYTES = 1 << 62
# The reclaimable memory counters in memory.stat. Files on a tmpfs are not included.
_RECLAIMABLE_1: tuple[str, ...] = ("total_inactive_file", "total_active_file")
_RECLAIMABLE_2: tuple[str, ...] = ("inactive_file", "active_file", "slab_reclaimable")


class MemoryLimit(NamedTuple):
    """The memory limit of one cgroup, and the total usage of its processes."""

    limit_bytes: int
    used_bytes: int

    @property
    def used_share(self) -> float:
        """The share of the limit that is used."""
        return self.used_bytes / self.limit_bytes


def nearest_limit(process: Path = Path("/proc/self")) -> MemoryLimit | None:
    """Return the limit that is closest to being reached, or None if there is no limit or it cannot be read."""
    limits: list[MemoryLimit] = []
    with suppress(OSError, ValueError):
        for directory in _cgroups(process):
            # A cgroup without the memory controller lacks the files, and the cgroups above it still count.
            with suppress(OSError, ValueError):
                limits.append(_limit_of(directory))
    real = [limit for limit in limits if 0 < limit.limit_bytes < _NO_LIMIT_BYTES]
    return max(real, key=lambda limit: limit.used_share, default=None)


def _cgroups(process: Path) -> Iterator[Path]:
    """Yield the directories of the process's cgroup, and of those above it that are mounted."""
    own = _own_cgroups(process)
    for line in _lines(process / "mountinfo"):
        mount, _, file_system = line.partition(" - ")
        kind, _, options = file_system.split(" ", 2)
        has_memory = kind == "cgroup2" or "memory" in options.split(",")
        if kind not in own or not has_memory:
            continue
        # A container may have only a part of the tree, which begins at `root`.
        root, mount_point = map(_unescaped, mount.split(" ")[3:5])
        if own[kind].is_relative_to(root) and ".." not in own[kind].relative_to(root).parts:
            below = own[kind].relative_to(root)
            yield from (Path(mount_point, path) for path in (below, *below.parents))


def _own_cgroups(process: Path) -> dict[str, PurePosixPath]:
    """Return the process's memory cgroup for each cgroup version, keyed by file system type."""
    own: dict[str, PurePosixPath] = {}
    for line in _lines(process / "cgroup"):
        _, controllers, path = line.split(":", 2)
        if not controllers:
            own["cgroup2"] = PurePosixPath(path)
        elif "memory" in controllers.split(","):
            own["cgroup"] = PurePosixPath(path)
    return own


def _limit_of(directory: Path) -> MemoryLimit:
    """Return the limit of one cgroup of either version."""
    counts = {name: int(count) for name, count in map(str.split, _lines(directory / "memory.stat"))}
    if (directory / "memory.max").exists():
        # Beyond memory.high the kernel throttles the process, which is as bad for a node as being killed.
        limit_bytes = min(_bytes_in(directory / "memory.max"), _bytes_in(directory / "memory.high"))
        charged_bytes = _bytes_in(directory / "memory.current")
        reclaimable = _RECLAIMABLE_2
    else:
        # The second number also covers the cgroups above, which a container does not see.
        own_bytes = _bytes_in(directory / "memory.limit_in_bytes")
        limit_bytes = min(own_bytes, counts.get("hierarchical_memory_limit", own_bytes))
        charged_bytes = _bytes_in(directory / "memory.usage_in_bytes")
        reclaimable = _RECLAIMABLE_1
    reclaimable_bytes = sum(counts.get(name, 0) for name in reclaimable)
    return MemoryLimit(limit_bytes, max(0, charged_bytes - reclaimable_bytes))


def _bytes_in(file: Path) -> int:
    text = file.read_text().strip()
    return _NO_LIMIT_BYTES if text == "max" else int(text)


def _lines(file: Path) -> list[str]:
    """Return the lines of a file. The paths in it can contain any bytes, so invalid UTF-8 is preserved."""
    return [line.decode(errors="surrogateescape") for line in file.read_bytes().splitlines()]


def _unescaped(path: str) -> str:
    """Unescape a mountinfo path, in which spaces and similar characters are octal escapes."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), path)
