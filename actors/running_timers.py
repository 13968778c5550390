"""Keep track of the running timers, so that an outdated expiry is ignored.

A timer may be restarted or cancelled while its expiry waits in the mailbox. So each start gets a new generation, and only the expiry of
the running generation counts.
"""

from collections.abc import Iterable
from functools import partial

from redpaxos.actors.incoming.mailbox import TimerExpiry
from redpaxos.actors.timers import Withdraw
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.effects import StartTimer, Timer


class RunningTimers:
    """The running timers of all groups of one actor."""

    def __init__(self, wiring: Wiring) -> None:
        self._timers = wiring.timers
        self._random = wiring.random
        self._mailbox = wiring.mailbox
        # The generation of each running timer, by group and name. No generation is used twice.
        self._running: dict[tuple[str, str], int] = {}
        self._generation = 0
        self._withdraw: dict[tuple[str, str], Withdraw | None] = {}

    def __len__(self) -> int:
        return len(self._running)

    def groups(self) -> set[str]:
        """Return the groups that wait for a timer."""
        return {group for group, _ in self._running}

    def change(self, group: str, timers: Iterable[Timer]) -> None:
        """Start, restart and cancel timers of a group."""
        for timer in timers:
            key = group, timer.name
            if self._running.pop(key, 0) and (withdraw := self._withdraw.pop(key)) is not None:
                withdraw()
            if isinstance(timer, StartTimer):
                self._generation = self._running[key] = self._generation + 1
                seconds = timer.after_seconds + self._random.random() * timer.jitter_seconds
                self._withdraw[key] = self._timers.after(seconds, partial(self._expire, TimerExpiry(*key, self._generation)))

    def expires(self, expiry: TimerExpiry) -> bool:
        """Return whether the expired timer was still running, and note that it no longer is."""
        if not self._is_running(expiry):
            return False
        del self._running[expiry.group, expiry.timer], self._withdraw[expiry.group, expiry.timer]
        return True

    def _expire(self, expiry: TimerExpiry) -> None:
        """Put the expiry into the mailbox. If the timer was restarted or cancelled, do not wake the actor."""
        if self._is_running(expiry):
            self._mailbox.put_local(expiry)

    def _is_running(self, expiry: TimerExpiry) -> bool:
        return self._running.get((expiry.group, expiry.timer)) == expiry.generation
