"""What one actor knows of another actor's store, and the frames of that store that wait for a check."""

from collections import deque
from collections.abc import Iterable

from msgspec import Struct

from redpaxos.paxos.messages.codec import Envelope
from redpaxos.paxos.rollback_detection.write_counters import STAMP_BYTES, Trail, contains, extended, shortened
from redpaxos.paxos.storage.records import Mark

Frame = tuple[str, Envelope]
"""A channel, and the envelope that came on it."""

_HELD_COUNT = 256
# Besides the highest mark of an incarnation, so many lower ones are kept.
_LOWER_COUNT = 3
_CHECKED_COUNT = 64


class Question(Struct):
    """A check that is not answered yet: the marks that the store has to confirm, and the frames that wait for that."""

    number: int
    marks: tuple[Mark, ...]
    frames: list[Frame]
    # When it was last sent, in milliseconds.
    sent_at: int = 0


def _ends(marks: Iterable[Mark]) -> tuple[Mark, ...]:
    """Return a few marks that stand for all of these, so that a check stays small.

    A mark is dropped if a later one is known to contain it. Of the rest, each incarnation keeps its highest and its
    lowest three. The highest alone is not enough: it may come from a machine that was reverted with its memory, and has
    since made more writes.
    """
    by_incarnation: dict[int, list[Mark]] = {}
    for mark in sorted(set(marks), key=lambda mark: (mark.incarnation, mark.write_count, mark.trail)):
        lower = [each for each in by_incarnation.get(mark.incarnation, ()) if not contains(mark, each)]
        by_incarnation[mark.incarnation] = [*lower[:_LOWER_COUNT], mark]
    return tuple(mark for history in by_incarnation.values() for mark in history)


class Witness:
    """One store, as one actor knows it."""

    def __init__(self, name: str) -> None:
        # The node, the store's name and its id, as in n2/acceptor/ID.
        self.name = name
        self.node, _, rest = name.partition("/")
        self.store = rest.partition("/")[0]
        # The store's writes up to its latest mark that is known to continue its earlier ones; None until it has
        # answered a check.
        self._trail: Trail | None = None
        # Passed-on marks that the store has yet to confirm.
        # The key is the node that passed one on, and an index among that node's marks.
        self.doubts: dict[tuple[str, int], Mark] = {}
        # How often the store had recorded marks of others when it last passed them on; -1 before that.
        self.record_count = -1
        # The check that the store has yet to answer.
        self.question: Question | None = None
        # The latest frames that wait for the next question. Older ones are lost, as on a network.
        self.held: deque[Frame] = deque(maxlen=_HELD_COUNT)
        # Whether the store has announced that it stops as a stale store.
        # A later mark or answer clears this, since another copy then runs.
        self.is_behind = False
        # The earliest time at which the store is told again that it repeats frames, in milliseconds.
        self.tells_at = 0
        # Marks that the store has confirmed. They cause no new doubt when other nodes pass them on again.
        self._checked: deque[Mark] = deque(maxlen=_CHECKED_COUNT)

    @property
    def mark(self) -> Mark | None:
        """Return the store's latest mark that is known to continue its earlier ones, with a long trail."""
        return None if self._trail is None else self._trail.long_mark

    def lets_pass(self, envelope: Envelope) -> bool:
        """Return whether the roles may have this frame of the store without a check. Keep its mark if that is new."""
        mark = envelope.mark
        # Without both marks nothing can be compared, so the frame needs a check.
        if mark is None or self._trail is None:
            return False
        last = self._trail.last
        # Nearly every frame has the last mark again, or that of the next write. Neither needs the long trail.
        if mark != last:
            is_next_write = mark.write_count == last.write_count + 1 and mark.incarnation == last.incarnation
            # The trail of the next write drops the oldest stamp and adds one. The rest has to be the same.
            overlap = mark.trail[:-STAMP_BYTES]
            trails_agree = overlap and overlap == last.trail[STAMP_BYTES:]
            # With doubts the mark goes through follow(), which drops the doubts that the mark contains.
            if is_next_write and trails_agree and not self.doubts:
                self._trail.add(mark)
                self.is_behind = False
            elif not self.follow(mark):
                return False
        # With another count, the sender has recorded marks that this actor has not heard yet.
        return not self.doubts and envelope.record_count == self.record_count

    @property
    def marks(self) -> tuple[Mark, ...]:
        """Return every mark that the store has to contain."""
        doubts = tuple(self.doubts.values())
        known = self.mark
        return doubts if known is None else (*doubts, shortened(known))

    @property
    def latest(self) -> tuple[Mark, ...]:
        """Return the marks that the store has to contain, without those that a later one is known to contain."""
        return _ends(self.marks) if self.doubts else self.marks

    def is_in_incarnation(self, incarnation: int) -> bool:
        """Return whether this is the incarnation in which the store has last confirmed a check."""
        return self.mark is not None and self.mark.incarnation == incarnation

    def follow(self, mark: Mark) -> bool:
        """Return whether a mark in the store's own frame equals or continues the known one, and keep it if so.

        An earlier mark needs a check: the frame may only be late, but the machine may also have been reverted with its
        memory.
        """
        known = self.mark
        # Only the answer to a check gives the first known mark.
        if known is None:
            return False
        if mark.write_count <= known.write_count:
            return mark.write_count == known.write_count and bool(contains(known, mark))
        later = extended(known, mark)
        if later is None:
            return False
        self._trail = Trail(later)
        self.is_behind = False
        if self.doubts:
            self.doubts = {key: doubt for key, doubt in self.doubts.items() if not contains(later, doubt)}
        return True

    def doubt(self, reporter: str, marks: Iterable[Mark]) -> list[Mark]:
        """Keep as doubts the marks from the node `reporter` that the store is not known to have reached.

        Return the doubts that are new.
        """
        unproven = [mark for mark in marks if not self._has_reached(mark)]
        new_doubts = [mark for mark in unproven if mark not in self._checked and mark not in self.doubts.values()]
        if new_doubts:
            # The reporter's former and new doubts are thinned out together, so that their number stays small.
            former_doubts = [self.doubts.pop(key) for key in list(self.doubts) if key[0] == reporter]
            for index, mark in enumerate(_ends(former_doubts + new_doubts)):
                self.doubts[reporter, index] = mark
        return new_doubts

    def _has_reached(self, mark: Mark) -> bool:
        """Return whether the store's latest mark is known to contain this mark."""
        known = self.mark
        return known is not None and bool(contains(known, mark))

    def ask(self, number: int) -> Question:
        """Begin a check that covers all known marks and all held frames."""
        self.question = Question(number, self.marks, list(self.held))
        self.held.clear()
        return self.question

    def confirm(self, question: Question, mark: Mark, record_count: int) -> list[Frame]:
        """Take the store's answer, in which the store confirms the question's marks and names its present `mark`.

        Return the frames that waited for the answer, without those of another incarnation than the answer's: the
        process that has answered cannot vouch for another one.
        """
        self.question = None
        self.record_count = record_count
        self.is_behind = False
        self._checked += question.marks
        self.doubts = {key: doubt for key, doubt in self.doubts.items() if doubt not in question.marks}
        # The answer's mark neither continues the known one nor lies before it, so a new trail begins.
        if not self.follow(mark) and not self._has_reached(mark):
            self._begin_trail(mark)
        return [
            (channel, envelope) for channel, envelope in question.frames if envelope.incarnation == mark.incarnation
        ]

    def _begin_trail(self, mark: Mark) -> None:
        """Continue from a mark that cannot be joined to the known mark, such as the mark of a new incarnation."""
        former = self.mark
        self._trail = Trail(mark)
        self.doubts = {key: doubt for key, doubt in self.doubts.items() if not contains(mark, doubt)}
        if former is not None:
            # The former mark becomes a doubt unless the store has confirmed that mark.
            self.doubt("", (shortened(former),))
