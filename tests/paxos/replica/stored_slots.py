"""Write and read the slots in a replica's store."""

from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.backups import ExecuteVotes, SavedVote
from redpaxos.paxos.slots.batch import encode_batch
from tests.helpers.node_context import FIRST


def rows(node):
    return {slot.slot: slot for slot in node.store.learned(LOG, 0, 1 << 20) if slot.command_count}


def vote(slot, *actions, ballot=FIRST):
    return SavedVote(slot, ballot, encode_batch(ballot, actions, 0))


def execute(node, *votes, backup=1):
    return node.receive(ExecuteVotes(7, backup, votes), "c")[0]
