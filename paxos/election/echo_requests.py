"""Decide which of a leader's heartbeats want an echo.

A leader checks every few heartbeats whether a quorum has echoed, so one echo between two checks is enough. The first
heartbeat after a check wants one. If every member has answered it before the second, the leader wants no more until the
next check. In any other case all heartbeats want one, so lost echoes and slow networks depose no leader.

On a slow network a late echo could pass for a prompt one. So each echo returns a bit of its heartbeat, and the leader
flips that bit only after every member has returned it, as in the alternating bit protocol.

The cost is that an idle follower that was reverted with its memory may be detected up to three heartbeats later, unless
it votes first.
"""

from msgspec.structs import replace

from redpaxos.paxos.messages.wire import Echo, Heartbeat


class EchoRequests:
    """The requests for echoes in one term of a leader."""

    def __init__(self, members: frozenset[str]) -> None:
        self._members = members
        # The bit that heartbeats carry now. An echo counts only if it returns this one.
        self._bit = False
        # How many heartbeats have wanted an echo of the present bit, and the members that have sent one.
        self._request_count = 0
        self._answered: set[str] = set()

    def complete(self, heartbeat: Heartbeat, *, follows_check: bool) -> Heartbeat:
        """Return the leader's next heartbeat with its request for an echo, or without one."""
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
        """Note a member's echo of this term."""
        if echo.bit == self._bit:
            self._answered.add(member)
