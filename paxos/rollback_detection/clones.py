"""Search for a clone of this actor when it starts.

An actor that starts asks everyone several times, a heartbeat apart. If a clone runs, the clone answers, and the actor
stops. During the search the actor sends nothing else. So no member records the start of a copy, which would make the
original look stale.

A question counts only when Redis has delivered it back to the actor, so that an outage of Redis hides no clone. If two
clones search at the same time, the clone with the lower incarnation prolongs its search, until the other clone has
finished and can answer.
"""

import math

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import EVERYONE, Effects, Send, StartTimer
from redpaxos.paxos.messages.rollback_detection import LookForTwin

LOOK = "look"


class CloneSearch:
    """One actor's search, which takes about an election timeout."""

    def __init__(self, context: NodeContext, incarnation: int) -> None:
        self._incarnation = incarnation
        self._pause_seconds = context.settings.heartbeat_seconds
        self._needed_count = math.ceil(context.settings.election_timeout_seconds / self._pause_seconds)
        # The number of the own question that Redis has to deliver next.
        self._number = 0
        # The search is over when `_number` has reached this.
        self._end_number = self._needed_count

    @property
    def is_over(self) -> bool:
        """Return whether a clone had time to answer."""
        return self._number >= self._end_number

    def ask(self) -> Effects:
        """Ask everyone, and again after a pause."""
        return Effects(
            send=(Send(EVERYONE, LookForTwin(self._number)),), timers=(StartTimer(LOOK, self._pause_seconds),)
        )

    def hear(self, incarnation: int, message: LookForTwin) -> None:
        """Count the actor's own question, or prolong the search after that of a clone with a higher incarnation.

        A question of a lower incarnation is ignored, because it may be a late frame of this store's former start.
        """
        if incarnation > self._incarnation:
            # A whole search and one question more outlast the clone's search, so the clone can answer the last
            # question.
            self._end_number = self._number + self._needed_count + 1
        elif incarnation == self._incarnation and message.number == self._number:
            self._number += 1
