"""The application of `redpaxos demo --actors`: an ordinary Pykka actor, which `consumer run --handler` runs."""

import json
import sys
from collections.abc import Callable

import pykka

from redpaxos.cli.demo.stage import RECEIVED
from redpaxos.decisions import Decision


def _print_whole(line: str) -> None:
    """Print with one write, so that no other thread's output can split the line."""
    sys.stdout.write(f"{line}\n")


class Receiver(pykka.ThreadingActor):
    """Prints the revision and value of each entry that it receives."""

    def __init__(self, print_line: Callable[[str], object] = _print_whole) -> None:
        super().__init__()
        self._print_line = print_line

    def on_receive(self, message: Decision) -> None:
        """Print one entry."""
        self._print_line(RECEIVED + json.dumps([message.revision, message.value]))
