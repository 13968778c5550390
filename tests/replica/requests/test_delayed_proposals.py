"""A proposal that has waited for its node's start is not decided twice."""

import pytest

from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.messages.local import StartCampaign
from redpaxos.protocol.messages.wire import Accept, Decided, Heartbeat, Prepare, Promise, Vote
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.replica.requests.commands import CommandHandler
from tests.replica.requests.append_leader import Announcing, published

FORMER = Ballot(1, "p2")


@pytest.mark.parametrize("text", [{"value": 1}, {"id": "refused", "value": 1, "if_last_revision": 5}])
def test_a_new_leader_does_not_propose_again_what_it_has_recovered(text):
    proposals = published(text)
    node = Announcing()
    node.roles.role(CommandHandler).expects_delayed_proposals = True
    prepare = next(each for each in node.receive(StartCampaign(FORMER)) if isinstance(each, Prepare))
    vote = Vote(0, FORMER, encode_batch(FORMER, proposals.commands))
    for acceptor in ("a1", "a2"):
        node.receive(Promise(prepare.ballot, 0, END_SLOT, (vote,)), acceptor)
    node.context.time.milliseconds += 60_000
    assert Accept not in map(type, node.receive(proposals))
    assert node.announced[-1][1]["reason"] == "unknown: another leader may have decided this request already"


def test_the_log_is_empty_until_a_slot_is_executed():
    node = Announcing()
    commands = node.roles.role(CommandHandler)
    commands.handle("p2", Heartbeat(FORMER, 1))
    assert commands.is_log_empty()
    node.receive(Decided(FORMER, 0, encode_batch(FORMER, ())), "p2")
    assert not commands.is_log_empty()
