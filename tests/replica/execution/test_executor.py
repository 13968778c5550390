"""The executor executes each operation once, in the log's order, and a replica whose state differs stops."""

from collections.abc import Iterable, Iterator

import pytest

from redpaxos.protocol.errors import MachineError, NoMajorityDigestError, RestoreFailedError, StateDiffersError
from redpaxos.protocol.messages.wire import TOO_MANY_KEPT_RESULTS, Result, ResultKind
from redpaxos.protocol.values import (
    Action,
    Batch,
    CloseSession,
    Command,
    DigestRequest,
    ExpireSession,
    MajorityDigest,
    OpenSession,
    Operations,
)
from redpaxos.replica.execution.executor import Executor, verify_snapshot
from redpaxos.replica.execution.sessions import KEPT_RESULT_BYTES, KEPT_RESULT_COUNT
from tests.helpers.node_context import COMPETING_BALLOT, FIRST
from tests.replica.execution.execution import OPEN, Echoes, Newer, batch, done, new_executor, operation, run


def opened() -> tuple[Executor, Echoes]:
    """An executor with session 1, opened in slot 0."""
    machine = Echoes()
    executor = new_executor({"echo": machine})
    assert executor.execute(0, batch(OPEN)) == (("c", Result(1, 7, ResultKind.OPENED, (b"",))),)
    return executor, machine


def test_operations_are_executed_in_order_and_their_client_gets_the_results() -> None:
    executor, _ = opened()
    assert executor.execute(1, batch(operation(1, b"a"), Command("", b"1"), operation(2, b"b"))) == (
        done(1, b"1:a"),
        done(2, b"2:b"),
    )


def test_a_repeated_operation_is_answered_with_its_first_result() -> None:
    executor, machine = opened()
    assert executor.execute(1, batch(operation(1, b"a"), operation(1, b"a"))) == (done(1, b"1:a"),) * 2
    assert executor.execute(2, batch(operation(1, b"a"))) == (done(1, b"1:a"),)
    assert machine.received == [b"a"]


def test_only_new_operations_are_executed_and_settled_ones_are_not_answered() -> None:
    executor, machine = opened()
    assert executor.execute(1, batch(run(2, b"b", b"c"))) == (("c", Result(1, 2, ResultKind.DONE, (b"1:b", b"2:c"))),)
    received = (done(1, b"3:a"), done(2, b"1:b"), done(3, b"2:c"), done(4, b"4:d"))
    assert executor.execute(2, batch(run(1, b"a", b"b", b"c", b"d"))) == received
    assert executor.execute(3, batch(run(4, b"d", b"e", first_unanswered=5))) == (done(5, b"5:e"),)
    assert machine.received == [b"b", b"c", b"a", b"d", b"e"]


def test_an_empty_range_of_operations_has_no_result() -> None:
    executor, machine = opened()
    assert executor.execute(1, batch(run(1), run(1, b"a"))) == (done(1, b"1:a"),)
    assert machine.received == [b"a"]


def test_operations_without_room_for_their_results_are_refused() -> None:
    executor, machine = opened()
    bodies = (b"x" * (KEPT_RESULT_BYTES // 2), b"y" * (KEPT_RESULT_BYTES // 2), b"z", b"z")
    kinds = [
        (result.number, result.kind, len(result.bodies)) for _, result in executor.execute(1, batch(run(1, *bodies)))
    ]
    assert kinds == [(1, ResultKind.DONE, 1), (2, ResultKind.DONE, 1), (3, ResultKind.REFUSED, 2)]
    assert executor.execute(2, batch(run(3, b"z", first_unanswered=3))) == (refused(3),)
    assert len(machine.received) == 2


def test_operations_beyond_the_number_of_unsettled_results_are_refused() -> None:
    executor, machine = opened()
    executor.execute(1, batch(Operations(1, 1, 0, "", (b"",) * (KEPT_RESULT_COUNT - 1))))
    kinds = [
        (result.kind, len(result.bodies))
        for _, result in executor.execute(2, batch(run(KEPT_RESULT_COUNT, b"a", b"b", b"c")))
    ]
    assert kinds == [(ResultKind.DONE, 1), (ResultKind.REFUSED, 2)]
    assert machine.received == [b"a"]


def test_operations_after_the_end_of_their_session_are_not_executed() -> None:
    executor, machine = opened()
    executor.execute(1, batch(run(2, b"a")))
    executor.execute(2, batch(Operations(1, 3, 0, "", (b"",) * (KEPT_RESULT_COUNT - 1))))
    assert executor.execute(3, batch(run(1, b"b", b"a", b"c"))) == (refused(1),)
    assert (len(executor.sessions), machine.received) == (0, [b"a"])


def test_a_settled_operation_is_not_executed_again() -> None:
    executor, machine = opened()
    executor.execute(1, batch(operation(1, b"a"), operation(2, b"b", first_unanswered=2)))
    assert executor.execute(2, batch(operation(1, b"a"))) == ()
    assert machine.received == [b"a", b"b"]


def test_an_operation_of_a_session_that_has_ended_is_not_executed() -> None:
    executor, machine = opened()
    assert executor.execute(1, batch(ExpireSession(1, 1000), operation(1), timestamp=5000)) == ()
    assert machine.received == []


def test_an_operation_without_a_machine_keeps_its_session_alive() -> None:
    executor, _ = opened()
    assert executor.execute(1, batch(operation(1, machine=""), timestamp=900)) == (done(1, b""),)
    assert executor.execute(2, batch(operation(2), timestamp=1800)) == (done(2, b"1:x"),)


def refused(number: int) -> tuple[str, Result]:
    """The refusal for client c, which has too many unacknowledged results."""
    return "c", Result(1, number, ResultKind.REFUSED, (TOO_MANY_KEPT_RESULTS,))


def test_nothing_of_a_session_is_executed_after_it_was_closed() -> None:
    executor, machine = opened()
    assert executor.execute(1, batch(operation(1, b"a"), CloseSession(1), operation(2, b"b"))) == (done(1, b"1:a"),)
    assert executor.execute(2, batch(CloseSession(1), CloseSession(9), operation(1, b"a"))) == ()
    assert machine.received == [b"a"]
    assert len(executor.sessions) == 0


def test_an_operation_is_refused_permanently_if_too_many_bytes_are_unsettled() -> None:
    executor, machine = opened()
    executor.execute(1, batch(operation(1, b"x" * KEPT_RESULT_BYTES)))
    assert executor.execute(2, batch(operation(2))) == (refused(2),)
    assert executor.execute(3, batch(operation(3, first_unanswered=2), operation(2))) == (done(3, b"2:x"), refused(2))
    assert len(machine.received) == 2


def test_the_results_of_one_slot_are_limited_in_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.executor.SLOT_BYTES", 300)
    executor, machine = opened()
    kinds = [
        result.kind
        for _, result in executor.execute(1, batch(*(operation(number, b"x" * 100) for number in range(1, 4))))
    ]
    assert kinds == [ResultKind.DONE, ResultKind.DONE, ResultKind.REFUSED]
    assert len(machine.received) == 2
    # Cached results are resent up to the limit.
    asked_again = batch(*[operation(1, b"x" * 100)] * 5, operation(4, b"y"))
    assert executor.execute(2, asked_again) == (*[done(1, b"1:" + b"x" * 100)] * 3, refused(4))
    assert executor.execute(3, batch(operation(5, b"y"))) == (done(5, b"3:y"),)


def test_a_limited_number_of_sessions_is_opened(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.executor.SESSION_COUNT", 2)
    executor, _ = opened()
    assert len(executor.execute(1, batch(OPEN, OPEN))) == 1
    assert len(executor.sessions) == 2


@pytest.mark.slow
def test_a_session_with_too_many_unsettled_results_ends() -> None:
    executor, machine = opened()
    executor.execute(1, batch(*(operation(number, machine="") for number in range(1, KEPT_RESULT_COUNT + 1))))
    assert executor.execute(2, batch(operation(KEPT_RESULT_COUNT + 1))) == (refused(KEPT_RESULT_COUNT + 1),)
    assert executor.execute(3, batch(operation(KEPT_RESULT_COUNT + 2, first_unanswered=KEPT_RESULT_COUNT))) == ()
    assert len(executor.sessions) == len(machine.received) == 0


class Lazy(Echoes):
    """A machine with a generator function, which starts only when the first part is requested."""

    def snapshot(self) -> Iterator[bytes]:
        yield from self.received


def test_a_snapshot_from_a_generator_function_has_the_state_at_the_call() -> None:
    executor = new_executor({"lazy": Lazy()})
    executor.execute(0, batch(OpenSession("c", 7, 1000), operation(1, b"a", machine="lazy")))
    parts = executor.snapshot(0)
    executor.execute(1, batch(operation(2, b"b", machine="lazy")))
    restored = Lazy()
    Executor({"lazy": restored}).restore(parts)
    assert restored.received == [b"a"]


class Eager(Echoes):
    """A machine that copies its state immediately, and encodes the parts later."""

    def __init__(self) -> None:
        super().__init__()
        self.made: list[bytes] = []

    def snapshot(self) -> Iterator[bytes]:
        return map(self.make, list(self.received))

    def make(self, part: bytes) -> bytes:
        """One part."""
        self.made.append(part)
        return part


def test_the_parts_of_a_snapshot_are_made_one_by_one() -> None:
    machine = Eager()
    executor = new_executor({"eager": machine})
    executor.execute(0, batch(OpenSession("c", 7, 1000), operation(1, b"a", machine="eager")))
    parts = executor.snapshot(0)
    assert machine.made == []
    assert len(list(parts)) == 3
    assert machine.made == [b"a"]


def test_sessions_with_many_results_are_saved_in_several_parts() -> None:
    executor = new_executor({})
    numbers = range(1, 450)
    for session in range(1, 5):
        executor.execute(session, batch(OPEN, *(Operations(session, number, 0, "", (b"",)) for number in numbers)))
    assert len(list(executor.snapshot(4))) == 3, "the head, and two sessions in each of the others"


def test_a_restored_executor_behaves_like_the_saved_one() -> None:
    executor, machine = opened()
    executor.execute(1, batch(OpenSession("d", 8, 500), operation(1, b"a"), operation(2, b"b"), timestamp=100))
    parts = executor.snapshot(1)
    executor.execute(2, batch(operation(3, b"c", first_unanswered=2)))
    again = Executor({"echo": Echoes()})
    again.restore(parts)
    assert again.sessions.opened_count == len(again.sessions) == again.end_slot == 2
    later: list[Action] = [operation(3, b"c", first_unanswered=2), operation(2), OpenSession("e", 9, 10)]
    for slot, action in enumerate(later, 2):
        again.execute(slot, batch(action, timestamp=100 * slot))
    executor.execute(3, batch(operation(2), timestamp=300))
    executor.execute(4, batch(OpenSession("e", 9, 10), timestamp=400))
    assert (again.digest, machine.received) == (executor.digest, [b"a", b"b", b"c"])
    again.execute(5, batch(ExpireSession(1, 1000), ExpireSession(2, 600), timestamp=1000))
    assert (again.sessions.find(2), len(again.sessions)) == (None, 2), "the sessions end at the same time"


def test_a_deposed_leader_that_does_not_know_it_ends_no_session() -> None:
    """Its batch is chosen after the successor's.

    Its clock had advanced, while clients renewed their sessions at the successor.
    """
    executor, _ = opened()
    executor.execute(1, Batch(COMPETING_BALLOT, (operation(1),), 900))
    again = Executor({"echo": Echoes()})
    again.restore(executor.snapshot(1))
    for each in (executor, again):
        each.execute(2, Batch(FIRST, (ExpireSession(1, 1900),), 5000))
        assert each.execute(3, Batch(COMPETING_BALLOT, (operation(2),), 1800)) == (done(2, b"2:x"),)
        each.execute(4, Batch(COMPETING_BALLOT, (ExpireSession(1, 2800),), 2800))
        assert len(each.sessions) == 0


def test_an_operation_of_a_deposed_leader_voids_an_earlier_proposal_to_end_the_session() -> None:
    """The log clock does not advance with that operation, but the client got a success response."""
    executor, _ = opened()
    executor.execute(1, Batch(COMPETING_BALLOT, (operation(1),), 900))
    executor.execute(2, Batch(FIRST, (operation(2),), 1800))
    executor.execute(3, Batch(COMPETING_BALLOT, (ExpireSession(1, 1900),), 1900))
    assert len(executor.sessions) == 1
    executor.execute(4, Batch(COMPETING_BALLOT, (ExpireSession(1, 1901),), 2900))
    assert len(executor.sessions) == 0


class Forgetful(Echoes):
    """A machine that does not restore all of its state."""

    def restore(self, parts: Iterable[bytes]) -> None:
        super().restore(list(parts)[1:])


def test_a_machine_that_restores_another_state_is_not_used() -> None:
    executor, _ = opened()
    executor.execute(1, batch(operation(1, b"a")))
    with pytest.raises(RestoreFailedError, match="state machine 'echo' was restored to a different state than it had"):
        Executor({"echo": Forgetful()}).restore(executor.snapshot(1))


class Raising(Echoes):
    """A machine that raises for some commands."""

    def execute(self, command: bytes) -> bytes:
        return command if command == b"text" else command.decode()  # type: ignore[return-value]

    def restore(self, parts: Iterable[bytes]) -> None:
        raise ValueError("too many values")


def test_in_a_log_of_release_1_a_machine_without_a_result_stops_the_node_with_an_error_that_names_it() -> None:
    for command, reason in ((b"\xff", "UnicodeDecodeError"), (b"no bytes", "expected bytes")):
        executor = Executor({"echo": Raising()})
        executor.execute(0, batch(OPEN))
        with pytest.raises(
            MachineError,
            match=rf"'echo' has no result for a command \(slot 1, session 1, from operation 1 on\): .*{reason}",
        ):
            executor.execute(1, batch(operation(1, command)))


def test_a_machine_that_cannot_be_restored_is_not_used() -> None:
    executor, _ = opened()
    executor.execute(1, batch(operation(1, b"a")))
    with pytest.raises(
        RestoreFailedError, match="state machine 'echo' cannot be restored from its snapshot: ValueError"
    ):
        Executor({"echo": Raising()}).restore(executor.snapshot(1))


def test_a_restore_skips_the_machines_that_the_executor_lacks() -> None:
    executor, machine = new_executor({"other": (other := Echoes()), "echo": Echoes()}), Echoes()
    other.execute(b"skipped")
    executor.execute(0, batch(OPEN, operation(1, b"a")))
    Executor({"echo": machine}).restore(executor.snapshot(0))
    assert machine.received == [b"a"]


def test_a_snapshot_is_verified_by_restoring_new_machines() -> None:
    executor = new_executor({"echo": Echoes(), "other": Raising()})
    executor.execute(0, batch(OPEN))
    executor.execute(1, batch(operation(1, b"a")))
    verify_snapshot(executor.snapshot(1), {"echo": Echoes()})
    with pytest.raises(RestoreFailedError, match="'echo' was restored to a different state"):
        verify_snapshot(executor.snapshot(1), {"echo": Forgetful()})


def test_the_digest_is_a_function_of_all_results() -> None:
    (first, _), (second, _) = opened(), opened()
    first.execute(1, batch(operation(1, b"a")))
    second.execute(1, batch(operation(1, b"a")))
    assert first.digest == second.digest
    second.execute(2, batch(operation(2, b"b")))
    assert first.digest != second.digest


def test_the_digest_depends_on_earlier_results() -> None:
    (first, _), (second, _) = opened(), opened()
    first.execute(1, batch(operation(1, b"a")))
    second.execute(1, batch(operation(1, b"b")))
    for executor in (first, second):
        assert executor.execute(2, batch(operation(2, b"c"))) == (done(2, b"2:c"),)
    assert first.digest != second.digest


def test_a_replica_stops_if_its_digest_differs_from_the_majoritys() -> None:
    executor, _ = opened()
    executor.execute(1, batch(operation(1, b"a"), DigestRequest()))
    executor.execute(2, batch(MajorityDigest(1, executor.digests.after(1))))
    other = executor.digests.after(1) ^ 1
    with pytest.raises(StateDiffersError, match=rf"after slot 1 most replicas had the digest {other}, .* at slot 3"):
        executor.execute(3, batch(MajorityDigest(1, other)))


def test_the_requested_digest_covers_machine_state_that_no_result_shows() -> None:
    (first, one), (second, _) = opened(), opened()
    one.received.append(b"not a result")
    assert first.digest == second.digest
    for executor in (first, second):
        executor.execute(1, batch(DigestRequest()))
    assert first.digest_after(1) != second.digest_after(1)


def test_the_requested_digest_covers_the_sessions() -> None:
    (first, _), (second, _) = opened(), opened()
    first.execute(1, batch(DigestRequest()))
    second.execute(1, batch(CloseSession(1), DigestRequest()))
    assert first.digest_after(1) != second.digest_after(1)


class Changed(Echoes):
    """A version with other results."""

    def execute(self, command: bytes) -> bytes:
        return super().execute(command) + b"!"


def test_a_replay_accepts_another_digest_of_a_machine_but_no_other_results() -> None:
    executor, _ = opened()
    log = [batch(OPEN), batch(operation(1, b"a"), DigestRequest())]
    executor.execute(1, log[1])
    log.append(batch(MajorityDigest(1, executor.digests.after(1))))
    newer = new_executor({"echo": Newer()})
    for slot, value in enumerate(log):
        newer.execute(slot, value, is_replay=True)
    assert newer.digest_after(1) != executor.digests.after(1)
    with pytest.raises(StateDiffersError):
        newer.execute(3, log[2])
    changed = new_executor({"echo": Changed()})
    for slot, value in enumerate(log[:2]):
        changed.execute(slot, value, is_replay=True)
    with pytest.raises(NoMajorityDigestError):
        changed.execute(2, log[2], is_replay=True)


def test_an_unused_added_machine_does_not_change_the_digest() -> None:
    log = [batch(OPEN), batch(operation(1, b"a"), DigestRequest()), batch(DigestRequest())]
    first = new_executor({"echo": Echoes()})
    for slot, value in enumerate(log):
        first.execute(slot, value)
    log.append(batch(MajorityDigest(1, first.digest_after(1)), MajorityDigest(2, first.digest_after(2))))
    second = new_executor({"added": Echoes(), "echo": Echoes()})
    for slot, value in enumerate(log):
        second.execute(slot, value)
    assert second.digest_after(2) == first.digest_after(2)
    second.execute(4, batch(operation(2, b"b", machine="added"), DigestRequest()))
    first.execute(4, batch(operation(2, b"b", machine="added"), DigestRequest()))
    assert second.digest_after(4) != first.digest_after(4), "a machine that was used counts"


def test_a_majority_digest_of_a_slot_without_an_own_digest_is_ignored() -> None:
    executor, _ = opened()
    for slot in range(1, 102):
        executor.execute(slot, batch(DigestRequest()))
    executor.execute(102, batch(MajorityDigest(0, 5), MajorityDigest(1, 5)))
    with pytest.raises(StateDiffersError):
        executor.execute(103, batch(MajorityDigest(2, executor.digests.after(2) ^ 1)))


@pytest.mark.parametrize(
    ("make", "state_bits", "result_bits"), [(new_executor, 22, 20), (Executor, 30, 32)], ids=["today", "release 1"]
)
def test_the_requested_digest_fits_a_message_and_has_the_results_above_the_state(make, state_bits, result_bits):
    machine = Echoes()
    executor = make({"echo": machine})
    executor.execute(0, batch(OPEN))
    found = set()
    for slot in range(1, 40):
        machine.received.append(b"not a result")
        executor.execute(slot, batch(DigestRequest()))
        found.add(executor.digests.after(slot))
    assert len(found) == 39
    assert {(digest >> state_bits) % 2**result_bits for digest in found} == {executor.digest >> (32 - result_bits)}
    assert max(found) < 2**62


class SessionTracker(Echoes):
    """A machine that keeps track of sessions."""

    def enter_session(self, session: int) -> None:
        """Record the session of the next commands."""
        self.received.append(b"begin %d" % session)

    def end_session(self, session: int) -> None:
        """Record the end of a session."""
        self.received.append(b"end %d" % session)


def with_session_tracker() -> tuple[Executor, SessionTracker]:
    """An executor of such a machine, with sessions 1 to 3; the last one is the shortest."""
    machine = SessionTracker()
    executor = new_executor({"mine": machine})
    executor.execute(0, batch(OpenSession("c", 1, 1000), OpenSession("c", 2, 1000), OpenSession("c", 3, 900)))
    return executor, machine


def test_a_session_machine_knows_the_session_of_each_command_and_the_end_of_sessions() -> None:
    executor, machine = with_session_tracker()
    executor.execute(
        1,
        batch(operation(1, b"a", machine="mine"), CloseSession(1), operation(2, b"b", machine="mine"), CloseSession(1)),
    )
    assert machine.received == [b"begin 1", b"a", b"end 1"]


def test_a_machine_learns_of_expired_sessions_in_the_order_of_the_log() -> None:
    executor, machine = with_session_tracker()
    executor.execute(1, batch(ExpireSession(3, 900), ExpireSession(1, 1000), ExpireSession(2, 999), timestamp=1000))
    assert machine.received == [b"end 3", b"end 1"]


def test_each_slot_that_has_operations_counts_as_a_change() -> None:
    executor, _ = opened()
    counts = []
    for number in (1, 2, 3):
        executor.execute(executor.end_slot, batch(operation(number)))
        counts.append(executor.change_count)
    assert 0 < counts[0] < counts[1] < counts[2]


def test_the_end_of_a_session_counts_as_a_change() -> None:
    executor, _ = with_session_tracker()
    for actions, change_count in (
        ((), 0),
        ((CloseSession(1),), 1),
        ((CloseSession(1), Command("", b"1")), 1),
        ((CloseSession(2),), 2),
    ):
        executor.execute(executor.end_slot, batch(*actions))
        assert executor.change_count == change_count
