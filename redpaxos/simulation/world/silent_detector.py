"""Run event loops without rollback detection, whose messages outnumber all others in a short run.

That is sound only in a run without stale stores, clones and reverted machines.
"""

from typing import override

from redpaxos.paxos.rollback_detection.detector import RollbackDetector
from redpaxos.protocol.effects import NOTHING, Effects
from redpaxos.protocol.messages.codec import Envelope


class _SilentDetector(RollbackDetector):
    """Begins the incarnation immediately, lets every frame pass, and sends nothing."""

    @override
    def turn(self) -> Effects:
        return self._begin_incarnation()

    @override
    def expired(self, timer: str) -> Effects:
        return NOTHING

    @override
    def receive(self, channel: str, envelope: Envelope) -> None:
        return None

    @override
    def note_repeated(self, channel: str, envelope: Envelope, highest: int) -> Effects:
        return NOTHING


SILENT_DETECTOR = ("redpaxos.event_loop.cycles.cycle", "RollbackDetector", _SilentDetector)
"""The module attribute to override, as in scenarios/limits.py."""
