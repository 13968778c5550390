"""Store which calls are running before they begin, so that a worker's death is evidence against their entries."""

import math
from collections import deque
from collections.abc import Collection

from redpaxos.consumers.calls import Call
from redpaxos.consumers.losses import Losses
from redpaxos.consumers.search import Search
from redpaxos.paxos.machines.kv.consumers import Suspects


class Recording:
    """The recorded calls of one tenure. Several share a commit. `running` is always the worker's running calls."""

    def __init__(self, losses: Losses, search: Search) -> None:
        self.unsent: deque[Call] = deque()  # These count as running, but begin only after a commit.
        self._losses = losses
        self._search = search
        self._calls: set[Call] = set()  # Those that the last commit has recorded, or that the next one will.

    @property
    def is_active(self) -> bool:
        """Whether a call may have to wait for a commit."""
        return bool(self._calls or self._losses.owners or self._search.suspects)

    def is_stale(self, running: Collection[Call]) -> bool:
        """Return whether a death would count against a call that has ended."""
        return not all(call in running for call in self._calls)

    def defer(self, call: Call, running: Collection[Call]) -> bool:
        """Have a new call wait for a commit, and return True, unless it may begin immediately."""
        suspects = self._search.suspects
        if any(entry.revision in suspects or self._losses.may_have_killed(entry) for entry in call.entries):
            self._calls.add(call)
        elif not self.unsent and not self.is_stale(running):
            return False
        call.started_at = math.inf
        self.unsent.append(call)
        return True

    def evidence(self, running: Collection[Call], now: float) -> Suspects:
        """Return what the next commit must record."""
        return self._search.evidence([call for call in running if call in self._calls], running, now)

    def adopt(self, running: Collection[Call]) -> None:
        """Continue from a successful commit."""
        self._calls.intersection_update(running)
        self.unsent = deque(call for call in self.unsent if call in running)
