"""A node whose log store is stale: it has forgotten which ballots it led with.

PMS 2.2: a proposal number is used once.
"""

import pytest

from redpaxos.paxos.election.candidate import ELECTION
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import Send
from redpaxos.protocol.errors import StaleStoreError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.leadership import AskReady, Ready, TakeOver
from redpaxos.protocol.messages.local import Expired
from redpaxos.protocol.messages.wire import Heartbeat, Prepare, Probe
from redpaxos.replica.assembly import assemble_acceptor, assemble_proposer
from tests.helpers.node_context import context, empty_store

ANSWERING = ("a1", "a2")
"""The acceptors that respond. A third one is frozen, and a proposal to it is still in flight."""


class Cluster:
    """Acceptors, and successive incarnations of p1.

    Each incarnation has an empty log store, which is the stalest possible copy.
    """

    def __init__(self) -> None:
        self.acceptors = {name: assemble_acceptor(context(name), LOG, empty_store(name)) for name in ANSWERING}

    def proposer(self, incarnation: int) -> RoleGroup:
        """Return the proposer of this incarnation of p1."""
        return assemble_proposer(context(incarnation=incarnation), LOG, empty_store())

    def carry(self, sends: tuple[Send, ...], proposer: RoleGroup) -> list[Send]:
        """Send the messages to the acceptors, and the answers to the proposer. Return what the proposer sends then."""
        sent: list[Send] = []
        for send in sends:
            for name, acceptor in self.acceptors.items():
                for answer in acceptor.handle("p1", send.message).send:
                    sent += proposer.handle(name, answer.message).send
        return sent

    def campaign(self, proposer: RoleGroup) -> Ballot:
        """Make the proposer ask for a leader, and win a campaign. Return the ballot that it leads with."""
        asked = self.carry(proposer.handle("p1", Expired(ELECTION)).send, proposer)
        won = self.carry(tuple(asked), proposer)
        (ballot,) = {send.message.ballot for send in won if isinstance(send.message, Heartbeat)}
        return ballot


def test_a_candidate_does_not_lead_with_a_ballot_that_its_store_has_forgotten() -> None:
    cluster = Cluster()
    assert cluster.campaign(cluster.proposer(1)) == Ballot(1, "p1")
    # The acceptors have received no heartbeat at this ballot, and the frozen one may still vote at it.
    with pytest.raises(StaleStoreError, match=r"this node used 1\.p1 and does not remember it"):
        cluster.campaign(cluster.proposer(2))


def test_a_candidate_goes_above_a_forgotten_ballot_if_a_higher_one_was_promised() -> None:
    cluster = Cluster()
    assert cluster.campaign(cluster.proposer(1)) == Ballot(1, "p1")
    for acceptor in cluster.acceptors.values():
        acceptor.handle("p2", Prepare(Ballot(1, "p2"), 0))
    assert cluster.campaign(cluster.proposer(2)) == Ballot(2, "p1")


def test_a_transferee_does_not_lead_with_a_ballot_that_its_store_has_forgotten() -> None:
    cluster, leader = Cluster(), Ballot(1, "p2")
    former = cluster.proposer(1)
    former.handle("p2", Heartbeat(leader, 0))
    assert cluster.campaign(former) == Ballot(2, "p1")

    transferee = cluster.proposer(2)
    transferee.handle("p2", Heartbeat(leader, 0))
    (sent,) = transferee.handle("p2", TakeOver(leader)).send
    assert isinstance(sent.message, Probe), "it does not know yet what was promised"
    (ready,) = cluster.carry(transferee.handle("p2", AskReady(leader, 0)).send, transferee)
    assert isinstance(ready.message, Ready)
    with pytest.raises(StaleStoreError, match=r"this node used 2\.p1"):
        transferee.handle("p2", TakeOver(leader))


def test_a_late_answer_to_an_earlier_incarnation_is_ignored() -> None:
    cluster = Cluster()
    former, transferee, leader = cluster.proposer(1), cluster.proposer(2), Ballot(1, "p2")
    (probe,) = former.handle("p1", Expired(ELECTION)).send
    assert isinstance(probe.message, Probe)
    late = [
        (name, acceptor.handle("p1", probe.message).send[0].message) for name, acceptor in cluster.acceptors.items()
    ]
    transferee.handle("p2", Heartbeat(leader, 0))
    for name, reply in late:
        assert transferee.handle(name, reply).send == ()
    assert [type(send.message) for send in transferee.handle("p2", TakeOver(leader)).send] == [Probe]
