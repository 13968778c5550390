"""Choose the event that the `lost` property of a lock or a party returns.

Each acquisition (holding.py) is its own loss event. But a program may read `lost` before it acquires, to pass the event
to another thread. It then gets an *early event*, which tracks the next acquisition.
"""

from redpaxos.locks.event import Event
from redpaxos.locks.holding import Holding


class _EarlyEvent(Event):
    """A loss event that was requested before the acquisition."""

    holding: Holding | None = None  # Set once the program has acquired.

    def is_set(self) -> bool:
        # The acquisition reads the clock, so it may detect a loss before this event is set.
        if self.holding is not None and self.holding.is_set():
            return True
        return super().is_set()


class Losses:
    """The events that one object's `lost` returns."""

    def __init__(self) -> None:
        # The early event, if any. It is kept in a list because pop() is atomic, so only one thread takes it.
        self.early: list[_EarlyEvent] = []

    def of(self, holding: Holding | None) -> Event:
        """Return the acquisition's event if the acquisition is held or was lost. Otherwise return an early event."""
        # A Holding has a `claim` once acquired, has `is_over` once released, and is set if it was lost.
        if holding is not None and holding.claim is not None:
            was_released = holding.is_over and not holding.is_set()
            if not was_released:
                # watch() returns the acquisition, and sets it on a loss. A program that has an early event keeps it.
                return holding.watch() if holding.early_event is None else holding.early_event
        try:
            return self.early[0]  # A single operation, because another thread may take the event meanwhile.
        except IndexError:
            event = _EarlyEvent()
            self.early = [event]
            return event

    def settle(self, acquired: Holding) -> None:
        """Attach the early event, if there is one, to this new acquisition."""
        if not self.early:
            return
        try:
            event = self.early.pop()
        except IndexError:
            return  # Another thread has just taken the event.
        event.holding = acquired
        acquired.early_event = event
        acquired.future.wakers[event.set] = None  # The keys of this dict, the wakers, are called at the loss.
        if acquired.watch().is_set():  # The loss may have happened before the waker was added.
            event.set()
