"""Inspect other processes: through /proc on Linux, where a slim image has no `ps`, and through `ps` elsewhere."""

import subprocess
import sys
from collections import defaultdict
from contextlib import suppress
from pathlib import Path


def states_of(pid: int) -> set[str]:
    """Return the states of a process's threads, such as T for stopped and Z for zombie; none if it is gone."""
    if sys.platform != "linux":
        return {state[0] for state in _ps("-o", "stat=", "-p", str(pid))}
    # Under strace, the letter is lower case.
    return {fields[0].upper() for fields in _stats(Path(f"/proc/{pid}/task")).values()}


def has_ended(pid: int) -> bool:
    """Return whether a process has ended. An orphan may stay a zombie, in a container without an init."""
    return states_of(pid) <= {"Z"}


def family_of(pid: int) -> list[int]:
    """Return a process and all its descendants."""
    if sys.platform == "linux":
        parents = {child: int(fields[1]) for child, fields in _stats(Path("/proc")).items()}
    else:
        numbers = list(map(int, _ps("-A", "-o", "pid=", "-o", "ppid=")))
        parents = dict(zip(numbers[::2], numbers[1::2], strict=True))
    children = defaultdict(list)
    for child, parent in parents.items():
        children[parent].append(child)
    family = [pid]
    for member in family:
        family.extend(children[member])
    return family


def _stats(directory: Path) -> dict[int, list[str]]:
    """Return the fields after the name in each `stat` file, by id. A process or thread may end at any moment."""
    found = {}
    with suppress(OSError):
        for path in directory.glob("[0-9]*"):
            with suppress(OSError):
                if fields := (path / "stat").read_text(errors="replace").rpartition(")")[2].split():
                    found[int(path.name)] = fields
    return found


def _ps(*options: str) -> list[str]:
    return subprocess.run(["ps", *options], capture_output=True, text=True, check=False).stdout.split()
