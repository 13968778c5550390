"""The class for `redpaxos consumer run --handler`."""

from typing import Any

import pykka

from benchmarks.jobs.workers import cook


class Kitchen(pykka.ThreadingActor):
    """Handles one order at a time."""

    def on_receive(self, message: Any) -> None:
        """Handle an entry."""
        cook(message.value)
