"""Hold back a starting node's rejections of requests that need a later cluster version.

A node with an empty store knows neither the leader nor the cluster version. Until the first heartbeat, it would reject
every proposal with a reply channel or a stream, while a leader commits them.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import Announcement
from redpaxos.paxos.requests.commands import CommandHandler

_LIMIT_COUNT = 100_000


class EarlyRejections:
    """The rejections that wait until the node knows a leader, or until the first of them has timed out."""

    def __init__(self, context: NodeContext) -> None:
        self._time = context.time
        self._timeout_milliseconds = 1000 * context.settings.request_timeout_seconds
        self._due_at: float | None = None
        self.held: list[Announcement] = []

    def hold(self, rejection: tuple[Announcement, ...]) -> None:
        """Keep the announcements of one rejection."""
        if self._due_at is None:
            self._due_at = self._time.milliseconds + self._timeout_milliseconds
        self.held += rejection

    def take_due(self, commands: CommandHandler) -> list[Announcement]:
        """Return the announcements to publish now. Drop them if another node turns out to lead a running cluster."""
        has_time = self._due_at is not None and self._time.milliseconds < self._due_at
        if has_time and not commands.leader and len(self.held) < _LIMIT_COUNT:
            return []
        # The first leader of a new cluster may have started after these requests were published.
        is_answered = not commands.answers_json_channels() and any(commands.reported_ends)
        due = [] if is_answered else self.held
        self.held = []
        return due
