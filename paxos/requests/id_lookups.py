"""Finds the revision of an id, without proposing anything.

A lookup reflects the slots that the node had executed when it arrived. To make it linearizable, a client first sends a
linearizable read to the same incarnation of the node. A published lookup waits for a quorum in json_reads.py.
"""

from redpaxos.paxos.effects import Effects, sending
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.log import IdPosition, LookUpId
from redpaxos.paxos.storage.reader import StoreReader


def position_of(request: LookUpId, store_reader: StoreReader) -> IdPosition:
    """Return the response to a lookup."""
    horizon = store_reader.horizon(LOG)
    revision = store_reader.revision_of(LOG, request.id) or 0
    # Stores remove expired ids at different times, and all of them must give the same response.
    is_in_use = revision >= horizon.first_id_revision
    return IdPosition(request.number, revision if is_in_use else 0, horizon.first_revision, horizon.first_id_revision)


class IdLookupHandler:
    """Handles the lookups of clients. Only a replica with state has this role, because any other may lack ids."""

    handles = (LookUpId,)

    def __init__(self, store_reader: StoreReader) -> None:
        self._store_reader = store_reader

    def handle(self, source: str, message: LookUpId) -> Effects:
        """Send the id's position."""
        return sending(source, position_of(message, self._store_reader))
