"""Write and read the slots in a replica's store."""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import ExecuteVotes, SavedVote
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.messages.log import Numbering
from redpaxos.protocol.messages.wire import ChosenPage
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.records import Horizon
from tests.helpers.node_context import FIRST, keep


def rows(node):
    return {slot.slot: slot for slot in node.store.learned(LOG, 0, 1 << 20) if slot.command_count}


def vote(slot, *actions, ballot=FIRST):
    return SavedVote(slot, ballot, encode_batch(ballot, actions, 0))


def execute(node, *votes, backup=1):
    return node.receive(ExecuteVotes(7, backup, votes), "c")[0]


def numbered_page(first_slot, values, end, gaps=(), *, revision=1):
    """Return a page for a replica without state. Its slots have no entries, and the log continues at `revision`."""
    numberings = (Numbering(revision, 0, (), is_trimmed=False),) * len(values)
    return ChosenPage(first_slot, tuple((FIRST, value) for value in values), end, gaps, numberings, Horizon(LOG))


def number_from_store(node, *actions, time=0):
    """Let a node number the next slot from its own store, as it does once it has copied a snapshot."""
    chosen = Chosen(node.replica.next_slot, FIRST, encode_batch(FIRST, actions, 0, time))
    keep(node.store, node.replica.handle("p1", chosen))
