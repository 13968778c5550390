"""A program that kills the commands of `consumer run` once that process has ended, even by SIGKILL.

Asking Linux to do so takes Python code between fork and exec, which can deadlock if several threads start commands.
Each line of the input is `add TARGET` or `remove TARGET`, where a target is a process id or a negated group id.
This file runs without site-packages, so it imports only the standard library.
"""

import os
import signal
import sys
from contextlib import suppress


def kill(target: int) -> None:
    """Kill a process or a group, unless it has ended or belongs to another user."""
    with suppress(OSError):
        os.kill(target, getattr(signal, "SIGKILL", signal.SIGTERM))


def _guard() -> None:
    # A service manager signals all processes of a service, and the commands may continue after that.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    targets = set()
    for verb, target in map(str.split, sys.stdin):
        if verb == "add":
            targets.add(target)
        else:
            targets.discard(target)
    for target in targets:
        kill(int(target))


if __name__ == "__main__":
    _guard()
