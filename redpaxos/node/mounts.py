"""Recognize a directory whose files end with its container or with the next reboot. This works only on Linux."""

import re
from pathlib import Path

MOUNTS = Path("/proc/self/mounts")
_IN_MEMORY = ("tmpfs", "ramfs")
_LAYERED = ("overlay", "fuse.fuse-overlayfs", "aufs")


def why_not_lasting(directory: Path) -> str:
    """Return the kind of place that this directory is in, if its files will not last. Otherwise return ""."""
    try:
        lines = MOUNTS.read_text(errors="surrogateescape").split("\n")
        directory = directory.resolve()
    except OSError:
        return ""
    # A later mount hides an earlier one at the same place. A space in a path is escaped as \040.
    kinds = {
        Path(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), fields[1])): fields[2]
        for fields in (line.split(" ") for line in lines if line)
    }
    kind = next((kinds[place] for place in (directory, *directory.parents) if place in kinds), "")
    if kind in _IN_MEMORY:
        return f"{kind}, which is in memory"
    return "a container's own layer, which the next deploy discards" if kind in _LAYERED else ""
