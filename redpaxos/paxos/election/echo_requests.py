"""Decide which of a leader's heartbeats request a response (an `Echo`).

A leader checks every few heartbeats whether a quorum has responded, so one response between two checks is enough. The
first heartbeat after a check requests one. If every member responds before the second heartbeat, the leader requests no
more until the next check. Otherwise every heartbeat requests one, so that lost responses and slow networks do not
depose the leader.

On a slow network a late response could be mistaken for a prompt one. So each response returns a bit from its heartbeat,
and the leader flips that bit only after every member has returned it, as in the alternating bit protocol.

Fewer responses have a cost. If an idle follower's machine is reverted to a snapshot, including its memory, detecting
that can take up to three more heartbeats, unless the follower votes first.
"""

from msgspec.structs import replace

from redpaxos.protocol.messages.wire import Echo, Heartbeat


class EchoRequests:
    """Tracks the requests for heartbeat responses during one term of a leader."""

    def __init__(self, members: frozenset[str]) -> None:
        self._members = members
        # The bit that heartbeats currently carry. A response counts only if it returns this bit.
        self._bit = False
        # How many heartbeats have requested a response with the current bit, and the members that have responded.
        self._request_count = 0
        self._answered: set[str] = set()

    def complete(self, heartbeat: Heartbeat, *, follows_check: bool) -> Heartbeat:
        """Return the heartbeat with its `wants_echo` and `bit` fields filled in."""
        have_all_answered = self._answered == self._members
        if have_all_answered and follows_check:
            self._bit = not self._bit
            self._request_count = 0
            self._answered = set()
        elif have_all_answered and self._request_count == 1:
            return replace(heartbeat, wants_echo=False)
        self._request_count += 1
        return replace(heartbeat, bit=self._bit)

    def note_echo(self, member: str, echo: Echo) -> None:
        """Record a member's heartbeat response in this term."""
        if echo.bit == self._bit:
            self._answered.add(member)
