"""A write with its own timeout outlasts a missing quorum, and stays "not done" if the quorum stays away."""

from functools import partial

import pytest

from redpaxos.errors import NotDoneError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.wire import NO_QUORUM, OVERLOADED, Outcome, OutcomeKind, Query, Submit
from redpaxos.protocol.values import Command
from redpaxos.rpc.refusals import public_type
from tests.rpc.rig import MEMBERS, Rig
from tests.rpc.samples import DECREE, ENTRY


def sent(rig, kind):
    return [message for _, message in rig.sent() if isinstance(message, kind)]


def refused(group, timeout, reason=NO_QUORUM):
    rig = Rig()
    rig.names("n1", "n1", members=MEMBERS)
    commit = partial(rig.engine.commit, group, "r", Command("r", b"1"))
    call = rig.start(rig.engine.with_retries(group, "r", commit, timeout))
    (submit,) = sent(rig, Submit)
    rig.receive("n1", Outcome("r", OutcomeKind.NOT_DONE, (), reason, "", (submit.attempt,)), group)
    return rig, call


@pytest.mark.parametrize("group", [LOG, DECREE])
@pytest.mark.parametrize("end", ["deadline", "late leader", "close"])
def test_nothing_is_proposed_while_the_quorum_is_away(group, end):
    rig, call = refused(group, 40)
    rig.wait(39.5)
    assert not call.done()
    if end == "close":
        rig.run_pass(rig.engine.close)
    if end == "late leader":
        rig.names("n1", "n1")
    rig.wait(0.6)
    assert (public_type(call.outcomes[0][1]), sent(rig, Submit)) == (NotDoneError, [])


@pytest.mark.parametrize(("group", "reason"), [(LOG, NO_QUORUM), (LOG, OVERLOADED), (DECREE, NO_QUORUM)])
def test_the_command_is_sent_again_when_the_cluster_has_recovered(group, reason):
    rig, call = refused(group, 10.0, reason)
    rig.wait(4)
    rig.names("n1", "n1", members=MEMBERS)
    if group == DECREE:
        *_, query = sent(rig, Query)
        rig.receive("n1", Outcome(query.id, OutcomeKind.UNDECIDED, (), "", "", (query.attempt,)), group)
    (submit,) = sent(rig, Submit)
    rig.receive("n1", Outcome("r", OutcomeKind.DONE, (ENTRY,), "", "", (submit.attempt,)), group)
    assert call.take().entries == (ENTRY,)
