"""Let a run without `follow` begin only after the delayed values that are due have become entries."""

from time import monotonic

from redpaxos.consumers.failures import log
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.delays import QUEUE, due_and_id
from redpaxos.protocol.releases import DELAY_MANY_RELEASE
from redpaxos.rpc.delays import check

_POLL_SECONDS = 0.01
# After a step of its clock, a leader answers only once it has read the other clocks.
_REPEAT_SECONDS = 0.1


def await_due_values(keys: ConsumerKeys, timeout: float) -> None:
    """Wait for the values that are due by the leader's clock, unless it appends none of them for `timeout` seconds."""
    thread = keys.thread
    if thread.engine.connection.release < DELAY_MANY_RELEASE:
        return
    first = _first_waiting(keys, timeout)
    if first is None:
        return
    now = thread.run(check, thread.engine, (), timeout, _REPEAT_SECONDS).time
    deadline = monotonic() + timeout
    while first is not None and first[0] <= now:
        if monotonic() > deadline:
            line = "consumer %s: this run leaves out delayed values that are due, because the leader appends none"
            log.warning(line, keys.name)
            return
        thread.pause(_POLL_SECONDS)
        former = first
        first = _first_waiting(keys, timeout)
        deadline = deadline if first == former else monotonic() + timeout


def _first_waiting(keys: ConsumerKeys, timeout: float) -> tuple[int, str] | None:
    """Return the due time and the id of the first value in the queue. A value leaves that only after its append."""
    items = keys.store.ls(QUEUE, limit=1, timeout=timeout).items
    return due_and_id(items[0].key) if items else None
