"""The consistency check finds replicas whose state differs from the majority, including the leader."""

from types import SimpleNamespace
from typing import cast

import pytest

from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer, sending, sending_local
from redpaxos.protocol.errors import StateDiffersError
from redpaxos.protocol.messages.local import Deposed, Elected, Executed, Expired, Following, Piggyback, Propose
from redpaxos.protocol.messages.replicas import StateDigest
from redpaxos.protocol.values import DigestRequest, MajorityDigest
from redpaxos.replica.execution.consistency_check import CONSISTENCY_CHECK, ConsistencyCheck
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import FIRST, SETTINGS, context
from tests.replica.execution.digest_requests import PERIOD, digest_requested, executed
from tests.replica.execution.execution import new_executor

STARTED = StartTimer(CONSISTENCY_CHECK, SETTINGS.audit_seconds)


def check_of(node: str = "p1", *, is_unconfirmed: bool = False) -> ConsistencyCheck:
    """The consistency check of a node; `is_unconfirmed` if its state was copied from another one."""
    return ConsistencyCheck(
        context(node), cast("Replica", SimpleNamespace(is_unconfirmed=is_unconfirmed, executor=new_executor({})))
    )


def leading(*, is_unconfirmed: bool = False) -> ConsistencyCheck:
    """The consistency check of a node that leads at FIRST."""
    check = check_of(is_unconfirmed=is_unconfirmed)
    check.handle("p1", Elected(FIRST, 0))
    return check


def test_a_leader_requests_digests_regularly_while_slots_are_executed() -> None:
    check = leading()
    asked = [
        check.handle("p1", executed(clock))
        for clock in (100, 99 + PERIOD, 100 + PERIOD, 101 + PERIOD, 100 + 2 * PERIOD)
    ]
    assert asked == [
        NOTHING,
        NOTHING,
        sending_local(Piggyback(DigestRequest())),
        NOTHING,
        sending_local(Piggyback(DigestRequest())),
    ]
    assert check.handle("p1", Executed(9, FIRST, (), clock=10 * PERIOD)) == NOTHING, (
        "a slot without entries or results needs no check"
    )


def test_only_the_leader_requests_digests() -> None:
    check = leading()
    check.handle("p1", Deposed(FIRST))
    assert [check.handle("p1", executed(clock)) for clock in (0, 10 * PERIOD)] == [NOTHING] * 2


def test_a_replica_sends_the_leader_its_digest_after_a_digest_request() -> None:
    check = check_of("p2")
    check.handle("p2", Following("p1"))
    assert check.handle("p2", digest_requested(4, 77)) == sending("p1", StateDigest(4, 77))
    assert check.handle("p2", digest_requested(5, 78, Ballot(9, "p3"))) == NOTHING, "the request of a former leader"


def test_the_majority_digest_goes_with_the_next_batch_if_all_replicas_agree() -> None:
    check = leading()
    assert check.handle("p1", digest_requested(4, 77)).timers == (STARTED,)
    check.handle("p2", StateDigest(4, 77))
    assert check.handle("p1", Expired("another")) == NOTHING
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == sending_local(Piggyback(MajorityDigest(4, 77)))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == NOTHING, "proposed once"


def test_a_majority_digest_is_proposed_immediately_if_a_replica_differs() -> None:
    check = leading()
    check.handle("p1", digest_requested(4, 77))
    check.handle("p2", StateDigest(4, 5))
    check.handle("p3", StateDigest(4, 77))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == sending_local(Propose((MajorityDigest(4, 77),)))


def test_the_next_consistency_check_ends_the_one_before() -> None:
    check = leading()
    check.handle("p1", digest_requested(4, 77))
    check.handle("p2", StateDigest(4, 77))
    effects = check.handle("p1", digest_requested(6, 78))
    assert (effects.send_local, effects.timers) == ((Piggyback(MajorityDigest(4, 77)),), (STARTED,))


def test_a_leader_that_differs_from_the_majority_stops() -> None:
    check = leading()
    check.handle("p1", digest_requested(4, 77))
    for source in ("p2", "p3"):
        check.handle(source, StateDigest(4, 5))
    with pytest.raises(StateDiffersError, match="after slot 4, 2 of 3 replicas agree, this one does not"):
        check.handle("p1", Expired(CONSISTENCY_CHECK))


def test_digests_of_other_slots_do_not_count() -> None:
    check = leading()
    check.handle("p2", StateDigest(0, 5))
    check.handle("p1", digest_requested(4, 77))
    for source in ("p2", "p3"):
        check.handle(source, StateDigest(3, 5))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == NOTHING, "no other replica has reported"


def test_a_minority_that_agrees_is_not_counted_as_undecided() -> None:
    check = leading()
    for slot in range(4, 20, 2):
        check.handle("p1", digest_requested(slot, 77))
        for source in ("p2", "p3", "p4", "p5"):
            check.handle(source, StateDigest(slot, 77))
        check.handle("p1", digest_requested(slot + 1, 77))
        check.handle("p2", StateDigest(slot + 1, 77))
        assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == NOTHING, "two of five"


def test_replicas_that_are_not_members_count_beside_a_single_member() -> None:
    check = check_of("a1")
    check.handle("a1", Elected(Ballot(1, "a1"), 0))
    check.handle("a1", digest_requested(4, 77, Ballot(1, "a1")))
    check.handle("reader1", StateDigest(4, 77))
    assert check.handle("a1", Expired(CONSISTENCY_CHECK)) == sending_local(Piggyback(MajorityDigest(4, 77)))


def test_silence_does_not_make_a_minority_a_majority() -> None:
    check = leading()
    check.handle("p1", digest_requested(4, 77))
    for source in ("p2", "p3", "p4", "p5"):
        check.handle(source, StateDigest(4, 77))
    check.handle("p1", digest_requested(5, 6))
    check.handle("p2", StateDigest(5, 6))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == NOTHING, "two of five"
    check.handle("p1", digest_requested(6, 6))
    check.handle("p2", StateDigest(6, 6))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)).send_local, "the others are gone for good"


def test_replicas_of_the_previous_check_still_count_after_its_timeout() -> None:
    check = leading()
    check.handle("p1", digest_requested(4, 77))
    for source in ("p2", "p3", "p4", "p5"):
        check.handle(source, StateDigest(4, 77))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)).send_local
    check.handle("p1", digest_requested(5, 6))
    check.handle("p2", StateDigest(5, 6))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == NOTHING, "two of five"


def test_replicas_that_are_not_members_do_not_count_beside_two_members() -> None:
    check = check_of("a1")
    check.handle("a1", Elected(Ballot(1, "a1"), 0))
    check.handle("a1", digest_requested(4, 77, Ballot(1, "a1")))
    check.handle("a2", StateDigest(4, 77))
    for source in ("reader1", "reader2", "reader3"):
        check.handle(source, StateDigest(4, 5))
    assert check.handle("a1", Expired(CONSISTENCY_CHECK)) == sending_local(Propose((MajorityDigest(4, 77),)))


def undecided(check: ConsistencyCheck, slot: int) -> None:
    """A check in which two replicas report different digests."""
    check.handle("p1", digest_requested(slot, 77))
    check.handle("p2", StateDigest(slot, 5))
    check.handle("p1", Expired(CONSISTENCY_CHECK))


def test_a_leader_stops_after_several_checks_without_a_majority() -> None:
    check = leading()
    undecided(check, 4)
    undecided(check, 5)
    with pytest.raises(StateDiffersError, match=r"after slot 6 no digest has a majority, .*: p1 77, p2 5"):
        undecided(check, 6)


def test_a_majority_or_a_new_term_resets_the_count_of_undecided_checks() -> None:
    check = leading()
    undecided(check, 4)
    undecided(check, 5)
    check.handle("p1", digest_requested(6, 77))
    check.handle("p2", StateDigest(6, 77))
    check.handle("p1", Expired(CONSISTENCY_CHECK))
    undecided(check, 7)
    undecided(check, 8)
    check.handle("p1", Elected(FIRST, 0))
    undecided(check, 9)
    undecided(check, 10)


def test_a_consistency_check_ends_with_the_term_of_leadership() -> None:
    check = leading()
    check.handle("p1", digest_requested(4, 77))
    check.handle("p2", StateDigest(4, 77))
    check.handle("p1", Deposed(ZERO))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == NOTHING


def test_the_digest_of_a_restored_replica_does_not_count() -> None:
    check = check_of("p2", is_unconfirmed=True)
    check.handle("p2", Following("p1"))
    assert check.handle("p2", digest_requested(4, 77)) == sending("p1", StateDigest(4, 77, is_unconfirmed=True))
    check = leading()
    check.handle("p1", digest_requested(4, 5))
    check.handle("p2", StateDigest(4, 5, is_unconfirmed=True))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)) == NOTHING, "one digest counts"
    check = leading(is_unconfirmed=True)
    check.handle("p1", digest_requested(5, 5))
    for source in ("p2", "p3"):
        check.handle(source, StateDigest(5, 77))
    with pytest.raises(StateDiffersError, match="2 of 2 replicas agree, this one does not"):
        check.handle("p1", Expired(CONSISTENCY_CHECK))


@pytest.mark.parametrize(
    ("last", "found"), [(77, sending_local(Piggyback(MajorityDigest(4, 77)))), (5, NOTHING), (None, NOTHING)]
)
def test_restored_replicas_count_if_every_member_has_the_same_digest(last: int | None, found: Effects) -> None:
    check = check_of("a1", is_unconfirmed=True)
    check.handle("a1", Elected(FIRST, 0))
    check.handle("a1", digest_requested(4, 77))
    check.handle("a2", StateDigest(4, 77))
    if last is not None:
        check.handle("a3", StateDigest(4, last, is_unconfirmed=True))
    assert check.handle("a1", Expired(CONSISTENCY_CHECK)) == found
