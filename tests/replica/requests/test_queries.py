"""A linearizable read reflects every write that was acknowledged before it, and a watch reports changes."""

from collections.abc import Callable

import pytest

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, CancelTimer, Effects, Send, StartTimer, sending, sending_local
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.messages.keys import Changes, Put, encode
from redpaxos.protocol.messages.local import (
    Deposed,
    Elected,
    Executed,
    Expired,
    Following,
    KeepAlive,
    Propose,
    SlotsAwaited,
    StartCampaign,
)
from redpaxos.protocol.messages.reads import Answer, ConfirmLeader, LeaderConfirmed, Read, ReadIndex, ReadIndexReply
from redpaxos.protocol.messages.wire import Promise, Result, ResultKind, Results
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Batch, Command, Operations
from redpaxos.replica.requests.queries import CONFIRM, CONTINUE, DEMAND, QueryHandler
from redpaxos.replica.requests.watches import Watchers
from tests.helpers.node_context import FIRST, Unsaved, context, empty_store
from tests.machines.kv.stores import new_store
from tests.replica.execution.execution import MuteError, new_executor

READ = Read(5, "counter", b"?", linearizable=True)
RESULT = ("c", Result(1, 1, ResultKind.DONE, (b"",)))
FIRST_NUMBER = context().first_number
CONFIRMING = Effects(send=(Send(ACCEPTORS, ConfirmLeader(FIRST, 1)),), timers=(StartTimer(CONFIRM, 0.25),))


class Counter(Unsaved):
    """A machine that replaces each question mark with its change count, and serves watches once it has changed."""

    def __init__(self) -> None:
        self.changes = 0

    def execute(self, command: bytes) -> bytes:
        self.changes += 1
        return b""

    def query(self, question: bytes) -> bytes:
        return question.replace(b"?", b"%d" % self.changes)

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        return lambda: self.query(question) if self.changes and question != b"nothing" else b""


class Stage:
    """A query handler and its machine; nothing is executed yet."""

    def __init__(self, proposer: LogProposer | None = None, waiting_bytes: int = Settings().waiting_bytes) -> None:
        self.counter = Counter()
        settings = Settings(waiting_bytes=waiting_bytes)
        self.executor = new_executor({"counter": self.counter})
        self.time = CycleTime()
        self.handler = QueryHandler(context(settings=settings, time=self.time), self.executor, 0, proposer)

    def lead(self, free_slot: int = 0) -> None:
        """Make this node the leader."""
        self.handler.handle("p1", Elected(FIRST, free_slot))

    def follow(self, leader: str = "p2") -> Effects:
        """Make another node the leader."""
        return self.handler.handle("p1", Following(leader))

    def ask(self, read: Read | ReadIndex = READ, source: str = "c") -> Effects:
        """Send a query, and end the cycle."""
        return self.handler.handle(source, read) + self.handler.flush()

    def execute(self, slot: int) -> Effects:
        """Execute a slot that changes the machine."""
        self.counter.changes += 1
        self.executor.change_count += 1
        return self.handler.handle("p1", Executed(slot, FIRST, (), (RESULT,)))

    def wait(self, cycles: int) -> Effects:
        """Run cycles of a quarter timeout each, and return the last one's effects. The others must have none."""
        effects = NOTHING
        for _ in range(cycles):
            assert effects == NOTHING
            self.time.milliseconds += 750
            effects = self.handler.flush()
        return effects

    def confirm(self, acceptor: str, number: int = 1, ballot: Ballot = FIRST) -> Effects:
        """Deliver an acceptor's confirmation of the leader."""
        return self.handler.handle(acceptor, LeaderConfirmed(ballot, number))


def answered(body: bytes, number: int = 5) -> Send:
    """A response to client c."""
    return Send("c", Answer(number, True, body))


def refused(number: int = 5) -> Send:
    """The response of a node that cannot serve the query."""
    return Send("c", Answer(number, False, b""))


def proposing() -> LogProposer:
    """A proposer that leads, with slot 0 proposed and not chosen."""
    proposer = LogProposer(LOG, context(), empty_store())
    proposer.handle("p1", StartCampaign(Ballot(1, "p2")))
    for acceptor in ("a1", "a2"):
        proposer.handle(acceptor, Promise(Ballot(2, "p1"), 0, END_SLOT, ()))
    proposer.handle("p1", Propose((Command("", b"1"),)))
    proposer.flush()
    return proposer


def test_sessions_are_confirmed_alive_once_a_quorum_confirms_the_leader() -> None:
    stage = Stage()
    stage.execute(0)
    stage.lead()
    keep_alive = KeepAlive("c", Operations(7, 3, 3, "", (b"", b"")))
    assert stage.handler.handle("p1", keep_alive) + stage.handler.flush() == CONFIRMING
    assert stage.confirm("a1") == NOTHING
    alive = Results((Result(7, 3, ResultKind.ALIVE, (b"", b"")),), stage.executor.end_slot)
    assert stage.confirm("a2") == Effects(send=(Send("c", alive),), timers=(CancelTimer(CONFIRM),))


@pytest.mark.parametrize("change", [Deposed(Ballot(2, "p2")), Following("p2")])
def test_a_deposed_leader_confirms_no_session(change: Deposed | Following) -> None:
    stage = Stage()
    stage.lead()
    stage.handler.handle("p1", KeepAlive("c", Operations(7, 3, 3, "", (b"",))))
    stage.handler.handle("p1", Deposed(Ballot(2, "p2")))
    assert stage.handler.handle("p1", change) + stage.handler.flush() == NOTHING


def test_a_stale_read_is_answered_from_the_state_of_this_node() -> None:
    stage = Stage()
    stage.execute(0)
    assert stage.ask(Read(5, "counter", b"?", linearizable=False)) == Effects(send=(answered(b"1"),))


def test_any_replica_that_has_executed_enough_answers_a_session_read_alone() -> None:
    stage = Stage()
    stage.execute(0)
    assert stage.ask(Read(5, "counter", b"?", linearizable=False, from_slot=1)) == Effects(send=(answered(b"1"),))


def test_a_session_read_waits_for_what_its_client_has_seen_elsewhere() -> None:
    stage = Stage()
    assert stage.ask(Read(5, "counter", b"?", linearizable=False, from_slot=2)) == NOTHING
    assert stage.execute(0) == NOTHING
    assert stage.execute(1) == Effects(send=(answered(b"2"),))


def test_an_answer_names_the_slots_that_it_reflects_even_if_the_machine_is_ahead() -> None:
    executor = new_executor({"counter": Counter()})
    handler = QueryHandler(context(), executor, 0)
    for slot in range(2):
        executor.execute(slot, Batch(FIRST, ()))
    sent = Executed(0, FIRST, (), (RESULT,))
    assert handler.handle("c", Read(5, "counter", b"?", linearizable=False, from_slot=1)) == NOTHING
    assert handler.handle("p1", sent) == Effects(send=(Send("c", Answer(5, True, b"0", 2)),))


def test_the_answer_to_a_watch_names_the_slots_that_it_reflects() -> None:
    counter = Counter()
    executor = new_executor({"counter": counter})
    handler = QueryHandler(context(), executor, 0)
    waiting = Read(5, "counter", b"?", linearizable=False, waits=True)
    assert handler.handle("c", waiting) == NOTHING
    counter.changes = executor.change_count = 1
    executor.execute(0, Batch(FIRST, ()))
    handler.handle("p1", Executed(0, FIRST, (), (RESULT,)))
    assert handler.flush() == Effects(send=(Send("c", Answer(5, True, b"1", 1)),))
    executor.execute(1, Batch(FIRST, ()))
    assert handler.handle("c", waiting) == Effects(send=(Send("c", Answer(5, True, b"1", 2)),))


@pytest.mark.parametrize("waits", [False, True])
def test_a_query_to_an_unknown_machine_is_refused(waits: bool) -> None:
    sent = Answer(5, False, b"no state machine is called 'no'")
    assert Stage().ask(Read(5, "no", b"?", linearizable=False, waits=waits)) == sending("c", sent)


class Helpless(Counter):
    """A machine that raises for some queries."""

    def query(self, question: bytes) -> bytes:
        return question.decode().encode() if question != b"all" else bytes(FRAME_BYTES)

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        if question == b"never":
            raise ValueError("never")
        return super().waiter(question)


@pytest.mark.parametrize("waits", [False, True])
@pytest.mark.parametrize(
    ("question", "reason"),
    [(b"\xff", b"UnicodeDecodeError"), (b"all", b"at most 16776192 bytes"), (b"never", b"never")],
)
def test_an_error_of_a_query_affects_only_its_client(question: bytes, reason: bytes, waits: bool) -> None:
    stage = Stage()
    helpless = Helpless()
    helpless.changes = 1
    handler = QueryHandler(context(), new_executor({"counter": helpless}), 0)
    (sent,) = handler.handle("c", Read(5, "counter", question, linearizable=False, waits=waits)).send
    assert isinstance(sent.message, Answer)
    if question == b"never" and not waits:
        assert sent.message.known
        return
    assert not sent.message.known
    assert reason in sent.message.body
    assert stage.ask(Read(6, "counter", b"?", linearizable=False)).send == (answered(b"0", 6),)


def answer_after(error, waits):
    """Return the response to a query for which the machine raises this error."""

    def fail(question):
        raise error

    stage = Stage()
    stage.counter.query = stage.counter.waiter = fail
    (sent,) = stage.ask(Read(5, "counter", b"", linearizable=False, waits=waits)).send
    return sent.message


@pytest.mark.parametrize("waits", [False, True])
@pytest.mark.parametrize(
    "error", [MuteError(), SystemExit(2), ValueError("\x1b[2J\ud83d" * 100_000)], ids=["mute", "exit", "huge"]
)
def test_any_exception_of_a_query_gives_a_short_printable_reason(error, waits):
    reason = answer_after(error, waits).body.decode()
    assert reason.startswith(f"the state machine cannot answer: {type(error).__name__}: ")
    assert reason.isprintable()
    assert len(reason) < 10_000


def test_an_interrupt_of_a_query_propagates():
    with pytest.raises(KeyboardInterrupt):
        answer_after(KeyboardInterrupt(), False)


def test_a_leader_answers_when_a_quorum_has_promised_no_higher_ballot_since_the_query() -> None:
    stage = Stage()
    stage.lead()
    assert stage.ask() == CONFIRMING
    assert stage.confirm("a1") == NOTHING
    assert stage.confirm("a1") == NOTHING, "an acceptor counts once"
    assert stage.confirm("no-member") == NOTHING
    assert stage.confirm("a2") == Effects(send=(answered(b"0"),), timers=(CancelTimer(CONFIRM),))
    assert stage.confirm("a3") == NOTHING


def test_a_confirmation_of_another_round_or_ballot_does_not_count() -> None:
    stage = Stage()
    stage.lead()
    stage.ask()
    stage.confirm("a1")
    assert stage.confirm("a2", number=2) == NOTHING
    assert stage.confirm("a2", ballot=Ballot(7, "p1")) == NOTHING


def test_reads_that_arrive_during_a_round_share_the_next_one() -> None:
    stage = Stage()
    stage.lead()
    stage.ask()
    assert stage.ask(Read(6, "counter", b"?", linearizable=True)) == NOTHING
    assert stage.ask(Read(7, "counter", b"?", linearizable=True)) == NOTHING
    stage.confirm("a1")
    stage.confirm("a2")
    assert stage.handler.flush().send == (Send(ACCEPTORS, ConfirmLeader(FIRST, 2)),)
    stage.confirm("a1", 2)
    assert stage.confirm("a2", 2).send == (answered(b"0", 6), answered(b"0", 7))


def test_a_leader_answers_reads_only_after_it_has_executed_the_slots_of_former_leaders() -> None:
    stage = Stage()
    stage.lead(free_slot=1)
    assert stage.ask() == NOTHING
    stage.execute(0)
    assert stage.handler.flush() == CONFIRMING


def test_a_read_waits_for_every_slot_that_the_leader_had_proposed() -> None:
    stage = Stage(proposing())
    stage.lead()
    stage.ask()
    stage.confirm("a1")
    assert stage.confirm("a2") == Effects(timers=(CancelTimer(CONFIRM),))
    assert stage.execute(0) == Effects(send=(answered(b"1"),))


@pytest.mark.parametrize("answer_milliseconds", [1, 200])
def test_confirmations_keep_their_interval_even_if_they_are_late(answer_milliseconds) -> None:
    stage = Stage()
    stage.lead()
    for number in (1, 2, 3):
        stage.ask(fresh_read(number))
        for _ in range(5):
            stage.time.milliseconds += 250
            (timer,) = stage.handler.handle("p1", Expired(CONFIRM)).timers
            assert timer.after_seconds == 0.25
        stage.time.milliseconds += answer_milliseconds
        stage.confirm("a1", number)
        stage.confirm("a2", number)


def test_a_lost_confirmation_is_requested_again() -> None:
    stage = Stage()
    stage.lead()
    stage.ask()
    assert stage.handler.handle("p1", Expired(CONFIRM)) == CONFIRMING
    assert stage.handler.handle("p1", Expired("other")) == NOTHING
    stage.confirm("a1")
    stage.confirm("a2")
    assert stage.handler.handle("p1", Expired(CONFIRM)) == NOTHING


def test_a_replica_asks_the_leader_which_slots_it_must_execute() -> None:
    stage = Stage()
    stage.follow()
    effects = stage.ask()
    number = FIRST_NUMBER + 1
    assert effects == sending("p2", ReadIndex(number))
    assert stage.handler.handle("p2", ReadIndexReply(number, 2)) == NOTHING
    assert stage.execute(0) == NOTHING
    assert stage.execute(1) == Effects(send=(answered(b"2"),))
    assert stage.handler.handle("p2", ReadIndexReply(number, 2)) == NOTHING, "the read was answered"


def test_a_leader_tells_a_replica_which_slots_it_must_execute() -> None:
    stage = Stage(proposing())
    stage.lead()
    assert stage.ask(ReadIndex(9), "p3") == CONFIRMING + sending_local(SlotsAwaited(1))
    stage.confirm("a1")
    assert stage.confirm("a2").send == (Send("p3", ReadIndexReply(9, 1)),)


def test_linearizable_reads_are_refused_without_a_leader() -> None:
    stage = Stage()
    assert stage.ask() == Effects(send=(refused(),))
    assert stage.ask(ReadIndex(9), "p3") == NOTHING
    stage.follow("p1")
    assert stage.ask() == Effects(send=(refused(),))


def test_a_deposed_leader_refuses_the_reads_that_it_got_as_leader() -> None:
    stage = Stage(proposing())
    stage.lead()
    stage.ask()
    stage.confirm("a1")
    stage.confirm("a2")
    stage.ask(Read(6, "counter", b"?", linearizable=True))
    assert stage.handler.handle("p1", Deposed(Ballot(2, "p2"))).send == (refused(6), refused(5))
    assert stage.handler.handle("p1", Deposed(Ballot(2, "p2"))) == NOTHING
    assert stage.execute(0) == NOTHING
    assert stage.ask() == Effects(send=(refused(),))


def test_a_change_of_leader_refuses_all_reads_that_wait() -> None:
    stage = Stage()
    stage.follow()
    stage.ask()
    stage.handler.handle("p2", ReadIndexReply(FIRST_NUMBER + 1, 5))
    stage.ask(Read(6, "counter", b"?", linearizable=True))
    assert stage.follow() == NOTHING
    assert stage.follow("p3").send == (refused(6), refused(5))


QUERY_BYTES = 257
"""The size of a query of one character."""


def fresh_read(number: int) -> Read:
    """A linearizable read."""
    return Read(number, "counter", b"?", linearizable=True)


def session_read(number: int, from_slot: int) -> Read:
    """A read that must reflect every slot below `from_slot`."""
    return Read(number, "counter", b"?", linearizable=False, from_slot=from_slot)


def test_reads_over_the_limit_are_refused() -> None:
    stage = Stage(waiting_bytes=3 * QUERY_BYTES)
    stage.follow()
    stage.ask(fresh_read(1))
    stage.handler.handle("p2", ReadIndexReply(FIRST_NUMBER + 1, 0))
    stage.ask(fresh_read(2))
    stage.ask(fresh_read(3))
    assert stage.handler.handle("c", fresh_read(4)) == NOTHING
    assert stage.handler.handle("c", fresh_read(5)).send == (refused(5),)
    assert stage.handler.handle("p2", ReadIndexReply(FIRST_NUMBER + 2, 0)).send == (answered(b"0", 2),)
    assert stage.handler.handle("c", fresh_read(6)) == NOTHING


def test_reads_that_wait_are_limited_in_bytes() -> None:
    stage = Stage(waiting_bytes=10_000)
    stage.lead()
    assert stage.handler.handle("c", Read(1, "counter", b"?" * 9800, linearizable=True)).send == (refused(1),)
    assert stage.handler.handle("c", Read(2, "counter", b"?" * 9700, linearizable=True)) == NOTHING
    assert stage.handler.handle("c", fresh_read(3)).send == (refused(3),)


def test_reads_that_need_the_latest_slots_are_refused_first() -> None:
    stage = Stage(waiting_bytes=4 * QUERY_BYTES)
    for number, from_slot in enumerate((900, 1, 700, 800)):
        assert stage.ask(session_read(number, from_slot)) == NOTHING
    assert stage.ask(session_read(4, 2)).send == (refused(0), refused(3)), "those for the latest slots"
    assert stage.execute(0).send == (answered(b"1", 1),)
    assert stage.execute(1).send == (answered(b"2", 4),)
    for number in range(5, 8):
        assert stage.ask(session_read(number, 3)) == NOTHING
    assert stage.ask(session_read(8, 3)).send == (refused(2), refused(8))


def test_reads_that_wait_for_slots_make_room_for_new_reads() -> None:
    stage = Stage(waiting_bytes=QUERY_BYTES)
    stage.lead()
    stage.ask(session_read(1, 9))
    assert stage.ask(fresh_read(2)) == Effects(send=(refused(1),)) + CONFIRMING


def test_answered_and_refused_reads_release_their_bytes() -> None:
    stage = Stage(proposing(), waiting_bytes=2 * QUERY_BYTES)
    for slot in range(5):
        assert stage.ask(session_read(1, slot + 1)) == NOTHING
        assert stage.execute(slot).send == (answered(b"%d" % (slot + 1), 1),)
        assert stage.ask(session_read(1, 1 << 60)).send == (refused(1),)
        assert stage.ask(fresh_read(1)).send == (refused(1),), "there is no leader"
        stage.ask(ReadIndex(1), "p3")
    stage.follow()
    for _ in range(5):
        stage.handler.handle("p3", ReadIndex(1))
        assert stage.ask(fresh_read(1)).send
        assert stage.follow("p3").send == (refused(1),)
        stage.follow()
    stage.lead()
    for number in range(1, 6):
        assert stage.handler.handle("p3", ReadIndex(1)) == NOTHING
        assert stage.ask(fresh_read(1)).send == (Send(ACCEPTORS, ConfirmLeader(FIRST, number)),)
        stage.confirm("a1", number)
        assert stage.confirm("a2", number).send == (Send("p3", ReadIndexReply(1, 5)), answered(b"5", 1))


def test_an_overloaded_leader_does_not_reply_to_a_replica() -> None:
    stage = Stage(waiting_bytes=QUERY_BYTES)
    stage.lead()
    stage.ask(fresh_read(1))
    assert stage.handler.handle("p3", ReadIndex(9)) == NOTHING
    stage.confirm("a1")
    assert stage.confirm("a2").send == (answered(b"0", 1),)
    assert stage.handler.flush() == NOTHING


def test_a_replica_that_is_ahead_of_its_leader_stops() -> None:
    stage = Stage()
    stage.follow()
    for slot in range(3):
        stage.execute(slot)
    stage.ask()
    with pytest.raises(InvariantViolation, match="3 slots are executed here, and the leader knows 2"):
        stage.handler.handle("p2", ReadIndexReply(FIRST_NUMBER + 1, 2))


def test_a_read_without_the_leaders_reply_is_eventually_refused() -> None:
    stage = Stage()
    stage.follow()
    stage.ask()
    assert stage.wait(5).send == (refused(),)
    assert stage.handler.handle("p2", ReadIndexReply(FIRST_NUMBER + 1, 0)) == NOTHING
    # The reply came too late, so the next one may take longer.
    stage.ask()
    assert stage.wait(8) == NOTHING
    assert stage.wait(1).send == (refused(),)


def test_a_demand_is_forwarded_immediately_and_does_not_wait_among_the_queries() -> None:
    stage = Stage()
    stage.execute(0)
    assert stage.ask(DEMAND, "p3") == sending_local(SlotsAwaited(1))


def test_a_read_that_waits_too_long_for_a_slot_is_refused() -> None:
    stage = Stage()
    stage.ask(session_read(5, 2))
    stage.wait(2)
    stage.ask(session_read(6, 1))
    assert stage.wait(3).send == (refused(5),)
    assert stage.execute(0).send == (answered(b"1", 6),)
    assert stage.execute(1) == NOTHING


def test_a_pause_of_the_node_does_not_count_as_waiting_time_of_queries() -> None:
    stage = Stage()
    stage.ask(session_read(5, 1))
    stage.time.milliseconds += 1_000_000
    for _ in range(9):
        assert stage.wait(1) == NOTHING
        stage.time.milliseconds -= 750
    assert stage.execute(0).send == (answered(b"1"),)


def test_long_answers_are_sent_over_several_cycles(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.read_responses._CYCLE_BYTES", 4 * 1024 * 1024)
    stage = Stage()
    continuing = Effects(timers=(StartTimer(CONTINUE, 0.0),))
    body = b"0" * 1_500_000
    for number in range(4):
        stage.handler.handle("c", Read(number, "counter", b"?" * 1_500_000, linearizable=False, from_slot=1))
    stage.counter.changes = -1
    assert stage.execute(0).send == tuple(answered(body, number) for number in range(3))
    assert stage.handler.flush() == continuing
    assert stage.handler.flush() == NOTHING, "the timer runs, and must not be restarted"
    assert stage.handler.handle("p1", Expired(CONTINUE)).send == (answered(body, 3),)
    assert stage.handler.flush() == NOTHING


def test_reads_that_wait_for_the_next_cycle_count_towards_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.read_responses._CYCLE_BYTES", 4 * 1024 * 1024)
    stage = Stage(waiting_bytes=3_000_000)
    question = b"?" * 1_400_000
    for number in range(3):
        assert len(stage.handler.handle("c", Read(number, "counter", question, linearizable=False)).send) == 1
    for number in (3, 4):
        assert stage.handler.handle("c", Read(number, "counter", question, linearizable=False)) == NOTHING
    assert stage.handler.handle("c", Read(5, "counter", question, linearizable=False)).send == (refused(5),)
    stage.handler.flush()
    assert len(stage.handler.handle("p1", Expired(CONTINUE)).send) == 2


def test_a_repeated_read_is_answered_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.read_responses._CYCLE_BYTES", 1)
    stage = Stage()
    assert len(stage.handler.handle("c", Read(0, "counter", b"?", linearizable=False)).send) == 1
    for number in (1, 1, 2, 1):
        assert stage.handler.handle("c", Read(number, "counter", b"?", linearizable=False)) == NOTHING
    answers: list[Send] = []
    for _ in range(4):
        stage.handler.flush()
        answers += stage.handler.handle("p1", Expired(CONTINUE)).send
    assert [send.message.number for send in answers if isinstance(send.message, Answer)] == [1, 2]


def test_a_read_that_needs_a_slot_far_ahead_is_refused_immediately() -> None:
    stage = Stage()
    assert stage.ask(session_read(5, 1 << 62)).send == (refused(),)
    stage.execute(0)
    assert stage.ask(session_read(5, 10_001)) == NOTHING
    assert stage.ask(session_read(6, 10_002)).send == (refused(6),)


def test_a_watch_is_answered_as_soon_as_there_is_a_change() -> None:
    stage = Stage()
    waiting = Read(5, "counter", b"?", linearizable=False, waits=True)
    assert stage.ask(waiting) == NOTHING
    assert stage.ask(waiting) == NOTHING, "a repeated watch waits once"
    stage.handler.handle("p1", Executed(0, FIRST, ()))
    assert stage.handler.flush() == NOTHING
    stage.execute(1)
    assert stage.handler.flush() == Effects(send=(answered(b"1"),))
    stage.execute(2)
    assert stage.handler.flush() == NOTHING
    assert stage.ask(waiting) == Effects(send=(answered(b"2"),))


@pytest.mark.parametrize("waits", [False, True])
def test_a_response_that_exceeds_the_clients_limit_is_withheld(waits: bool) -> None:
    stage = Stage()
    for slot in range(10):
        stage.execute(slot)
    (sent,) = stage.ask(Read(5, "counter", b"?", linearizable=False, waits=waits, room_bytes=1)).send
    assert sent.message == Answer(5, known=False, body=b"", needed_bytes=2)
    (sent,) = stage.ask(Read(5, "counter", b"?", linearizable=False, waits=waits, room_bytes=2)).send
    assert sent.message.body == b"10"


def test_a_watch_stays_if_a_change_does_not_affect_it() -> None:
    stage = Stage()
    assert stage.ask(watching(5, b"nothing")) == NOTHING
    stage.execute(0)
    assert stage.handler.flush() == NOTHING


def watching(number: int, question: bytes = b"?") -> Read:
    """A watch."""
    return Read(number, "counter", question, linearizable=False, waits=True)


def test_the_oldest_watch_is_evicted_and_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.watches._WATCHER_COUNT", 3)
    stage = Stage()
    for number in range(3):
        assert stage.ask(watching(number)) == NOTHING
    assert stage.ask(watching(0)) == NOTHING, "a repeated watch counts as the newest"
    assert stage.ask(watching(3)) == Effects(send=(refused(1),))


def test_watches_are_limited_in_bytes() -> None:
    stage = Stage(waiting_bytes=10_000)
    stage.ask(watching(1))
    stage.ask(watching(2, b"?" * 5000))
    stage.ask(watching(2, b"?" * 5000))
    assert stage.ask(watching(3, b"?" * 5000)) == Effects(send=(refused(1), refused(2)))
    assert stage.ask(watching(4, b"?" * 10_000)) == Effects(send=(refused(3), refused(4)))


def test_an_old_watch_is_answered_without_a_change() -> None:
    stage = Stage()
    stage.follow()
    stage.ask(watching(1))
    assert stage.wait(1) == NOTHING
    stage.ask(watching(2))
    assert stage.wait(1) == Effects(send=(answered(b"", 1),))
    stage.execute(0)
    assert stage.handler.flush() == Effects(send=(answered(b"1", 2),))


def test_an_old_watch_is_refused_if_no_leader_is_known() -> None:
    stage = Stage()
    stage.ask(watching(1))
    assert stage.wait(2) == Effects(send=(refused(1),))


def test_a_restarted_node_keeps_its_machines_but_not_their_watches() -> None:
    machines = {"kv": new_store()}
    former, later = (Watchers(machines, 1000, CycleTime()) for _ in range(2))
    for watchers in (former, later):
        watchers.add(("c", 1), "kv", encode(Changes("a", 1)), 9)
        assert watchers.next_affected() is not None
    machines["kv"].execute(encode(Put("a", b"")))
    later.find_affected()
    assert [later.next_affected() is None for _ in range(2)] == [False, True]


def test_old_watches_are_answered_in_several_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.watches._LATE_COUNT", 2)
    stage = Stage()
    stage.lead()
    for number in range(3):
        stage.ask(watching(number))
    assert stage.wait(2) == Effects(send=(answered(b"", 0), answered(b"", 1)))
    assert stage.handler.flush() == Effects(send=(answered(b"", 2),))


def test_a_change_that_affects_many_watches_is_reported_over_several_cycles(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.requests.read_responses._CYCLE_BYTES", 4 * 1024 * 1024)
    stage = Stage()
    continuing = Effects(timers=(StartTimer(CONTINUE, 0.0),))
    body = b"1" * 1_500_000
    for number in range(4):
        stage.ask(watching(number, b"?" * 1_500_000))
    stage.execute(0)
    assert stage.handler.flush() == Effects(send=tuple(answered(body, number) for number in range(3))) + continuing
    assert stage.handler.handle("p1", Expired(CONTINUE)) == NOTHING
    assert stage.handler.flush() == Effects(send=(answered(body, 3),))
    for number in range(3):
        assert stage.handler.handle("c", watching(number, b"?" * 1_500_000)).send == (answered(body, number),)
    assert stage.handler.handle("c", watching(3)) == NOTHING, "this cycle has sent enough answers"
    assert stage.handler.flush() == continuing
    assert stage.handler.flush() == Effects(send=(answered(b"1", 3),))


def test_reads_that_wait_for_different_slots_are_answered_once_each() -> None:
    stage = Stage()
    stage.follow()
    stage.ask()
    stage.ask(Read(6, "counter", b"?", linearizable=True))
    first, second = FIRST_NUMBER + 1, FIRST_NUMBER + 2
    stage.handler.handle("p2", ReadIndexReply(first, 1))
    stage.handler.handle("p2", ReadIndexReply(second, 2))
    assert stage.execute(0).send == (answered(b"1"),)
    assert stage.execute(1).send == (answered(b"2", 6),)
    assert stage.execute(2).send == ()


def test_one_cycle_answers_watches_forwards_new_reads_and_refuses_old_ones() -> None:
    stage = Stage()
    stage.follow()
    stage.ask(fresh_read(2))
    stage.wait(4)
    stage.ask(watching(1))
    stage.time.milliseconds += 750
    stage.execute(0)
    sent = [type(send.message) for send in stage.ask(fresh_read(3)).send]
    assert sent == [Answer, ReadIndex, Answer]
