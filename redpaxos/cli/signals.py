"""Look up signals by name, because Windows lacks most of them, and find out who gets those of the terminal."""

import os
import signal
from contextlib import suppress


def available_signals(*names: str) -> tuple[signal.Signals, ...]:
    """Return the named signals that exist on this system."""
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))


def foreground_group() -> int | None:
    """Return the terminal's foreground process group, which receives Ctrl-C, or None without a terminal."""
    with suppress(OSError), open(os.open(os.ctermid(), os.O_RDONLY | os.O_NOCTTY), "rb", buffering=0) as terminal:
        return os.tcgetpgrp(terminal.fileno())
    return None
