"""Check that a bottleneck only slows the cluster down, and that retries do not fill it with copies.

- progress: The node behind the bottleneck catches up, and all clients finish, within the time of the plan's `Budget`.
- traffic: No more bytes enter the bottleneck than the budget allows, in both directions together. Heartbeats and other
  discovery messages do not count, because their number depends on the time alone.
"""

from collections.abc import Callable

from redpaxos.simulation.scenarios.plan import Budget
from redpaxos.simulation.world.bottlenecks import Bottleneck
from redpaxos.simulation.world.trace import is_chatter
from redpaxos.simulation.world.world import World

PROGRESS = "progress"
TRAFFIC = "traffic"

_POLL_SECONDS = 0.05
_SHOWN_KIND_COUNT = 4


class BudgetChecker:
    """Measures one bottleneck from the budget's start until `remaining_work` describes none."""

    def __init__(
        self,
        budget: Budget,
        world: World,
        bottleneck: Bottleneck,
        fail: Callable[[str, str], None],
        *,
        remaining_work: Callable[[], str],
        learned_count: Callable[[], int],
    ) -> None:
        self.is_done = False
        self.seconds = 0.0
        self.byte_count = 0
        self.longest_pause_seconds = 0.0
        self._budget = budget
        self._world = world
        self._bottleneck = bottleneck
        self._remaining_work = remaining_work
        self._learned_count = learned_count
        self._fail = fail
        # When the node's log was first seen at each length.
        self._reached_at: dict[int, float] = {}
        world.at(budget.at, bottleneck.reset_counts)
        world.at(budget.at, self._poll)

    def summary(self) -> str:
        """Compare the time and the bytes so far with the ideal, and list the kinds of frame with the most bytes."""
        budget = self._budget
        kinds = ", ".join(
            f"{self._bottleneck.frame_counts[direction, kind]} {kind} {direction} ({size:,} bytes)"
            for (direction, kind), size in self._bottleneck.byte_counts.most_common(_SHOWN_KIND_COUNT)
        )
        return (
            f"{self.seconds:.1f} s (ideal {budget.ideal_seconds:.1f}), "
            f"{self.byte_count:,} bytes (ideal {budget.ideal_bytes:,}); frames: {kinds}"
        )

    def _poll(self) -> None:
        self._measure()
        budget = self._budget
        work = self._remaining_work()
        if self.byte_count > budget.limit_bytes:
            self._report(TRAFFIC, f"over {budget.limit_bytes:,} bytes have entered the link of {budget.name}")
        elif not work:
            self.is_done = True
        elif self.seconds > budget.limit_seconds:
            self._report(PROGRESS, f"{work} after {budget.limit_seconds:.1f} s")
        elif 0 < budget.pause_seconds < self.longest_pause_seconds:
            self._report(PROGRESS, f"{budget.name} has learned nothing for {budget.pause_seconds:.1f} s")
        else:
            self._world.after(_POLL_SECONDS, self._poll)

    def _measure(self) -> None:
        now = self._world.now
        self.seconds = now - self._budget.at
        self.byte_count = sum(size for (_, kind), size in self._bottleneck.byte_counts.items() if not is_chatter(kind))
        if count := self._learned_count():
            pause_seconds = now - self._reached_at.setdefault(count, now)
            self.longest_pause_seconds = max(self.longest_pause_seconds, pause_seconds)

    def _report(self, invariant: str, text: str) -> None:
        self._fail(invariant, f"{text}: {self.summary()}")
