"""Decide whether a node that cannot run tries again, and when.

Standing by is no failure. A node of serve() also retries after a transient failure, as systemd does for a node in its
own process.
"""

import errno
import logging
import os
import time

from redpaxos.actors.storage.base import OptionMismatchError, StoreDamagedError, StoreInUseError, StoreMismatchError
from redpaxos.errors import NodeFailedError, RejectedError
from redpaxos.paxos.errors import ConfigurationError, MachineError, PaxosError, StateDiffersError
from redpaxos.transport.base import TransportUrlError

_log = logging.getLogger("redpaxos")

_STANDBY_SECONDS = 0.1
_FIRST_RETRY_SECONDS = 1.0
_LONGEST_PAUSE_SECONDS = 10.0
# A node that has not failed for so long begins with the first pause again.
_CALM_SECONDS = 60.0

# With these errors the host refuses a directory or a port that may well be the right one.
_FAULTS_OF_THE_HOST = (
    *(errno.ENOSPC, errno.EDQUOT, errno.EFBIG),  # No room.
    *(errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS),  # No descriptors, or no memory.
    *(errno.EROFS, errno.EIO, errno.ENXIO, errno.ENODEV, errno.ESTALE, errno.ENOTCONN),  # A failing or absent disk.
    errno.EBADMSG,  # A file system has found a wrong checksum.
    getattr(errno, "EUCLEAN", errno.EIO),  # A file system needs repair. Only Linux has this number.
)


class PortTakenError(ConfigurationError):
    """Another socket listens at the address of `--http`."""


class Standby:
    """Whether a node waits for a directory that another process has, and how long it pauses between attempts."""

    def __init__(self, node: str, *, is_allowed: bool) -> None:
        self._node = node
        self._is_allowed = is_allowed
        # Why the node stands by; empty if it does not.
        self.reason = ""
        self.pause_seconds = _STANDBY_SECONDS

    def tries_again_after(self, error: BaseException) -> bool:
        """Return whether the node stands by after this error, and log the reason if that is new."""
        if self._is_allowed and isinstance(error, StoreInUseError):
            self._note(logging.INFO, "another process has locked its data directory")
            return True
        if self.reason and isinstance(error, PortTakenError):
            # The port of a process that has died may outlast that process's lock on the directory.
            self._note(logging.WARNING, str(error))
            return True
        return False

    def slow_down(self) -> None:
        """Double the pause between attempts, up to a limit."""
        self.pause_seconds = min(2 * self.pause_seconds, _LONGEST_PAUSE_SECONDS)

    def end(self) -> None:
        """Note that the node has failed or stopped. A later standby begins with the shortest pause."""
        self.reason = ""
        self.pause_seconds = _STANDBY_SECONDS

    def _note(self, level: int, reason: str) -> None:
        if reason != self.reason:
            line = "node %s is on standby in process %d: %s"
            _log.log(level, line, self._node, os.getpid(), reason, extra={"event": "standing_by"})
        self.reason = reason


class RetryPauses:
    """The pauses of a node between a failure and its next attempt. They double while failures follow each other."""

    def __init__(self) -> None:
        self._next_seconds = _FIRST_RETRY_SECONDS
        self._failed_at = time.monotonic()

    def after_failure(self) -> float:
        """Return how many seconds the node pauses after the failure that has just happened."""
        now = time.monotonic()
        if now - self._failed_at > _CALM_SECONDS:
            self._next_seconds = _FIRST_RETRY_SECONDS
        self._failed_at = now
        seconds = self._next_seconds
        self._next_seconds = min(2 * seconds, _LONGEST_PAUSE_SECONDS)
        return seconds


def is_fault_of_host(error: ConfigurationError) -> bool:
    """Return whether a directory or a port cannot be used because of the host's state, and not because it is wrong."""
    return isinstance(error.__cause__, OSError) and error.__cause__.errno in _FAULTS_OF_THE_HOST


def is_wrong_option(error: BaseException) -> bool:
    """Return whether a node's first start has failed because of what the program has asked for."""
    if isinstance(error, ConfigurationError):
        return not is_fault_of_host(error)
    return isinstance(error, OptionMismatchError | RejectedError | TransportUrlError)


def reason_of(failure: BaseException) -> BaseException:
    """Return why a node has failed. A NodeFailedError is unwrapped, if it has a cause."""
    if isinstance(failure, NodeFailedError):
        return failure.__cause__ or failure
    return failure


def can_pass(failure: BaseException) -> bool:
    """Return whether a later start may succeed although nobody changes the node's stores, options or code."""
    reason = reason_of(failure)
    match reason:
        case ConfigurationError():
            # The operating system has refused the directory or the port.
            return isinstance(reason.__cause__, OSError)
        case MachineError() | StateDiffersError():
            # A machine may have lacked memory, and the next start builds the state anew.
            return True
        case StoreDamagedError() | StoreMismatchError() | PaxosError() | RejectedError():
            # An operator has to look. A clone that tried again would take over whenever the true node restarts.
            return False
        case _:
            return True
