"""A chain of appends gets its outcomes from a leader of any speed."""

from redpaxos.protocol.messages.wire import Outcome, OutcomeKind, SubmitAppend
from redpaxos.protocol.values import Append
from redpaxos.rpc.chains import submit_chain
from tests.rpc.rig import Rig


def test_a_leader_that_needs_ten_seconds_for_each_attempt_is_awaited():
    rig = Rig()
    rig.names("n1", "n1")
    task = rig.start(submit_chain(rig.engine, [Append("a", (b"1",))], 60))
    while not task.outcomes:
        rig.names("n1", "n1")
        (attempt,) = (message.attempt for _, message in rig.sent() if isinstance(message, SubmitAppend))
        rig.wait(10)
        rig.receive("n1", Outcome("a", OutcomeKind.DONE, (), "", "n1", (attempt,)))
    assert [outcome.kind for outcome in task.take()] == [OutcomeKind.DONE]
