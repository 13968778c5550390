"""Provide the file locks that disk stores need, and reject disk stores on Windows, which lacks these locks."""

import errno
from typing import IO

from redpaxos.protocol.errors import ConfigurationError

try:
    import fcntl
except ModuleNotFoundError:
    HAS_DISK_STORES = False
else:
    HAS_DISK_STORES = True


def require_disk_stores() -> None:
    """Raise ConfigurationError if this system cannot keep a store on disk."""
    if not HAS_DISK_STORES:
        raise ConfigurationError(
            "a node's data directory needs Linux or macOS: on Windows, run nodes in WSL or Docker and connect to them"
        )


def lock_file(file: int | IO[bytes], *, shared: bool = False, wait: bool = False) -> None:
    """Lock an open file. Raises BlockingIOError if it is locked already, and OSError if it cannot be locked."""
    if not HAS_DISK_STORES:
        raise OSError(errno.ENOLCK, "this system has no flock()")
    kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
    fcntl.flock(file, kind if wait else kind | fcntl.LOCK_NB)
