"""Retry a command that was not done, for as long as its caller's own timeout allows.

An attempt that is unanswered at the deadline has an unknown outcome, which is worse than a definite "not done". So
while the cluster has no quorum, the client sends only requests that propose nothing. It sends the command again only if
the answer should arrive in time.
"""

import math
import secrets
from collections.abc import Callable
from contextlib import suppress

from redpaxos.errors import NotDoneError, OtherClusterError, RejectedError
from redpaxos.protocol.groups import LOG, decides_members
from redpaxos.protocol.retry import backoff
from redpaxos.rpc.commands import Commands, Committed
from redpaxos.rpc.leaders import SEARCH_SECONDS, LeaderFinder, leads
from redpaxos.rpc.loop import Loop, Work
from redpaxos.rpc.refusals import OverloadedError, UnavailableError

_LONGEST_PAUSE_SECONDS = 1.0
# The least time that a retry must have if the quorum has just returned.
_COMMIT_SECONDS = 1.0
# The least time that any other retry must have, because a node may need its request timeout to refuse again.
_REFUSAL_SECONDS = 4.5
# That retry also needs this multiple of the last attempt's time. The timeout of a decree doubles with each refusal.
_LOG_REFUSAL_FACTOR = 1.5
_DECREE_REFUSAL_FACTOR = 2.5


class Retries:
    """Retries the commands of one client."""

    def __init__(self, loop: Loop, leaders: LeaderFinder, commands: Commands) -> None:
        self._loop = loop
        self._leaders = leaders
        self._commands = commands

    async def run(
        self,
        group: str,
        request_id: str,
        call: Callable[[float], Work[Committed]],
        timeout: float,
        began_at: float = math.inf,
    ) -> Committed:
        """Make a call, which takes its timeout. Repeat it after a refusal that may be temporary.

        The timeout counts from `began_at`, if that is in the past.
        """
        loop = self._loop
        deadline = min(began_at, loop.now) + timeout
        pause_seconds = SEARCH_SECONDS
        factor = _LOG_REFUSAL_FACTOR if group == LOG else _DECREE_REFUSAL_FACTOR
        while True:
            began = loop.now
            try:
                return await call(timeout)
            except UnavailableError as error:
                if decides_members(group):
                    raise
                refusal = error
            refusal_seconds = max(_REFUSAL_SECONDS, factor * (loop.now - began))
            try:
                await self._await_retry(group, refusal, deadline, pause_seconds, refusal_seconds)
            except NotDoneError as error:
                self._commands.check_other_calls((group, request_id), error)
                raise
            pause_seconds = backoff(pause_seconds, _LONGEST_PAUSE_SECONDS)
            timeout = round(deadline - loop.now, 2)  # Rounded, because error messages include it.

    async def _await_retry(
        self, group: str, refusal: NotDoneError, deadline: float, pause_seconds: float, refusal_seconds: float
    ) -> None:
        """Wait until the command may be sent again. Raise `refusal` if too little time is left by then."""
        loop = self._loop
        await loop.sleep(min(deadline, loop.now + pause_seconds))
        has_recovered = False
        while loop.now < deadline and not await self._has_quorum(group, min(deadline, loop.now + pause_seconds)):
            has_recovered = not isinstance(refusal, OverloadedError)
            pause_seconds = backoff(pause_seconds, _LONGEST_PAUSE_SECONDS)
        if deadline - loop.now < (_COMMIT_SECONDS if has_recovered else refusal_seconds):
            raise refusal

    async def _has_quorum(self, group: str, until: float) -> bool:
        """Return True as soon as the group shows that it has a quorum, or False at `until`."""
        loop = self._loop
        if group == LOG:
            return await self._leaders.search(leads, until) is not None
        try:
            with suppress(RejectedError):  # Only a quorum can say that the decree is undecided.
                await self._commands.commit(group, secrets.token_hex(16), None, until - loop.now)
        except NotDoneError as error:
            if loop.is_closed or isinstance(error, OtherClusterError):
                raise
            await loop.sleep(until)
            return False
        return True
