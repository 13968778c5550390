"""Remove the messages of errors whose entries are erased or trimmed, because an exception may quote the value.

A worker reads the record, checks the entry, and then stores the error on condition that the record is unchanged. A wipe
rewrites every record. So a worker whose check has preceded the erasure cannot store the message after the wipe.
"""

from collections.abc import Callable

from redpaxos.consumers.failures import ABANDONED, DEATHS
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.status import stored_consumers
from redpaxos.errors import RejectedError, TrimmedError
from redpaxos.kv import KeyValueStore
from redpaxos.paxos.machines.kv.consumers import StoredConsumer, Straggler
from redpaxos.paxos.values import ERASED
from redpaxos.rpc.futures import TimeBudget
from redpaxos.rpc.selection_reader import SelectionReader

IsGone = Callable[[int], bool]
"""Returns whether the entry with a revision has lost its value."""


def is_value_gone(reader: SelectionReader, revision: int) -> bool:
    """Return whether an entry is erased or trimmed."""
    return is_erased(reader, revision, if_trimmed=True)


def is_erased(reader: SelectionReader, revision: int, *, if_trimmed: bool = False) -> bool:
    """Return whether an entry is erased."""
    try:
        return any(entry.value == ERASED for entry in reader.log(revision, prefix="", since=0, limit=1, follow=False))
    except TrimmedError:
        return if_trimmed


def redact(parked: Straggler, is_gone: IsGone) -> bool:
    """Reduce a parked stream's error to its type if the entry is gone. Return whether the error has changed."""
    kind, _, message = parked.error.partition(": ")
    may_quote = message not in ("", ERASED.decode()) and not parked.error.startswith((DEATHS, ABANDONED))
    if not may_quote or not is_gone(parked.position):
        return False
    parked.error = f"{kind}: {ERASED.decode()}"
    return True


def redact_consumers(store: KeyValueStore, is_gone: IsGone, timeout: float, *, rewrites_all: bool) -> bool:
    """Redact the errors of all consumers, with `timeout` for each one's writes. Return whether there is any."""
    consumers = stored_consumers(store, timeout)
    for stored in consumers:
        _redact_consumer(store, stored, is_gone, timeout, must_write=rewrites_all)
    return bool(consumers)


def _redact_consumer(
    store: KeyValueStore, stored: StoredConsumer, is_gone: IsGone, timeout: float, *, must_write: bool
) -> None:
    keys = ConsumerKeys(store, stored.name)
    budget = None
    while True:
        changed_count = sum(redact(parked, is_gone) for parked in stored.record.parked.values())
        budget = budget or TimeBudget(timeout)  # It begins only now, because thousands of entries may have been read.
        if not (changed_count or must_write) or keys.write_record(stored, None, budget.left):
            return
        try:
            stored, _ = keys.read(budget.left)
        except RejectedError:
            return  # The consumer has been deleted.
