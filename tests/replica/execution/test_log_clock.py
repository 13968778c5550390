"""The log clock advances only while a node leads."""

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.effects import Effects
from redpaxos.protocol.messages.local import Executed, Propose, StartCampaign
from redpaxos.protocol.messages.wire import Accept, Nack, Promise
from redpaxos.protocol.slots.batch import decode_batch
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST
from tests.paxos.consensus.proposers import leading

AGAIN = Ballot(2, "p1")
TIME = CycleTime()


def timestamps(effects: Effects) -> list[int]:
    """The timestamps of the proposed batches."""
    return [decode_batch(send.message.value).timestamp for send in effects.send if isinstance(send.message, Accept)]


def propose_at(proposer: LogProposer, milliseconds: int) -> list[int]:
    """Return the timestamp of a command that is proposed at this time on the node's clock."""
    proposer.handle("p1", Propose((BLUE,)))
    TIME.milliseconds = milliseconds
    return timestamps(proposer.flush())


def test_the_clock_advances_by_the_time_that_the_node_has_led() -> None:
    proposer = leading(time=TIME)
    assert propose_at(proposer, 5_000_000) == [0]
    assert propose_at(proposer, 5_000_250) == [250]
    assert propose_at(proposer, 5_000_200) == [250]


def test_the_clock_continues_from_the_last_executed_timestamp() -> None:
    proposer = leading(time=TIME)
    proposer.handle("p1", Executed(0, FIRST, (), clock=7_000))
    assert propose_at(proposer, 100) == [7_000]
    assert propose_at(proposer, 101) == [7_001]
    assert proposer.handle("a1", Promise(FIRST, 0, END_SLOT, ())) == Effects()


def test_the_clock_also_counts_from_zero() -> None:
    proposer = leading(time=TIME)
    assert propose_at(proposer, 0) == [0]
    assert propose_at(proposer, 250) == [250]


def test_the_time_of_a_former_term_does_not_count_in_the_next_one() -> None:
    """Otherwise a session that was renewed at the other leader would end too early."""
    proposer = leading(time=TIME)
    for milliseconds in (0, 9_000):
        TIME.milliseconds = milliseconds
        assert proposer.advance_clock() == milliseconds
    proposer.handle("a1", Nack(FIRST, COMPETING_BALLOT))
    proposer.handle("p1", Executed(0, COMPETING_BALLOT, (), clock=100))
    proposer.handle("p1", StartCampaign(COMPETING_BALLOT))
    for acceptor in ("a1", "a2"):
        proposer.handle(acceptor, Promise(AGAIN, 0, END_SLOT, ()))
    assert propose_at(proposer, 9_010) == [100]
