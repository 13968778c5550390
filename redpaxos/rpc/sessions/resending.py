"""Decide when a session resends an operation.

All operations share one timer, which runs in rounds. An operation is *late* once it has been unanswered for a whole
round. Rounds get longer while the leader is slow, and shorter while it responds in time.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from redpaxos.protocol.retry import PROMPT_SECONDS, backoff
from redpaxos.protocol.settings import CallSettings
from redpaxos.rpc.loop import Loop, Timer, cancel_timer
from redpaxos.rpc.sessions.unfinished import PendingOperation


class EndedRound(NamedTuple):
    """The result of one round of the resend timer."""

    late: list[PendingOperation]
    is_leader_silent: bool  # Whether a response was due, and the leader sent none at all.


class ResendTimer:
    """The resend timer of one session. It calls `on_due` when a round is over, and `on_due` calls end_round()."""

    def __init__(self, loop: Loop, settings: CallSettings, on_due: Callable[[], object]) -> None:
        self.timer: Timer | None = None  # None between rounds.
        self.round = 0  # The number of the latest round. An operation records the round in which it was sent.
        # The session sets these three on each response.
        self.has_progressed = False  # Whether the leader has responded in this round.
        self.last_answered = 0  # The highest operation number that has a response.
        self.answered_at = 0.0
        self._started_at = 0.0
        self._loop = loop
        self._settings = settings
        self._on_due = on_due
        self._round_seconds = settings.first_resend_seconds

    def start(self) -> None:
        """Begin a round, unless one is running."""
        if self.timer is None:
            self.has_progressed = False
            self.round += 1
            self._started_at = self._loop.now
            self.timer = self._loop.at(self._started_at + self._round_seconds, self._on_due)

    def stop(self) -> None:
        """Cancel the round that is running, if there is one."""
        cancel_timer(self.timer)
        self.timer = None

    def end_round(self, unanswered: Iterable[PendingOperation], *, is_opening: bool) -> EndedRound:
        """Return the late operations, and choose the length of the next round.

        `is_opening` means that the request to open a session has no response yet.
        """
        self.timer = None
        # An operation that was sent during this round has not had a whole round yet.
        late = [pending for pending in unanswered if pending.resend_round < self.round]
        was_answer_due = bool(late) or is_opening
        is_leader_silent = was_answer_due and not self.has_progressed
        # If a later operation has a response, the late ones were lost. Otherwise they may be in the leader's queue.
        may_be_queued = bool(late) and late[-1].number > self.last_answered
        if may_be_queued or is_leader_silent:
            # Back off, because each resend makes that queue longer: an operation sent twice is logged twice.
            self._round_seconds = backoff(self._round_seconds, self._settings.last_resend_seconds)
        else:
            # The leader keeps up, so the rounds get shorter again, by a quarter each time.
            self._round_seconds = max(0.75 * self._round_seconds, self._settings.first_resend_seconds)
        # Late responses that arrive in order show that a slow link or leader is working through these operations.
        is_draining = self.answered_at > self._started_at + PROMPT_SECONDS
        if is_draining and late and late[0].number > self.last_answered:
            late = []
        return EndedRound(late, is_leader_silent)
