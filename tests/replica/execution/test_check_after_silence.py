"""The last calls to a user-defined machine are checked too, after which the cluster stays idle."""

from types import SimpleNamespace

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.errors import NoMajorityDigestError, StateDiffersError
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.messages.local import HEARTBEAT, Deposed, Elected, Executed, Expired, Propose
from redpaxos.protocol.messages.replicas import StateDigest
from redpaxos.protocol.values import Batch, DigestRequest, MajorityDigest, OpenSession, Operations
from redpaxos.replica.execution.consistency_check import CONSISTENCY_CHECK, ConsistencyCheck
from tests.helpers.node_context import FIRST, context
from tests.replica.execution.digest_requests import PERIOD
from tests.replica.execution.execution import new_executor

REQUEST = Propose((DigestRequest(),))


class Stage:
    """The leader a1, which has a user-defined machine."""

    def __init__(self):
        self.time = CycleTime()
        self.executor = new_executor({KEY_VALUE: KeyValue(), "mine": KeyValue()})
        replica = SimpleNamespace(is_unconfirmed=False, executor=self.executor)
        self.check = ConsistencyCheck(context("a1", time=self.time), replica)
        self.check.handle("a1", Elected(FIRST, 0))
        self.execute(OpenSession("c", 1, 1000))

    def execute(self, action):
        slot = self.executor.end_slot
        self.executor.execute(slot, Batch(FIRST, (action,)))
        return slot

    def call(self, machine="mine"):
        self.execute(Operations(1, self.executor.end_slot, 0, machine, (encode(Put("key", b"")),)))

    def wait(self, periods):
        """Let heartbeats pass, and return what the leader proposes."""
        proposed = []
        for _ in range(round(10 * periods)):
            self.time.milliseconds += PERIOD // 10
            proposed += self.check.handle("a1", Expired(HEARTBEAT)).send_local
        return proposed

    def compare(self, **differences):
        """Run a check in which these replicas report, and return what the leader proposes at its end."""
        slot = self.execute(DigestRequest())
        digest = self.executor.digests.after(slot)
        self.check.handle("a1", Executed(slot, FIRST, (), digest=digest))
        for replica, difference in differences.items():
            self.check.handle(replica, StateDigest(slot, digest + difference))
        return self.check.handle("a1", Expired(CONSISTENCY_CHECK)).send_local

    def report_late(self, replica, difference):
        """Deliver a replica's report after the last check has ended, and return what the leader proposes."""
        slot = self.executor.end_slot - 1
        return self.check.handle(replica, StateDigest(slot, self.executor.digests.after(slot) + difference)).send_local


def test_an_idle_period_after_a_call_triggers_one_check_whose_result_is_logged():
    stage = Stage()
    for _ in range(2):
        stage.call()
        assert stage.wait(0.9) == []
        assert stage.wait(5) == [REQUEST]
        (proposal,) = stage.compare(a2=0, a3=0)
        assert type(proposal) is Propose
        stage.execute(*proposal.commands)
        assert stage.wait(100) == []


def test_a_check_that_no_other_replica_answers_is_not_repeated():
    stage = Stage()
    stage.call()
    assert stage.wait(2) == [REQUEST]
    assert stage.compare() == ()
    assert stage.wait(100) == []


def after_a_check_without_answers():
    stage = Stage()
    stage.call()
    assert stage.wait(2) == [REQUEST]
    assert stage.compare() == ()
    return stage


def test_late_digests_that_make_a_majority_go_into_the_log_once():
    stage = after_a_check_without_answers()
    slot = stage.executor.end_slot - 1
    assert stage.report_late("a2", 1) == ()
    assert stage.report_late("a3", 0) == (Propose((MajorityDigest(slot, stage.executor.digests.after(slot)),)),)
    assert stage.report_late("a3", 0) == ()


def test_late_digests_stop_a_leader_that_differs():
    stage = after_a_check_without_answers()
    assert stage.report_late("a2", 1) == ()
    with pytest.raises(StateDiffersError):
        stage.report_late("a3", 1)


def test_replicas_that_differ_without_a_majority_are_checked_until_the_leader_stops():
    stage = Stage()
    stage.call()
    for _ in range(2):
        assert stage.wait(2) == [REQUEST]
        stage.compare(a2=1)
    assert stage.wait(2) == [REQUEST]
    with pytest.raises(NoMajorityDigestError):
        stage.compare(a2=1)


def test_steady_calls_and_writes_to_keys_cause_no_check_of_their_own():
    stage = Stage()
    stage.call(KEY_VALUE)
    stage.call("")
    assert stage.wait(5) == []
    for _ in range(10):
        stage.call()
        assert stage.wait(0.5) == []


def test_the_digest_of_an_earlier_slot_does_not_cover_a_call():
    stage = Stage()
    slot = stage.execute(DigestRequest())
    stage.call()
    stage.execute(MajorityDigest(slot, stage.executor.digests.after(slot)))
    assert stage.wait(2) == [REQUEST]


def test_the_next_leader_checks_what_the_former_one_has_not():
    stage = Stage()
    stage.call()
    assert stage.wait(2) == [REQUEST]
    stage.check.handle("a1", Deposed(FIRST))
    assert stage.wait(2) == []
    stage.check.handle("a1", Elected(FIRST, 0))
    assert stage.wait(2) == [REQUEST]
