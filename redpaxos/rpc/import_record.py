"""Remember the lowest revision of an import's entries, for the duplicate window after the import's last run.

An import recognizes its entries by their ids. If those may have expired, the record makes it stop instead of appending
the entries again. Like a producer's record (producer_record.py), it is a hidden key with a time to live.
"""

import logging

from redpaxos.errors import RejectedError
from redpaxos.machines.kv.hidden import IMPORT_PREFIX
from redpaxos.protocol.messages.keys import (
    KEY_VALUE,
    LONGEST_TTL_SECONDS,
    ExemptTransaction,
    Expiring,
    Found,
    Get,
    Put,
    decode_result,
    encode,
)
from redpaxos.protocol.settings import CALL_SETTINGS
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.kv_messages import decode_answer
from redpaxos.rpc.producer_record import UnverifiedError
from redpaxos.rpc.sessions import PendingOperation

log = logging.getLogger("redpaxos")


class ImportRecord:
    """One run's copy of the record of an import."""

    def __init__(self, engine: Engine, import_id: str, window_seconds: float | None, timeout: float) -> None:
        self._engine = engine
        self._id = import_id
        self._key = IMPORT_PREFIX + import_id
        self._ttl_seconds = min(window_seconds or LONGEST_TTL_SECONDS, LONGEST_TTL_SECONDS)
        self._timeout = timeout
        self._revision = 0

    async def renew(self) -> None:
        """Adopt the record of an earlier run, if there is one, and restart its time to live."""
        try:
            body = await self._engine.reads.ask(KEY_VALUE, encode(Get(self._key)), "linearizable", "", self._timeout)
        except RejectedError:
            return  # The nodes have no key-value store, so only the ids can tell.
        found = decode_result(body)
        if isinstance(found, Found) and found.items and found.items[0].value.isdigit():
            await self.include(int(found.items[0].value))

    async def check_ids_are_kept(self) -> None:
        """Raise UnverifiedError if an imported entry has lost its id."""
        position = await self._engine.reads.look_up(self._id, self._timeout)
        if 0 < self._revision < position.first_id_revision:
            problem = f"it is unknown what was imported with id {self._id}, because ids of its entries have expired"
            raise UnverifiedError(f"{problem}; import only the missing lines, with another --id", self._id)

    async def include(self, revision: int) -> None:
        """Write the record, if this revision of an imported entry is the lowest so far."""
        if 0 < self._revision <= revision:
            return
        self._revision = revision
        write = Expiring(Put(self._key, b"%d" % revision), float(self._ttl_seconds))
        body = encode(ExemptTransaction((), (write,), ()))
        reply: Reply[object] = Reply()
        pending = PendingOperation(KEY_VALUE, body, decode_answer, reply, self._timeout)
        self._engine.sessions.submit(CALL_SETTINGS.expiry_seconds, pending)
        await self._engine.loop.wait(reply)
        try:
            reply.take()
        except RejectedError as error:
            problem = "import %r has no record, so resuming is safe only for duplicate_window_days after its start: %s"
            log.warning(problem, self._id, error)
