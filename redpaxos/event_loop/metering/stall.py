"""Measure how long a leader has waited for its next slot to be chosen.

The measure is the leader's heartbeats, so it costs a proposal nothing, and a pause of the whole process is no stall. A
leader resigns unless a quorum answers its heartbeats, so a long wait means that a quorum responds but does not vote.
"""

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.settings import Settings


class StallWatch:
    """Watches the oldest slot that the log's proposer has in flight."""

    def __init__(self, proposer: LogProposer, settings: Settings) -> None:
        self._proposer = proposer
        self._limit_count = settings.hung_actor_seconds / settings.heartbeat_seconds
        self._watched: tuple[Ballot, int] | None = None
        self._heartbeat_count = 0

    def note_heartbeat(self) -> None:
        """Count a heartbeat, or start again if the log has made progress."""
        awaited = self._awaited()
        self._heartbeat_count = self._heartbeat_count + 1 if awaited == self._watched else 0
        self._watched = awaited

    def report(self) -> dict[str, int]:
        """Return the status field for a stall, if there is one."""
        is_waiting = self._watched is not None and self._watched == self._awaited()
        is_stalled = is_waiting and self._heartbeat_count >= self._limit_count
        return {"stalled_slot": self._proposer.next_slot} if is_stalled else {}

    def _awaited(self) -> tuple[Ballot, int] | None:
        proposer = self._proposer
        return (proposer.phase.ballot, proposer.next_slot) if proposer.values_in_flight() else None
