"""Detect when the command of `lock run --watchdog` hangs."""

import math
import os
import tempfile
import time
from contextlib import suppress
from typing import Self

import click


class Watchdog:
    """A context manager that tracks a command's heartbeats. Without `seconds`, it never expires.

    The command sends a heartbeat by touching a file: touch "$REDPAXOS_WATCHDOG_FILE".
    """

    def __init__(self, seconds: float | None = None) -> None:
        self.seconds = math.inf if seconds is None else seconds
        self._directory: tempfile.TemporaryDirectory[str] | None = None
        self._file = ""
        self._touched_at = 0.0  # Wall-clock time; 0 before the first heartbeat.
        # The monotonic times of the command's last heartbeat, and of the last check of the file.
        self._last_heartbeat = 0.0
        self._last_check = 0.0

    def __enter__(self) -> Self:
        if self.seconds < math.inf:
            try:
                self._directory = tempfile.TemporaryDirectory(prefix="redpaxos-watchdog-")
            except OSError as error:
                raise click.BadParameter(
                    f"cannot create the watchdog file: {error.strerror}", param_hint="--watchdog"
                ) from error
            self._file = os.path.join(self._directory.name, "touched")
        return self

    def __exit__(self, *error: object) -> None:
        if self._directory is not None:
            self._directory.cleanup()

    def start(self) -> dict[str, str]:
        """Start the timer, and return the environment variable that the command needs."""
        self._last_heartbeat = time.monotonic()
        self._last_check = self._last_heartbeat
        return {"REDPAXOS_WATCHDOG_FILE": self._file} if self._file else {}

    def seconds_left(self) -> float:
        """Return the time until the watchdog expires."""
        now = time.monotonic()
        with suppress(FileNotFoundError):  # The command has not touched the file yet, or there is no watchdog.
            touched_at = os.stat(self._file).st_mtime
            if touched_at != self._touched_at:
                # The file's mtime is wall-clock time, and the clock may have been changed since. Clamp the heartbeat to
                # the interval between the last check and this one, in which it must have occurred.
                age_seconds = time.time() - touched_at
                self._last_heartbeat = min(now, max(self._last_check, now - age_seconds))
                self._touched_at = touched_at
        self._last_check = now
        return self._last_heartbeat + self.seconds - now
