"""Number frames, detect duplicates, and count lost frames.

Each sender numbers its frames on each channel. A repeated number is a duplicate, and a skipped one is a gap. Frames may
arrive out of order, so a recent gap may close again.

Each time a sender restarts, it gets a higher *incarnation* number, and numbers its frames from the start again.
"""

from collections import OrderedDict
from collections.abc import Hashable

from msgspec import Struct

# A receiver tracks this many of the most recent sequence numbers.
_WINDOW = 256
# One bit for each number in the window.
_ALL = (1 << _WINDOW) - 1
# The maximum number of senders that a filter tracks, and of channels that a counter tracks.
_SENDER_COUNT = 20_000
_CHANNEL_COUNT = 20_000


class SequenceCounter:
    """Numbers the frames that a sender publishes in one incarnation. The numbers on a channel only increase.

    Channels that have long been unused are evicted; they belong to clients that are gone. If such a channel is used
    again, its numbers continue above the highest number of all evicted channels. A receiver may count that as a gap.
    """

    def __init__(self) -> None:
        # The last number on each channel, least recently used first, and the highest number on any evicted channel.
        self._last: OrderedDict[str, int] = OrderedDict()
        self._forgotten_end = 0

    def next(self, channel: str) -> int:
        """Return the number of the next frame."""
        last = self._last
        number = (last.pop(channel, 0) or self._make_room()) + 1
        last[channel] = number
        return number

    def _make_room(self) -> int:
        """Make room for a new channel, and return the number above which it begins."""
        start = self._forgotten_end
        if len(self._last) >= _CHANNEL_COUNT:
            _, forgotten_number = self._last.popitem(last=False)
            self._forgotten_end = max(start, forgotten_number)
        return start

    def last(self, channel: str) -> int:
        """Return the last number on a channel, or a higher number if the channel was evicted."""
        return self._last.get(channel, self._forgotten_end)


class Seen(Struct, gc=False):
    """The frames received from one incarnation of a sender on one channel."""

    incarnation: int
    highest: int
    # Bit N of `bits` is set if the number `noted - N` was received. All numbers above `noted`, up to the highest,
    # arrived in order, and their bits are set only when note() is called.
    noted: int
    bits: int = 1

    def note(self) -> None:
        """Update the bitmap to cover all numbers up to the highest."""
        count = min(self.highest - self.noted, _WINDOW)
        new_bits = (1 << count) - 1
        self.bits = ((self.bits << count) | new_bits) & _ALL
        self.noted = self.highest

    def may_be_duplicate(self, number: int) -> bool:
        """Return whether this number was received, or is too old to check. Call note() first."""
        age = self.highest - number
        if age < 0:
            return False
        return age >= _WINDOW or bool(self.bits & (1 << age))


class DuplicateFilter:
    """Remembers which frames arrived, for each sender and channel."""

    def __init__(self) -> None:
        # The key identifies the sender and the channel. The first entry is evicted when there are too many.
        self._seen: OrderedDict[Hashable, Seen] = OrderedDict()
        self.duplicate_count = 0
        self.gap_count = 0

    def is_fresh(self, sender: Hashable, incarnation: int, number: int) -> bool:
        """Record a frame. Return False if it is a duplicate, too old to check, or from an earlier incarnation."""
        seen = self._seen.get(sender)
        if seen is None or incarnation > seen.incarnation:
            self._remember(sender, Seen(incarnation, number, number))  # The highest number, and noted.
            return True
        if incarnation == seen.incarnation and number == seen.highest + 1:
            # Nearly every frame has the next number.
            seen.highest = number
            return True
        seen.note()
        self._seen.move_to_end(sender)
        if incarnation < seen.incarnation or seen.may_be_duplicate(number):
            self.duplicate_count += 1
            return False
        if number > seen.highest:
            # The frame skips some numbers, which count as lost until they arrive.
            step = number - seen.highest
            self.gap_count += step - 1
            seen.bits = ((seen.bits << min(step, _WINDOW)) | 1) & _ALL
            seen.highest = number
            seen.noted = number
        else:
            # A late frame closes a gap. But frames from before the first one that arrived were never counted as lost.
            self.gap_count = max(0, self.gap_count - 1)
            seen.bits |= 1 << (seen.highest - number)
        return True

    def seen(self, sender: Hashable) -> Seen:
        """Return the state of a sender whose frame has just passed is_fresh()."""
        return self._seen[sender]

    def highest(self, sender: Hashable, incarnation: int) -> int:
        """Return the highest number received from this incarnation, or 0 if a later incarnation has replaced it."""
        seen = self._seen[sender]
        return seen.highest if seen.incarnation == incarnation else 0

    def _remember(self, sender: Hashable, seen: Seen) -> None:
        """Start tracking a sender from scratch.

        If there are too many senders, evict those that have been idle longest.
        """
        self._seen.pop(sender, None)
        while len(self._seen) >= _SENDER_COUNT:
            first, former = self._seen.popitem(last=False)
            if former.noted < former.highest:
                # This sender has sent in order since its last note(), so it is still in use and goes to the end.
                former.note()
                self._seen[first] = former
        self._seen[sender] = seen
