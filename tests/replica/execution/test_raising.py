"""From release 4 on, an exception of a machine is the result of its command, and replicas compare only its type."""

import asyncio
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.raised import TEXT_LENGTH, Raised
from redpaxos.protocol.errors import MachineError, StateDiffersError
from redpaxos.protocol.messages.keys import Put, encode
from redpaxos.protocol.messages.wire import Result, ResultKind
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import DigestRequest, MajorityDigest, Upgrade
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.sessions import raised_in
from tests.replica.execution.execution import OPEN, Echoes, MuteError, batch, done, operation, run


class Picky(Echoes):
    """Records the command `bad`, and then raises."""

    def __init__(self, error):
        super().__init__()
        self.error = error

    def execute(self, command):
        result = super().execute(command)
        if command == b"bad":
            raise self.error
        return result


def upgraded(machine, release=RELEASE):
    executor = Executor({"echo": machine})
    executor.execute(0, batch(OPEN, Upgrade(release)))
    return executor


def exception_of(executor, command=b"bad"):
    ((_, result),) = executor.execute(1, batch(operation(1, command)))
    return raised_in(result)


def test_an_exception_is_the_result_of_its_command_alone():
    machine = Picky(ValueError("no number"))
    received = b"the command ran and may have changed state, but the state machine raised ValueError: no number"
    replies = upgraded(machine).execute(1, batch(run(1, b"a", b"bad", b"b")))
    assert replies == (done(1, b"1:a"), ("c", Result(1, 2, ResultKind.REJECTED, (received,))), done(3, b"3:b"))
    assert machine.received == [b"a", b"bad", b"b"]


def test_a_repeated_command_gets_the_same_exception_also_after_a_snapshot():
    first, machine = upgraded(Picky(KeyError("k"))), Picky(ValueError("another"))
    received = first.execute(1, batch(operation(1, b"bad")))
    second = Executor({"echo": machine})
    second.restore(first.snapshot(1))
    assert first.execute(2, batch(operation(1, b"bad"))) == second.execute(2, batch(operation(1, b"bad"))) == received
    assert machine.received == [b"bad"]
    ((_, later),) = second.execute(3, batch(operation(2, b"bad")))
    assert raised_in(later) == Raised("ValueError", "another")


def compared(machine):
    """Return the values that must match on all replicas after a command and its retry."""
    executor = upgraded(machine)
    executor.execute(1, batch(operation(1, b"bad"), operation(1, b"bad"), DigestRequest()))
    return executor.digests.after(1), executor.sessions.result_bytes


def test_replicas_agree_if_only_the_texts_differ():
    assert compared(Picky(ValueError("at 0x1"))) == compared(Picky(ValueError("at 0x7f" + "0" * 5000)))


def test_replicas_differ_if_the_types_differ_or_one_has_a_result():
    class Naming(Echoes):
        def execute(self, command):
            super().execute(command)
            return b"ValueError"

    assert len({compared(machine)[0] for machine in (Picky(ValueError()), Picky(TypeError()), Naming())}) == 3


def test_settling_an_exception_frees_its_space():
    executor = upgraded(Picky(ValueError("no")))
    executor.execute(1, batch(run(1, b"bad", b"a")))
    executor.execute(2, batch(run(2, b"a", first_unanswered=2)))
    other = upgraded(Echoes())
    other.execute(1, batch(run(1, b"a")))
    assert executor.sessions.result_bytes == other.sessions.result_bytes


def test_a_replica_that_alone_raised_stops_at_the_digest_of_the_others():
    diverged, other = upgraded(Picky(ValueError())), upgraded(Echoes())
    for executor in (diverged, other):
        executor.execute(1, batch(operation(1, b"bad"), DigestRequest()))
    with pytest.raises(StateDiffersError):
        diverged.execute(2, batch(MajorityDigest(1, other.digest_after(1))))


def test_an_exception_is_unconfirmed_until_the_log_confirms_a_digest_that_covers_it():
    executor = upgraded(Picky(ValueError()))
    executor.execute(1, batch(DigestRequest()))
    executor.execute(2, batch(operation(1, b"bad"), DigestRequest()))
    executor.execute(3, batch(MajorityDigest(1, executor.digests.after(1))))
    assert executor.digests.raised_slot == 2
    executor.execute(4, batch(MajorityDigest(2, executor.digests.after(2))))
    assert executor.digests.raised_slot is None


@pytest.mark.parametrize(
    "error", [RecursionError(), SystemExit(2), asyncio.CancelledError(), ExceptionGroup("", [ValueError()])]
)
def test_unusual_exceptions_are_results_too(error):
    assert exception_of(upgraded(Picky(error))).type_name == type(error).__name__


@pytest.mark.parametrize(
    "error", [MemoryError(), OSError(), FileNotFoundError(), ExceptionGroup("", [ValueError(), OSError()])]
)
def test_a_lack_of_memory_or_an_error_of_the_system_stops_the_node(error):
    with pytest.raises(MachineError, match=type(error).__name__):
        exception_of(upgraded(Picky(error)))


def test_an_interrupt_propagates():
    with pytest.raises(KeyboardInterrupt):
        exception_of(upgraded(Picky(KeyboardInterrupt())))


@pytest.mark.parametrize("is_replay", [False, True])
@pytest.mark.parametrize("error", [ValueError(), SystemExit()])
def test_before_finalization_an_exception_stops_the_node_even_in_the_slot_of_the_upgrade(error, is_replay):
    with pytest.raises(MachineError, match=type(error).__name__):
        upgraded(Picky(error), 3).execute(1, batch(operation(1, b"bad"), Upgrade(4)), is_replay=is_replay)


def test_a_result_that_is_not_bytes_is_a_type_error():
    class Parsing(Echoes):
        execute = staticmethod(json.loads)

    assert exception_of(upgraded(Parsing()), b"1") == Raised(
        "TypeError", "the result of a command is of type int, expected bytes"
    )


class Batching(Picky):
    batch_count = 0

    def execute_some(self, commands):
        self.batch_count += 1
        return [self.execute(command) for command in commands]


def test_a_machine_that_may_raise_executes_each_command_by_itself():
    machine = Batching(ValueError())
    kinds = [result.kind for _, result in upgraded(machine).execute(1, batch(run(1, b"a", b"bad", b"b")))]
    assert kinds == [ResultKind.DONE, ResultKind.REJECTED, ResultKind.DONE]
    assert machine.received == [b"a", b"bad", b"b"]


def test_a_machine_that_never_raises_executes_commands_together():
    machine = Batching(ValueError())
    machine.never_raises = True
    upgraded(machine).execute(1, batch(run(1, b"a", b"b")))
    assert machine.batch_count == 1


def test_an_exception_of_the_key_value_store_stops_the_node(monkeypatch):
    monkeypatch.setattr(KeyValue, "_execute_command", lambda *_: 1 // 0)
    with pytest.raises(MachineError, match="ZeroDivisionError"):
        exception_of(upgraded(KeyValue()), encode(Put("k", b"v")))


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (MuteError(), "(its text cannot be shown)"),
        (ValueError("x" * TEXT_LENGTH), "x" * TEXT_LENGTH),
        (ValueError("x" * 20_000_000), "x" * (TEXT_LENGTH - 3) + "..."),
        (ValueError("half \ud83d"), r"half \ud83d"),
        (ValueError("a: b\n\x1b[2J"), "a: b\n\x1b[2J"),
    ],
    ids=["raises", "fits", "huge", "surrogate", "controls"],
)
def test_any_exception_text_can_be_sent_and_saved(error, text):
    executor = upgraded(Picky(error))
    assert exception_of(executor) == Raised(type(error).__name__, text)
    Executor({"echo": Echoes()}).restore(executor.snapshot(1))


@given(st.text(max_size=50) | st.text("\\'\":nxu0 \n"))
@pytest.mark.slow
def test_the_reason_is_one_printable_line_that_has_the_whole_text(text):
    raised = Raised.of(ValueError(text))
    assert raised.reason.decode().isprintable()
    assert Raised.in_reason(raised.reason) == Raised("ValueError", text)


def test_another_rejection_is_not_an_exception():
    assert raised_in(Result(1, 1, ResultKind.REJECTED, (b"no state machine is called 'x'",))) is None
