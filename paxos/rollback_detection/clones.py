"""Look for a twin: another process that runs on a copy of this actor's store.

An actor that starts asks everyone several times, a heartbeat apart. If a twin runs, the twin answers, and the actor
stops. During the search the actor sends nothing else. So no member records the start of a copy, which would make the
original look like an old copy.

A question counts only when Redis has delivered it back to the actor, so that an outage of Redis hides no twin. If two
twins search at the same time, the twin with the lower incarnation prolongs its search, until the other twin has
finished and can answer.

An *incarnation* is the number of one opening of the store, so twins that started apart have different ones.
"""

import math

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import EVERYONE, Effects, Send, StartTimer
from redpaxos.paxos.messages.rollback_detection import LookForTwin

LOOK = "look"


class CloneSearch:
    """One actor's search, which takes about an election time-out."""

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
        """Return whether a twin had time to answer."""
        return self._number >= self._end_number

    def ask(self) -> Effects:
        """Ask everyone, and again after a pause."""
        return Effects(
            send=(Send(EVERYONE, LookForTwin(self._number)),), timers=(StartTimer(LOOK, self._pause_seconds),)
        )

    def hear(self, incarnation: int, message: LookForTwin) -> None:
        """Count the actor's own question, or prolong the search after the question of a twin with a higher incarnation.

        A question of a lower incarnation is ignored, because it may be a late frame of this store's former start.
        """
        if incarnation > self._incarnation:
            # A whole search and one question more outlast the twin's search, so the twin can answer the last question.
            self._end_number = self._number + self._needed_count + 1
        elif incarnation == self._incarnation and message.number == self._number:
            self._number += 1
