"""Choose the event that the property `lost` of a lock or a party returns.

Each acquisition has a holding (holding.py), which is the event of its own loss. But a program may ask for `lost` before
it acquires, to hand the event to another thread. It then gets an *early event*, which follows the next holding.
"""

from redpaxos.locks.event import Event
from redpaxos.locks.holding import Holding


class _EarlyEvent(Event):
    """The event of a loss, which a program has asked for before it acquires."""

    holding: Holding | None = None  # Once the program has acquired.

    def is_set(self) -> bool:
        # The holding reads the clock, so it may know of a loss that this event was not told of yet.
        if self.holding is not None and self.holding.is_set():
            return True
        return super().is_set()


class Losses:
    """The events that one object's `lost` returns."""

    def __init__(self) -> None:
        # The early event, if a program has one. It is in a list because pop() is one step, so only one thread takes it.
        self.early: list[_EarlyEvent] = []

    def of(self, holding: Holding | None) -> Event:
        """Return the event of this holding while it is held, or if it was lost. Otherwise return an early event."""
        # A holding has a `claim` once it has got the lock, `is_over` once it is given up, and is set if it was lost.
        if holding is not None and holding.claim is not None:
            was_released = holding.is_over and not holding.is_set()
            if not was_released:
                # watch() returns the holding, and has it set at a loss. A program that has an early event keeps it.
                return holding.watch() if holding.early_event is None else holding.early_event
        try:
            return self.early[0]  # One step, because another thread may take the event meanwhile.
        except IndexError:
            event = _EarlyEvent()
            self.early = [event]
            return event

    def settle(self, acquired: Holding) -> None:
        """Let the early event, if a program has one, tell of the loss of this new holding."""
        if not self.early:
            return
        try:
            event = self.early.pop()
        except IndexError:
            return  # Another thread has just taken the event.
        event.holding = acquired
        acquired.early_event = event
        acquired.future.wakers[event.set] = None  # The keys of this dict, the wakers, are called at the loss.
        if acquired.watch().is_set():  # The loss may have come before the waker.
            event.set()
