"""Propose the erasures that clients request, and confirm each once it is executed."""

from typing import assert_never, get_args

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import NOTHING, Effects, Send, sending_local
from redpaxos.protocol.messages.local import Deposed, Elected, Erased, Propose
from redpaxos.protocol.messages.log import EntriesErased, EraseEntries
from redpaxos.protocol.values import Compact, Erase
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.read_responses import Caller

EraseMessage = EraseEntries | Erased | Elected | Deposed

_WAITING_COUNT = 64


class EraseHandler:
    """Handles erasures while this node leads. They are idempotent, so a client repeats a request that is dropped."""

    handles = get_args(EraseMessage)

    def __init__(self, context: NodeContext, replica: Replica) -> None:
        self._replica = replica
        self._store = replica.executor.key_value or KeyValue()
        self._leads = False
        # Each request that was proposed in this term, and is not executed yet.
        self._waiting: dict[Caller, EraseEntries] = {}

    def handle(self, source: str, message: EraseMessage) -> Effects:
        """Propose a request, or confirm the requests for an erasure that the replica has executed."""
        match message:
            case EraseEntries():
                return self._propose((source, message.number), message)
            case Erased():
                done = [caller for caller, request in self._waiting.items() if self._is_done(request, message)]
                for caller in done:
                    del self._waiting[caller]
                return Effects(send=tuple(Send(client, EntriesErased(number)) for client, number in done))
            case Elected() | Deposed():
                self._leads = isinstance(message, Elected)
                self._waiting.clear()
                return NOTHING
            case _:
                assert_never(message)

    def _is_done(self, request: EraseEntries, erased: Erased) -> bool:
        # The erasure may be that of another request, which has left the history alone.
        is_same = request.revisions == erased.revisions and request.ends_stream == erased.ends_stream
        return is_same and not self._store.has_history_before(request.history_end)

    def _propose(self, caller: Caller, request: EraseEntries) -> Effects:
        revisions = request.revisions
        if not self._leads:
            return NOTHING
        if caller in self._waiting or len(self._waiting) >= _WAITING_COUNT:
            return NOTHING
        # Only executed revisions are proposed, so that an erasure cannot reach a later entry.
        if not all(0 < revision < self._replica.next_revision for revision in revisions):
            return NOTHING
        if request.history_end > self._store.revision + 1:
            return NOTHING
        self._waiting[caller] = request
        erase = Erase(revisions, request.ends_stream)
        if self._store.has_history_before(request.history_end):
            compact = Compact(request.history_end, self._replica.executor.quota.used_bytes)
            return sending_local(Propose((compact, erase)))
        return sending_local(Propose((erase,)))
