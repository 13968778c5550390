"""Build a proposer that leads the log."""

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import HEARTBEAT, Expired, StartCampaign
from redpaxos.protocol.messages.wire import Promise, Vote
from redpaxos.protocol.settings import Settings
from tests.helpers.node_context import FIRST, context, empty_store


def leading(*found: Vote, time=None, **settings: int) -> LogProposer:
    """Return a proposer that leads at FIRST."""
    proposer = LogProposer(LOG, context(settings=Settings(**settings), time=time), empty_store())
    proposer.handle("p1", StartCampaign(ZERO))
    for acceptor in ("a1", "a2"):
        proposer.handle(acceptor, Promise(FIRST, 0, END_SLOT, found))
    return proposer


def loss_probe():
    """Return the probe that a leader sends behind a large value."""
    (send,) = leading(Vote(0, Ballot(1, "p0"), bytes(20_000))).handle("p1", Expired(HEARTBEAT)).send
    return send.message
