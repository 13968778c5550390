"""The application of `redpaxos demo --actors`: a learner that passes the log to an ordinary Pykka actor."""

import json
import sys
from collections.abc import Callable
from typing import Any

import pykka

from redpaxos.actors import Learner
from redpaxos.cli.demo.stage import RECEIVED
from redpaxos.decisions import Decision


def _print_whole(line: str) -> None:
    """Print with one write, so that no other thread's output can split the line."""
    sys.stdout.write(f"{line}\n")


class Receiver(pykka.ThreadingActor):
    """Prints the revision and value of each entry that it receives."""

    def __init__(self, print_line: Callable[[str], object]) -> None:
        super().__init__()
        self._print_line = print_line

    def on_receive(self, message: Decision) -> None:
        """Print one entry."""
        self._print_line(RECEIVED + json.dumps([message.revision, message.value]))


class Application(Learner):
    """A learner with a Receiver behind it."""

    def __init__(self, *args: Any, print_line: Callable[[str], object] = _print_whole, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._print_line = print_line

    def on_start(self) -> None:
        """Send the log to a new receiver."""
        self.subscribe(Receiver.start(self._print_line))
