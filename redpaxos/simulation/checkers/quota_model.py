"""Check which puts the quota and the record limit reject, against a model that measures all keys for each put.

The reference replica runs the real key-value store, so it would repeat a mistake in the store's running totals.
"""

from redpaxos.machines.kv.hidden import RECORD_PREFIX
from redpaxos.machines.kv.items import counted_bytes
from redpaxos.machines.kv.quota import NO_ROOM
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages import keys as kv
from redpaxos.protocol.releases import RECORD_QUOTA_RELEASE
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.simulation.checkers.facts import Group
from redpaxos.simulation.checkers.recorded_request import Inconsistency
from redpaxos.simulation.checkers.reference_replica import Machines, ReferenceReplica


class CheckedStore(KeyValue):
    """A store that notes where its decisions differ from the model's."""

    def __init__(self) -> None:
        super().__init__()
        self.problems: list[str] = []
        self._separates_records = False

    def turn_to(self, release: int) -> None:
        super().turn_to(release)
        self._separates_records = release >= RECORD_QUOTA_RELEASE

    def execute(self, command: bytes) -> bytes:
        match kv.decode_command(command):
            case kv.Put() as put:
                fits = self._fits(put)
            case kv.ExemptTransaction((), (kv.Expiring(kv.Put() as put),)):
                is_new_record = self._is_record(put.key) and self._items.find(put.key) is None
                fits = not is_new_record or self._fits(put)
            case _:
                return super().execute(command)
        body = super().execute(command)
        result = kv.decode_result(body)
        is_rejected = isinstance(result, kv.Malformed) and result.reason.startswith(NO_ROOM)
        if is_rejected == fits:
            self.problems.append(f"{put} {'fits' if fits else 'exceeds'} its limit, but has the result {result}")
        return body

    def _is_record(self, key: str) -> bool:
        return self._separates_records and key.startswith(RECORD_PREFIX)

    def _fits(self, put: kv.Put) -> bool:
        quota = self.quota
        is_record = self._is_record(put.key)
        keys = (key for key in self._items.keys.between("", None, None) if self._is_record(key) == is_record)
        sizes = {key: counted_bytes(key, self._items.by_key[key].value) for key in keys}
        growth_bytes = counted_bytes(put.key, put.value) - sizes.get(put.key, 0)
        class_bytes = quota.used_bytes - self._items.used_bytes
        limit_bytes = quota.record_limit_bytes if is_record else quota.limit_bytes - class_bytes
        return not quota.limit_bytes or growth_bytes <= max(0, limit_bytes - sum(sizes.values()))


def wrong_admission(log: Group, machines: Machines) -> Inconsistency | None:
    """Return the first put that was wrongly rejected or admitted, or None. Only runs that set a quota are checked."""
    commands = (kv.decode_command(done.command) for done in log.reference.done.values() if done.machine == kv.KEY_VALUE)
    if not any(isinstance(command, kv.SetQuota) for command in commands):
        return None
    store = CheckedStore()
    replica = ReferenceReplica({**machines, kv.KEY_VALUE: lambda: store})
    for slot in range(log.chosen_through):
        replica.execute(slot, decode_batch(log.slots[slot].value))
    return Inconsistency(store.problems[0]) if store.problems else None
