"""The decision broadcaster: tells the other learners what was decided.

Acceptors send their votes only to the proposer, the distinguished learner of its ballot. It counts them and informs the other learners,
which have not seen the values before. The log's leader sends decisions at once, but then holds back the next ones for a moment and sends
them together. Three kinds of decision never wait: large values, decrees, and slots that a fresh read on another node needs. A lost
message does no harm, since learners that are behind ask. Lamport, "Paxos Made Simple", section 2.3; ladder 2 in docs/protocol.md.
"""

from functools import partial
from typing import assert_never, get_args

from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import LEARNERS, NOTHING, CancelTimer, Effects, Send, StartTimer
from redpaxos.paxos.groups import is_decree
from redpaxos.paxos.messages.local import HEARTBEAT, Chosen, Deposed, Elected, Expired, SlotsAwaited
from redpaxos.paxos.messages.wire import Decided
from redpaxos.paxos.values import SLOW_VALUE_BYTES

DecisionBroadcasterMessage = Elected | Deposed | Chosen | Expired | SlotsAwaited

BROADCAST = "tell"


class DecisionBroadcaster:
    """One group's decision broadcaster on one node."""

    handles = get_args(DecisionBroadcasterMessage)

    def __init__(self, group: str, context: NodeContext) -> None:
        self._settings = context.settings
        # No other decision follows that of a decree, so it is never held back.
        self._may_wait = not is_decree(group)
        # The ballot that this node last led with. What was decided at it stays decided.
        self._ballot: Ballot = ZERO
        # Decisions at this ballot that were not sent yet.
        self._unsent: list[Decided] = []
        self._is_timer_running = False
        # Decisions below this slot are sent at once, because a fresh read on another node waits for them.
        self._awaited_end = 0
        self._time = context.time
        # The time from which the next decisions are sent at once.
        self._next_broadcast_at = 0

    def handle(self, source: str, message: DecisionBroadcasterMessage) -> Effects:
        """Note a decision, or send the ones that wait."""
        match message:
            case Chosen():
                if message.ballot == self._ballot and not (message.numbering and message.numbering.is_trimmed):
                    self._unsent.append(Decided(message.ballot, message.slot, message.value))
                return NOTHING
            case Elected():
                self._ballot = message.ballot
                return NOTHING
            case Deposed():
                return self._broadcast()
            case SlotsAwaited():
                self._awaited_end = message.end_slot
                return self._broadcast()
            case Expired():
                return self._expired(message)
            case _:
                assert_never(message)

    def flush(self) -> Effects:
        """Send the decisions that wait, or start the timer that will."""
        if not self._unsent:
            return NOTHING
        if self._time.milliseconds >= self._next_broadcast_at or not self._may_wait or any(map(self._is_urgent, self._unsent)):
            return self._broadcast()
        if self._is_timer_running:
            return NOTHING
        self._is_timer_running = True
        return Effects(timers=(StartTimer(BROADCAST, self._settings.tell_seconds),))

    def _is_urgent(self, decision: Decided) -> bool:
        return decision.slot < self._awaited_end or len(decision.value) > SLOW_VALUE_BYTES

    def _expired(self, message: Expired) -> Effects:
        if message.timer == BROADCAST:
            self._is_timer_running = False
        elif message.timer != HEARTBEAT:
            return NOTHING
        # Decisions go out before a heartbeat. Otherwise nodes would hear of chosen slots that they miss, and skip an election if this
        # node dies.
        return self._broadcast()

    def _broadcast(self) -> Effects:
        if not self._unsent:
            return NOTHING
        sends = tuple(map(partial(Send, LEARNERS), self._unsent))
        self._unsent = []
        self._next_broadcast_at = self._time.milliseconds + round(self._settings.tell_seconds * 1000)
        timers = (CancelTimer(BROADCAST),) if self._is_timer_running else ()
        self._is_timer_running = False
        return Effects(send=sends, timers=timers)
