"""The inputs of a replica's consistency check."""

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.local import Executed
from redpaxos.protocol.values import Entry
from tests.helpers.node_context import FIRST, SETTINGS

ENTRY = Entry(1, 0, FIRST, "", b"1")
PERIOD = round(SETTINGS.audit_seconds * 1000)


def digest_requested(slot: int, digest: int, ballot: Ballot = FIRST) -> Executed:
    """An executed slot that requested a digest."""
    return Executed(slot, ballot, (), digest=digest)


def executed(clock: int, ballot: Ballot = FIRST) -> Executed:
    """An executed slot with an entry."""
    return Executed(0, ballot, (ENTRY,), clock=clock)
