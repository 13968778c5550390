"""Report the leader's trims for its log, at a bounded rate."""

from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.effects import NOTHING, Effects, sending_local
from redpaxos.protocol.messages.local import Trimming

_PAUSE_MILLISECONDS = 60_000


class TrimNotices:
    """Reports the first trim of each cause immediately, and then the latest one once a minute."""

    def __init__(self, time: CycleTime) -> None:
        self._time = time
        # Both are keyed by the name of the setting, which is empty for a client's request.
        self._deferred: dict[str, Trimming] = {}
        self._quiet_until: dict[str, int] = {}

    def add(self, setting: str, notice: Trimming) -> Effects:
        """Report a trim now or later. It includes the earlier trims, so it replaces a deferred one."""
        self._deferred[setting] = notice
        return self.due()

    def due(self, *, is_last: bool = False) -> Effects:
        """Report the deferred trims whose pause is over, or all of them at the end of a term."""
        now = self._time.milliseconds
        settings = [setting for setting in self._deferred if is_last or now >= self._quiet_until.get(setting, now)]
        self._quiet_until |= dict.fromkeys(settings, now + _PAUSE_MILLISECONDS)
        return sending_local(*map(self._deferred.pop, settings)) if settings else NOTHING
