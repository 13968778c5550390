"""In the steady state, roles that only observe the log receive only its last slot, and never too late."""

import pytest

from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.effects import NOTHING, Effects, sending, sending_local
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.hooks import Flushing, Observing, ObservingEntries
from redpaxos.protocol.messages.keys import KEY_VALUE, Changes, Get, Put, encode
from redpaxos.protocol.messages.local import Chosen, Deposed, Executed, Expired
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.wire import AskReport, Decided
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.records import Learned, RoundUsed, may_wait
from redpaxos.protocol.values import Entry, OpenSession, Operations
from redpaxos.replica.assembly import assemble_proposer
from redpaxos.replica.requests.watches import WatchTrigger
from tests.helpers.node_context import COMPETING_BALLOT, FIRST, context, empty_store

TIMER = Expired("any")
ENTRY = Entry(1, 0, FIRST, "", b"1")


class Source:
    """Sends the next of its local messages for each decision."""

    handles = (Decided,)

    def __init__(self, messages):
        self._messages = iter(messages)

    def handle(self, source, message):
        return sending_local(next(self._messages))


class Observer(Flushing, Observing):
    handles = (Executed, Expired, Deposed)
    observes = Executed
    is_idle = True

    def __init__(self, *, is_idle=True, answer=NOTHING):
        self.is_idle = is_idle
        self.got = []
        self._answer = answer

    def handle(self, source, message):
        self.got.append(message)
        return self._answer if isinstance(message, Executed) else NOTHING

    def flush(self):
        self.got.append("flush")
        return NOTHING


class EntryObserver(Observer, ObservingEntries):
    pass


def executed(slot):
    return Executed(slot, FIRST, ())


def run(observer, *messages):
    """Return a role group after a first slot, and one more cycle for each of these local messages."""
    role_group = RoleGroup("n1", [Source((executed(0), *messages)), observer])
    role_group.handle("p1", Decided(FIRST, 0, b""))
    role_group.flush()
    observer.got.clear()
    for _ in messages:
        role_group.handle("p1", Decided(FIRST, 0, b""))
        role_group.flush()
    return role_group


def test_an_idle_observer_gets_only_the_last_slot_before_a_timer() -> None:
    role_group = run(observer := Observer(), executed(0), executed(1))
    assert observer.got == []
    role_group.handle("n1", TIMER)
    role_group.flush()
    assert observer.got == [executed(1), TIMER, "flush"]


def test_an_observer_that_has_missed_nothing_receives_no_slot() -> None:
    run(observer := Observer()).handle("n1", TIMER)
    assert observer.got == [TIMER]


def test_an_observer_that_waits_gets_every_slot_immediately() -> None:
    run(observer := Observer(is_idle=False), executed(0), executed(1))
    assert observer.got == [executed(0), "flush", executed(1), "flush"]


@pytest.mark.parametrize("news", [Executed(2, FIRST, (), digest=7), Deposed(COMPETING_BALLOT)])
def test_an_observer_catches_up_before_a_digest_or_another_local_message(news) -> None:
    run(observer := Observer(), Chosen(1, FIRST, b""), executed(1), news)
    assert observer.got == [executed(1), news, "flush"]


@pytest.mark.parametrize("answer", [NOTHING, sending("n2", AskReport())])
def test_an_observer_that_needs_entries_gets_each_slot_with_entries_once(answer) -> None:
    observer = EntryObserver(answer=answer)
    first, second = (Executed(slot, FIRST, (ENTRY,)) for slot in (1, 3))
    role_group = run(observer, first, executed(2), second)
    assert observer.got == [first, second]
    role_group.handle("n1", TIMER)
    assert observer.got == [first, second, TIMER]


def test_the_effects_of_an_observer_that_catches_up_are_returned() -> None:
    answer = sending("n2", AskReport()) + sending_local(Deposed(COMPETING_BALLOT))
    assert run(observer := Observer(answer=answer), executed(0)).handle("n1", TIMER) == answer
    assert observer.got == [executed(0), Deposed(COMPETING_BALLOT), TIMER]


@pytest.mark.parametrize(
    "read",
    [
        pytest.param(Read(1, KEY_VALUE, encode(Changes("key", 1)), linearizable=False, waits=True), id="watch"),
        pytest.param(Read(1, KEY_VALUE, encode(Get("key")), linearizable=False, from_slot=3), id="read"),
    ],
)
def test_a_pending_request_is_answered_in_the_cycle_of_its_slot(read) -> None:
    role_group = assemble_proposer(context(), LOG, empty_store())

    def cycle(source, message) -> Effects:
        return role_group.handle(source, message) + role_group.flush()

    cycle("p2", Decided(COMPETING_BALLOT, 0, encode_batch(COMPETING_BALLOT, (OpenSession("c", 1, 1000),))))
    cycle("c", read)
    cycle("p2", Decided(COMPETING_BALLOT, 1, encode_batch(COMPETING_BALLOT, ())))
    put = Operations(1, 0, 0, KEY_VALUE, (encode(Put("key", b"value")),))
    answers = [
        send.message for send in cycle("p2", Decided(COMPETING_BALLOT, 2, encode_batch(COMPETING_BALLOT, (put,)))).send
    ]
    assert [b"value" in answer.body for answer in answers if isinstance(answer, Answer)] == [True]


def test_only_small_slots_of_the_log_may_wait_for_their_write() -> None:
    assert may_wait(Learned(LOG, 0, FIRST, b"small", 1, 0, ()))
    assert may_wait(Learned(LOG, 0, FIRST, b"small", 1, 1, (("id", 1),)))
    assert not may_wait(Learned(LOG, 0, FIRST, bytes(10_000), 1, 0, ()))
    assert not may_wait(Learned(decree_group("colour"), 0, FIRST, b"small", 1, 0, ()))
    assert not may_wait(RoundUsed(LOG, 1))


def test_the_watch_trigger_does_nothing_without_a_watch() -> None:
    trigger = assemble_proposer(context(), LOG, empty_store()).role(WatchTrigger)
    assert trigger.handle("n1", TIMER) is NOTHING
    assert trigger.flush() is NOTHING
