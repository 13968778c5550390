"""Finds the revision of an id, without proposing anything.

A lookup reflects the slots that the node had executed when it arrived. To make it linearizable, a client first sends a
linearizable read to the same incarnation of the node. A published lookup waits for a quorum in json_reads.py.
"""

from msgspec.structs import replace

from redpaxos.machines.kv.delays import Status
from redpaxos.machines.kv.hidden import IMPORT_PREFIX, RECORD_PREFIX
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.effects import Effects, sending
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import Found, Get, decode_result, encode
from redpaxos.protocol.messages.log import IdPosition, LookUpId, WaitingId
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.replica.execution.replica import Replica


def position_of(request: LookUpId, store_reader: StoreReader, replica: Replica | None = None) -> IdPosition:
    """Return the response to a lookup. With a replica, it covers delayed proposals."""
    horizon = store_reader.horizon(LOG)
    # The replica may have forgotten a delayed value whose entry is not in the store yet.
    revision = replica.appender.revision_of(request.id) if replica else store_reader.revision_of(LOG, request.id) or 0
    # Stores remove expired ids at different times, and all of them must give the same response.
    if revision >= horizon.first_id_revision:
        return IdPosition(request.number, revision, horizon.first_revision, horizon.first_id_revision)
    ticket = replica.executor.delays.ticket(request.id) if replica else None
    if ticket and ticket.status in (Status.WAITING, Status.RELEASED):
        return WaitingId(request.number, 0, horizon.first_revision, horizon.first_id_revision, due=ticket.due)
    return IdPosition(request.number, 0, horizon.first_revision, horizon.first_id_revision)


class IdLookupHandler:
    """Handles the lookups of clients. Only a replica with state has this role, because any other may lack ids."""

    handles = (LookUpId,)

    def __init__(
        self, store_reader: StoreReader, key_value: KeyValue | None = None, replica: Replica | None = None
    ) -> None:
        self._replica = replica
        self._key_value = key_value or KeyValue()
        self._store_reader = store_reader

    def handle(self, source: str, message: LookUpId) -> Effects:
        """Send the id's position."""
        position = position_of(message, self._store_reader, self._replica)
        return sending(source, replace(position, is_producer=not position.revision and self._is_producer(message.id)))

    def _is_producer(self, name: str) -> bool:
        """Return whether a producer or an import with this id has a record, or a first batch."""
        has_record = self._has_key(RECORD_PREFIX + name) or self._has_key(IMPORT_PREFIX + name)
        return has_record or bool(position_of(LookUpId(0, f"{name}#1"), self._store_reader).revision)

    def _has_key(self, key: str) -> bool:
        found = decode_result(self._key_value.query(encode(Get(key))))
        return isinstance(found, Found) and bool(found.items)
