"""Close sessions, and confirm that those of a closed client have ended, which releases its locks and ephemeral keys.

CloseSession has no response. The client therefore sends a keep-alive with it. Once the close is committed, the leader
responds to that keep-alive with EXPIRED. This module uses timers, because the loop of a closed client runs no tasks.
"""

import logging
from collections.abc import Callable, Iterable

from redpaxos.protocol.effects import PROPOSERS
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.wire import Call, FindLeader, ResultKind, Results, WireMessage
from redpaxos.protocol.retry import backoff
from redpaxos.protocol.values import CloseSession, Operations
from redpaxos.rpc.connection import RESULTS, Connection
from redpaxos.rpc.leaders import SEARCH_SECONDS, LeaderFinder
from redpaxos.rpc.loop import cancel_timer

CONFIRM_SECONDS = 5.0
"""The maximum wait for the confirmation. An election or a Redis restart takes less time."""
_FIRST_PAUSE_SECONDS = 0.004
"""Roughly the commit latency. The pause doubles until it reaches SEARCH_SECONDS."""

log = logging.getLogger("redpaxos")


def request_close(connection: Connection, leaders: LeaderFinder, session: int, *, opened_by: str = "") -> None:
    """Ask each proposer that may lead to close a session, once. If the request is lost, the session expires."""
    for proposer in leaders.possible_leaders(opened_by):
        call = Call((CloseSession(session),), next(connection.numbers), proposer.incarnation)
        connection.send(proposer.node, LOG, call)


class CloseConfirmation:
    """Resends the request to close some sessions until the cluster confirms it or `seconds` have passed."""

    def __init__(
        self,
        connection: Connection,
        leaders: LeaderFinder,
        keep_alives: Iterable[Operations],
        seconds: float,
        on_end: Callable[[], object],
    ) -> None:
        """`keep_alives` has a new keep-alive for each session. `on_end` is called once, whatever the outcome."""
        self._connection = connection
        self._leaders = leaders
        self._unconfirmed = {keep_alive.session: keep_alive for keep_alive in keep_alives}
        self._on_end = on_end
        self._pause_seconds = _FIRST_PAUSE_SECONDS
        loop = connection.loop
        self._deadline = loop.now + seconds
        self._timer = loop.at(loop.now + self._pause_seconds, self._repeat)
        connection.listen(RESULTS, self._on_message)

    def _repeat(self) -> None:
        connection = self._connection
        loop = connection.loop
        if loop.now >= self._deadline:
            self._end()
            log.warning(
                "the cluster did not confirm that this client closed, so its locks and ephemeral keys may remain "
                "until their TTL expires: %s (%s)",
                connection.why_silent(),
                connection.where,
            )
            return
        self._pause_seconds = backoff(self._pause_seconds, SEARCH_SECONDS)
        self._timer = loop.at(min(self._deadline, loop.now + self._pause_seconds), self._repeat)
        leader = self._leaders.leader
        if leader is None or self._pause_seconds == SEARCH_SECONDS:
            connection.send(PROPOSERS, LOG, FindLeader())  # The LeaderFinder records the responses.
        if leader is not None:
            for session, keep_alive in self._unconfirmed.items():
                call = Call((CloseSession(session), keep_alive), next(connection.numbers), leader.incarnation)
                connection.send(leader.node, LOG, call)

    def _on_message(self, source: str, message: WireMessage) -> None:
        if not isinstance(message, Results):
            return
        for result in message.results:
            if result.kind is ResultKind.EXPIRED:
                self._unconfirmed.pop(result.session, None)
        if not self._unconfirmed:
            self._end()

    def _end(self) -> None:
        cancel_timer(self._timer)
        self._connection.stop_listening(RESULTS, self._on_message)
        self._on_end()
