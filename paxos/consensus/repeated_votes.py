"""Tell late votes from lost proposals, after the log's leader has sent large values again.

A vote that closely follows a copy may answer that copy, or an earlier one whose latency is near a multiple of the
timeout. Only in the second case does the acceptor vote again, which shows how long the last copy took. The acceptor
that completed the quorum is the one to watch, because the leader waits for no slower one.
"""

from typing import NamedTuple

from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.messages.wire import Accepted
from redpaxos.paxos.retry import Latency


class _Copy(NamedTuple):
    """The last copy of a chosen slot, which this acceptor may still answer."""

    acceptor: str
    slot: int
    sent_at: float


class RepeatedVotes:
    """Adds the latency of needless copies to the leader's estimate."""

    def __init__(self, time: CycleTime, latency: Latency) -> None:
        self._time = time
        self._latency = latency
        # When large values were last sent again, unless a slot was chosen since.
        self._resent_at: float | None = None
        self._last_voter = ""
        self._copy: _Copy | None = None

    def note_resent(self) -> None:
        """Record that the leader sends large values again."""
        self._resent_at = self._time.seconds

    def note_chosen(self, slot: int) -> bool:
        """Record that the last vote has completed a quorum. Return whether a repeated vote may follow."""
        self._copy = None if self._resent_at is None else _Copy(self._last_voter, slot, self._resent_at)
        self._resent_at = None
        return self._copy is not None

    def note_vote(self, source: str, message: Accepted) -> None:
        """Time a vote if it answers a needless copy."""
        self._last_voter = source
        copy = self._copy
        if copy is not None and source == copy.acceptor and message.first_slot <= copy.slot:
            self._latency.observe(copy.sent_at, copy.sent_at, self._time.seconds)
