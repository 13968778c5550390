"""The class for `redpaxos actor run --ephemeral`."""

from benchmarks.jobs.workers.actor import Kitchen
from redpaxos.actors import Learner


class Orders(Learner):
    """Passes the orders to a kitchen."""

    def on_start(self) -> None:
        """Start the worker."""
        self.consume("kitchen", Kitchen.start(), prefix="order/", concurrency=1, attempts=3, retry_parked=60)
