"""Two nodes that believe they lead must not make a read stale or end a session."""

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import NOTHING, sending
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Elected, Executed, Following
from redpaxos.protocol.messages.reads import Read, ReadIndex, ReadIndexReply
from redpaxos.protocol.messages.wire import Call, Result, ResultKind, Results
from redpaxos.protocol.values import OpenSession, Operations
from redpaxos.replica.requests.operations import OperationHandler
from redpaxos.replica.requests.queries import QueryHandler
from tests.helpers.node_context import FIRST, context, empty_store
from tests.replica.execution.execution import new_executor

LATER = Ballot(2, "p2")
DONE = Result(1, 1, ResultKind.DONE, (b"done",))


def leading() -> OperationHandler:
    """The operation handler of p1, which leads and has executed nothing."""
    operation_handler = OperationHandler(context(), LogProposer(LOG, context(), empty_store()), new_executor({}))
    operation_handler.handle("p1", Elected(FIRST, 0))
    return operation_handler


def test_a_deposed_leader_does_not_send_the_results_of_its_successor() -> None:
    operation_handler = leading()
    operation_handler.handle("p1", Executed(0, LATER, (), (("c1", DONE),)))
    assert operation_handler.flush() == NOTHING
    operation_handler.handle("p1", Executed(1, FIRST, (), (("c1", DONE),)))
    assert operation_handler.flush() == sending("c1", Results((DONE,)))


def test_operations_of_a_closed_session_are_answered_as_expired() -> None:
    executor = new_executor({})
    operation_handler = OperationHandler(context(), LogProposer(LOG, context(), empty_store()), executor)
    operation_handler.handle("p1", Elected(FIRST, 0))
    executor.sessions.open(OpenSession("c1", 1, 10))
    executor.sessions.close(1)
    assert operation_handler.handle("c1", Call((Operations(1, 1, 0, "", (b"",)),), 1, 1)) == NOTHING
    assert operation_handler.flush() == sending("c1", Results((Result(1, 1, ResultKind.EXPIRED, (b"",)),)))


def test_a_reply_to_a_former_incarnation_is_ignored() -> None:
    numbers = []
    for incarnation in (1, 2):
        query_handler = QueryHandler(context(incarnation=incarnation), new_executor({}), 0)
        query_handler.handle("p1", Following("p2"))
        query_handler.handle("c1", Read(7, "", b"", linearizable=True))
        (send,) = query_handler.flush().send
        assert isinstance(send.message, ReadIndex)
        numbers.append(send.message.number)
    assert query_handler.handle("p2", ReadIndexReply(numbers[0], 0)) == NOTHING
    assert query_handler.handle("p2", ReadIndexReply(numbers[1], 0)).send
