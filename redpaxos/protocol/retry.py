"""When to send an unanswered request again. Nodes and clients share these rules.

A fixed timeout buries a slow link or a slow actor under copies, each of which delays the next answer further. So the
timeout follows the time that recent answers have taken, and some also grow with each retry. Where answers are prompt, a
lost message is still retried after the first timeout. A client that has waited for a third of its call's timeout
retries faster, so that a long estimate cannot use up the call. A node does not know that timeout, and probes instead.

    what is sent again                            first timeout              backs off          adapts
    Prepare and Accept                            0.25 s without progress    for decrees        probes, from 16 KiB
    a request for slots or a snapshot             0.05 to 0.25 s             after duplicates   probes
    a row's repair, or a new member's votes       1 s                        no                 yes
    registration and bootstrap                    up to 0.25 s               yes                no
    a client's commands and operations            0.25 s; imports 1 s        yes                only commands
    a client's query, or closing a session        up to 0.25 s               yes                no
    a client's request for a page of the log      0.25 to 1 s                if linearizable    yes
    backups, status, maintenance and leadership   0.1 to 1 s                 no                 yes

These keep their intervals: heartbeats, confirmations, searches for the leader, a handover, the renewals of polls and
watches, and the checks of clocks, stores and digests. So do small proposals, because an actor's inbox drops copies. A
proposal is repeated to a thrifty quorum only once. A second Redis server can let a probe overtake a large message,
which costs copies.

Callers pass in the time, in seconds of a monotonic clock.
"""

from math import inf

LARGE_PAGE_BYTES = 16 * 1024
"""A useless page of this size may have delayed the awaited one, whose wait then starts again."""

PATIENCE_DIVISOR = 3
"""A call's timeout divided by this is its patience, which leaves time to make up for the wait."""

# A lower latency is not worth remembering, because it would extend no timeout.
PROMPT_SECONDS = 0.02
_LONGEST_LATENCY_SECONDS = 15.0
# An estimate expires after this many times its own length, so that an old pause does not delay a later retry.
_LIFETIME_FACTOR = 4
# An estimate is at most this many times the one before it, and the last answer, so a single outlier has little effect.
_GROWTH_FACTOR = 4
_AMBIGUITY_FACTOR = 3
_MOST_DOUBLINGS = 32


def backoff(first_seconds: float, longest_seconds: float, retry_count: int = 1) -> float:
    """Return a timeout that has doubled with each retry, up to a limit."""
    return min(first_seconds * (1 << min(retry_count, _MOST_DOUBLINGS)), longest_seconds)


class Latency:
    """Estimates how long the answers to one kind of request take.

    One late answer may be a pause, so it counts only once a later request has confirmed it. One prompt answer ends the
    estimate. An `is_eager` estimate needs no confirmation, for requests whose copies cost a page.
    """

    def __init__(self, *, is_eager: bool = False) -> None:
        self.expires_at = 0.0
        self._is_eager = is_eager
        self._seconds = 0.0
        # When the first of the recent late answers arrived, and whether a request after that was late too.
        self._late_at = 0.0
        self._is_confirmed = False

    def timeout(self, now: float) -> float:
        """Return the wait after which an answer is overdue, or 0 if recent answers were not late."""
        return 2 * self._seconds if self._is_confirmed and now < self.expires_at else 0.0

    def observe(self, first_sent_at: float, last_sent_at: float, now: float) -> None:
        """Record an answer, which may belong to any copy of its request.

        An answer that closely follows the last copy suggests that the earlier ones were lost rather than late. Losses
        therefore cannot raise the estimate above a small multiple of the real latency.
        """
        seconds = min(now - first_sent_at, _AMBIGUITY_FACTOR * (now - last_sent_at), _LONGEST_LATENCY_SECONDS)
        if seconds < PROMPT_SECONDS:
            # After a retry, this may still be the late answer to an earlier copy.
            if first_sent_at == last_sent_at:
                self.expires_at = 0.0
            return
        if first_sent_at >= self.expires_at:
            self._seconds = seconds
            self._late_at = now
            self._is_confirmed = self._is_eager
        elif seconds > self._seconds:
            self._seconds = seconds if self._is_eager else min(seconds, _GROWTH_FACTOR * self._seconds)
        else:
            self._seconds = min((seconds + self._seconds) / 2, _GROWTH_FACTOR * seconds)
        self._is_confirmed |= first_sent_at >= self._late_at
        self.expires_at = now + _LIFETIME_FACTOR * self._seconds


class Patience:
    """Limits how long late answers hold back the copies of one request, which may have been lost after all.

    From `ends_at` on, retries come twice as often until they have made up for the extra wait. The request then has had
    as many attempts as without adapting, and never more.
    """

    def __init__(self, ends_at: float) -> None:
        self._ends_at = ends_at
        self.extra_seconds = 0.0

    def next_wait(self, now: float, usual_seconds: float, adapted_seconds: float = 0.0) -> float:
        """Return how long to wait, given the timeouts that the backoff and the latency call for."""
        if now < self._ends_at:
            seconds = max(usual_seconds, min(adapted_seconds, self._ends_at - now))
        else:
            seconds = usual_seconds - min(self.extra_seconds, usual_seconds / 2)
        self.extra_seconds = max(0.0, self.extra_seconds + (seconds - usual_seconds))
        return seconds


class RetryTimeout:
    """The timeout of one request at a time. Concurrent requests each have their own, and may share a `latency`."""

    def __init__(self, first_seconds: float, latency: Latency | None = None, *, patience_seconds: float = inf) -> None:
        """Only late or duplicate answers, and no mere silence, raise the timeout above `first_seconds`.

        Set `patience_seconds` if a call may be waiting for the request; see Patience.
        """
        self._patience_seconds = patience_seconds
        self._patience: Patience | None = None
        self.latency = latency or Latency()
        # How often the pending request was sent; 0 if there is none.
        self.sent_count = 0
        # The timeout of its last copy.
        self.seconds = first_seconds
        self.last_sent_at = 0.0
        self._first_sent_at = 0.0
        self._first_seconds = first_seconds
        # The timeout that duplicates have called for.
        self._least_seconds = 0.0

    def sent(self, now: float, usual_seconds: float = 0.0) -> float:
        """Record that the request was sent, and return its timeout.

        A caller with its own backoff passes that as `usual_seconds`.
        """
        if self._patience is None:
            self._first_sent_at = now
            self._patience = Patience(now + self._patience_seconds)
        self.last_sent_at = now
        self.sent_count += 1
        usual_seconds = max(usual_seconds, self._first_seconds, self._least_seconds)
        self.seconds = self._patience.next_wait(now, usual_seconds, self.latency.timeout(now))
        return self.seconds

    def answered(self, now: float) -> None:
        """End the pending request, if there is one, and learn from its duration."""
        if self.sent_count:
            self.latency.observe(self._first_sent_at, self.last_sent_at, now)
        self.cancel()

    def note_duplicate(self, longest_seconds: float) -> None:
        """Double the timeout of a retried request, because a duplicate shows that answers are late and not lost."""
        if self.sent_count > 1:
            self._least_seconds = backoff(self.seconds, longest_seconds)
            self.seconds = max(self.seconds, self._least_seconds)

    def cancel(self) -> None:
        """End the pending request without an answer."""
        self._patience = None
        self.sent_count = 0
        self.seconds = self._first_seconds
        self._least_seconds = 0.0
