"""Decide when a session resends an operation.

All operations share one timer, which runs in rounds. An operation is *late* once it has been unanswered for a whole
round. Rounds get longer while the leader is slow, and shorter while it responds in time.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from redpaxos.paxos.retry import PATIENCE_DIVISOR, PATIENCE_SECONDS, PROMPT_SECONDS, Latency, Patience, backoff
from redpaxos.paxos.settings import CallSettings
from redpaxos.rpc.loop import Loop, Timer, cancel_timer
from redpaxos.rpc.sessions.backlog import PendingOperation


class EndedRound(NamedTuple):
    """The result of one round of the resend timer."""

    late: list[PendingOperation]
    is_leader_silent: bool  # Whether a response was due, and the leader sent none at all.


def _patience_for(unanswered: Iterable[PendingOperation], now: float) -> Patience:
    """Return a patience that suits these operations, and later ones with the default timeout, which share the timer."""
    seconds = [(pending.deadline - now) / PATIENCE_DIVISOR for pending in unanswered]
    return Patience(now + min([PATIENCE_SECONDS, *seconds]))


class ResendTimer:
    """The resend timer of one session. It calls `on_due` when a round is over, and `on_due` calls end_round()."""

    def __init__(self, loop: Loop, settings: CallSettings, on_due: Callable[[], object]) -> None:
        self.timer: Timer | None = None  # None between rounds.
        self.round = 0  # The number of the latest round. An operation records the round in which it was sent.
        # The session sets these three on each response.
        self.has_progressed = False  # Whether the leader has responded in this round.
        self.last_answered = 0  # The highest operation number that has a response.
        self.answered_at = 0.0
        self._loop = loop
        self._settings = settings
        self._on_due = on_due
        self._round_seconds = settings.first_resend_seconds
        self._latency = Latency()
        self._started_at = 0.0
        # Since when the next response is awaited. None unless that response or a recent one was late.
        self.timed_since: float | None = None
        # Exists from the first extended round until the next response.
        self._patience: Patience | None = None

    def start(self, unanswered: Iterable[PendingOperation] = ()) -> None:
        """Begin a round, unless one is running. The deadlines of the operations limit how far it is extended."""
        if self.timer is None:
            self.has_progressed = False
            self.round += 1
            now = self._loop.now
            self._started_at = now
            seconds = self._round_seconds
            if now < self._latency.expires_at:
                self._begin_timing()
                self._patience = self._patience or _patience_for(unanswered, now)
            if self._patience is not None:
                seconds = self._patience.next_wait(now, seconds, self._latency.timeout(now))
            self.timer = self._loop.at(now + seconds, self._on_due)

    def end_timing(self, since: float, *, is_idle: bool) -> None:
        """Learn from the response that was timed. End a round that was extended, unless it is still needed."""
        now = self._loop.now
        self.timed_since = None
        self._patience = None
        was_extended = self._latency.timeout(self._started_at) > self._round_seconds
        self._latency.observe(since, self._started_at, now)
        is_late = now < self._latency.expires_at
        if is_idle and (is_late or was_extended):
            self.stop()
            self._shorten_rounds()
        elif was_extended and not is_late:
            self.stop()
            self._shorten_rounds()
            self.start()

    def _shorten_rounds(self) -> None:
        """Undo a part of the backoff, because the leader keeps up."""
        self._round_seconds = max(0.75 * self._round_seconds, self._settings.first_resend_seconds)

    def _begin_timing(self) -> None:
        if self.timed_since is None:
            self.timed_since = self._started_at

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
        if is_leader_silent:
            self._begin_timing()
        # If a later operation has a response, the late ones were lost. Otherwise they may be in the leader's queue.
        may_be_queued = bool(late) and late[-1].number > self.last_answered
        if may_be_queued or is_leader_silent:
            # Back off, because each resend makes that queue longer: an operation sent twice is logged twice.
            self._round_seconds = backoff(self._round_seconds, self._settings.last_resend_seconds)
        else:
            self._shorten_rounds()
        # Late responses that arrive in order show that a slow link or leader is working through these operations.
        is_draining = self.answered_at > self._started_at + PROMPT_SECONDS
        if is_draining and late and late[0].number > self.last_answered:
            late = []
        return EndedRound(late, is_leader_silent)
