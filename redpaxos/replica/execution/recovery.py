"""Executes slots that were accepted but not learned, for a backup without a quorum (redpaxos/admin/backup/).

A write is acknowledged once a quorum has voted for it, so it may be missing from every surviving log. Like a new
leader, recovery takes the vote with the highest ballot in each subsequent slot (Lamport, "Paxos Made Simple", section
2.2). It stops at the first slot without a vote, because slots are executed in order and a state with a gap never
existed.

The value of such a vote might never be chosen, so the value is executed only on a copy: either a copy of a stopped
node's files, or a copy of a running replica.
"""

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter

from msgspec.structs import replace

from redpaxos.machines.standard import Machines
from redpaxos.paxos.machines.port import checked
from redpaxos.protocol.effects import Effects
from redpaxos.protocol.errors import MachineError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import SavedVote
from redpaxos.protocol.messages.local import Chosen, Executed
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.slots.reading import entries_from
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Learned, Voted
from redpaxos.protocol.values import Batch, Entry, MajorityDigest
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.replica import Replica

# The overhead of an entry in a page, excluding its id and value.
_ENTRY_BYTES = 64


def highest_votes[V: (Voted, SavedVote), VoteT: (Voted, SavedVote)](votes: Iterable[V], first_slot: int) -> list[V]:
    """Return the vote with the highest ballot in each slot, from `first_slot` up to the first slot without a vote."""
    highest = {vote.slot: vote for vote in sorted(votes, key=attrgetter("ballot"))}
    found: list[V] = []
    while vote := highest.get(first_slot + len(found)):
        found.append(vote)
    return found


def unchecked_batch(value: bytes) -> Batch:
    """Return a copy of a slot's batch with the majority digests removed.

    A copy of a replica might be unable to check those digests, because it can lack the necessary machines or its own
    earlier digests.
    """
    batch = decode_batch(value)
    return replace(batch, actions=tuple(action for action in batch.actions if not isinstance(action, MajorityDigest)))


def execute_as_chosen(replica: Replica, found: Learned | Voted | SavedVote) -> Effects:
    """Execute a value in the next slot of a replica copy, as if it had been chosen."""
    batch = unchecked_batch(found.value)
    chosen = Chosen(found.slot, found.ballot, encode_batch(batch.ballot, batch.actions, batch.timestamp, batch.time))
    # No node sent this message, so the source is empty. work() executes a large slot that handle() deferred.
    return replica.handle("", chosen) + replica.work()


def free_leftovers(replica: Replica) -> None:
    """Free the memory of all deleted keys. A running replica does this incrementally, and delays backups meanwhile."""
    for machine in replica.executor.leftover_machines:
        machine.free_leftovers(machine.leftover_count())


class ReplicaCopy:
    """A copy of a running replica that executes votes. It reads the replica's store, but writes only to memory."""

    def __init__(self, original: Replica, store_reader: StoreReader, makers: Machines) -> None:
        """Copy a replica whose slots are all in the store. Raises if a machine cannot be copied."""
        self._store_reader = store_reader
        # The store may receive later slots and entries, which do not belong to this copy.
        self.first_slot = original.next_slot
        self._first_revision = original.next_revision
        self._entries: list[Entry] = []
        # The notes of each slot from `first_slot` on.
        self.notes: list[bytes] = []
        machines = {name: checked(name, make()) for name, make in makers}
        for name, machine in original.executor.machines.items():
            if machines.get(name) is machine:
                raise MachineError(f"the factory of state machine {name!r} returns the same object each time")
        self.replica = Replica(LOG, store_reader)
        self.replica.executor = Executor(machines)
        self.replica.executor.restore(original.executor.snapshot(original.next_slot - 1))

    def execute(self, votes: Iterable[SavedVote]) -> None:
        """Execute the votes that extend the copy's log."""
        for vote in highest_votes(votes, self.replica.next_slot):
            effects = execute_as_chosen(self.replica, vote)
            self.notes += [record.notes for record in effects.persist if isinstance(record, Learned)]
            for message in effects.send_local:
                if isinstance(message, Executed):
                    self._entries += message.entries
        free_leftovers(self.replica)

    def entries_from(self, revision: int, limit_bytes: int) -> list[Entry]:
        """Return a page of the copy's entries."""
        if revision < self._first_revision:
            stored = entries_from(LOG, revision, limit_bytes, self._store_reader)
            return [entry for entry in stored if entry.revision < self._first_revision]
        page: list[Entry] = []
        index = bisect_left(self._entries, revision, key=attrgetter("revision"))
        while index < len(self._entries) and limit_bytes > 0:
            entry = self._entries[index]
            page.append(entry)
            limit_bytes -= len(entry.id) + len(entry.value) + _ENTRY_BYTES
            index += 1
        return page
