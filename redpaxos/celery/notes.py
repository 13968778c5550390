"""Keep beat's notes in the key-value store, under `beat/LOCK/`. They are written only while the lock is held."""

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.kv import Condition, Delete, KeyValueStore, Operation, Put

_NOTE_COUNT = 128
"""How many notes fit into one transaction."""


class Notes:
    """The notes of the beats that share one lock."""

    def __init__(self, store: KeyValueStore, guard: Condition, lock: str) -> None:
        self._store = store
        self._guard = guard
        self.prefix = f"beat/{lock}/"

    def read(self, prefix: str) -> dict[str, bytes]:
        """Return the notes whose keys begin with `prefix`."""
        return {item.key: item.value for item in self._store.items(prefix)}

    def write(self, notes: dict[str, bytes]) -> bool:
        """Write these notes, and delete those that are empty. Returns False if the lock was lost."""
        operations: list[Operation] = [Put(key, value) if value else Delete(key) for key, value in notes.items()]
        return all(self._write_together(operations[start : start + _NOTE_COUNT]) for start in range(0, len(operations), _NOTE_COUNT))

    def _write_together(self, operations: list[Operation]) -> bool:
        while True:
            try:
                return self._store.txn([self._guard], operations).succeeded
            except (NotDoneError, OutcomeUnknownError):
                continue  # Either the cluster comes back, or `redpaxos lock run` cannot keep the lock and ends this process.
