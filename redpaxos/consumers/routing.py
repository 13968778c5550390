"""Choose the actor for a call, so that one broken actor does not use up the attempts of good entries."""

from collections.abc import Sequence
from time import monotonic

from redpaxos.consumers.calls import Call
from redpaxos.consumers.receivers import Receiver

# A retry waits for a call of a healthy actor until that call is this old.
_WAIT_SECONDS = 3.0
_REMEMBERED_COUNT = 10_000


class Routing:
    """The receivers of one worker. A receiver is *healthy* unless its last call has failed."""

    def __init__(self, receivers: Sequence[Receiver]) -> None:
        self._receivers = receivers
        self._failed_on: dict[int, Receiver] = {}  # By revision, oldest first.

    def choose(self, call: Call, preferred: Receiver) -> Receiver:
        """Return an idle receiver if there is one. Quick calls stay on the thread of `preferred`."""
        last = self._failed_on.pop(call.entries[0].revision, None) if self._failed_on else None
        if preferred.is_idle and not preferred.failure_count and preferred is not last:
            return preferred
        idle = [each for each in self._receivers if each.is_idle]
        return min(idle, key=lambda each: (each is last, each.failure_count), default=self._receivers[0])

    def note_failure(self, call: Call, receiver: Receiver) -> None:
        """Note that a call has failed on this receiver."""
        receiver.failure_count += 1
        self._failed_on[call.entries[0].revision] = receiver
        if len(self._failed_on) > _REMEMBERED_COUNT:  # An entry that is never called again stays until now.
            del self._failed_on[next(iter(self._failed_on))]

    def may_retry(self) -> bool:
        """Return False if no healthy receiver is idle, but one will probably be soon.

        An actor that fails quickly is nearly always the idle one, so under load it would get every attempt.
        """
        healthy = [each for each in self._receivers if not each.failure_count]
        if len(self._receivers) == 1 or any(each.is_idle for each in healthy):
            return True
        now = monotonic()
        return all(now >= each.last_call.started_at + _WAIT_SECONDS for each in healthy if each.last_call)
