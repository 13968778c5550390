"""Check the responses of state machines: with the log, as histories of each key, and by their revisions."""

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.keys import KEY_VALUE, Get, KeyValueCommand, KeyValueQuestion, Put, encode
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Action, OpenSession, Operations
from redpaxos.simulation.checkers.facts import Group
from redpaxos.simulation.checkers.machine_histories import (
    store_history,
    unexplained_answer,
    wrong_execution,
    wrong_revision,
)
from redpaxos.simulation.checkers.recorded_request import Inconsistency, RecordedRequest
from redpaxos.simulation.checkers.reference_replica import ReferenceReplica
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, NodePlan, Plan, Request

MACHINES = {KEY_VALUE: KeyValue}
BALLOT = Ballot(1, "n1")
NAMES = ("n1", "n2", "n3")


def make_log(*commands: KeyValueCommand) -> Group:
    """Return a log with one session and these commands, one in each slot."""
    log = Group("log", ReferenceReplica(MACHINES))
    actions: list[Action] = [
        OpenSession("c1", 7, 1000),
        *(Operations(1, number, 0, KEY_VALUE, (encode(one),)) for number, one in enumerate(commands, start=1)),
    ]
    for number, action in enumerate(actions):
        slot = log.slot(number)
        slot.value, slot.chosen_at = encode_batch(BALLOT, (action,)), BALLOT
    log.execute()
    return log


def recorded(verb: str, asked: KeyValueCommand | KeyValueQuestion, body: bytes, *moments: int) -> RecordedRequest:
    """Return an answered request that began and ended at these moments."""
    request = Request(0.0, verb, KEY_VALUE, "id", encode(asked))
    return RecordedRequest("c1", request, moments[0], moments[1], OutcomeKind.DONE, (), body, chosen_through=3)


def text_of(inconsistency: Inconsistency | None) -> str:
    """Return the text of an inconsistency, which must exist."""
    assert inconsistency is not None
    return inconsistency.text


def test_a_fresh_answer_shows_earlier_results_and_a_stale_one_need_not() -> None:
    log = make_log(Put("k", b"1"), Put("k", b"2"))
    writes = [
        recorded("call", Put("k", b"%d" % number), log.reference.done[1, number].body, number * 10, number * 10 + 1)
        for number in (1, 2)
    ]
    store = KeyValue()
    store.execute(encode(Put("k", b"1")))
    old = store.query(encode(Get("k")))
    assert unexplained_answer([*writes, recorded("ask", Get("k"), old, 15, 30)], log, MACHINES) is None
    assert "after no slot from 3 on" in text_of(
        unexplained_answer([*writes, recorded("ask", Get("k"), old, 25, 30)], log, MACHINES)
    )
    assert unexplained_answer([*writes, recorded("ask-stale", Get("k"), old, 25, 30)], log, MACHINES) is None
    assert "was told" in text_of(
        unexplained_answer([*writes, recorded("ask-stale", Get("k"), b"nonsense", 25, 30)], log, MACHINES)
    )


def test_a_command_is_executed_at_most_as_often_as_it_was_sent() -> None:
    log = make_log(Put("k", b"1"), Put("k", b"1"))
    first, second = (
        recorded("call", Put("k", b"1"), log.reference.done[1, number].body, number * 10, number * 10 + 1)
        for number in (1, 2)
    )
    assert wrong_execution([first, second], log.reference) is None
    assert "was executed 2 times, but clients sent it 1 times" in text_of(wrong_execution([first], log.reference))
    second.outcome = OutcomeKind.NOT_DONE
    assert "but clients sent it 1 times" in text_of(wrong_execution([first, second], log.reference))
    second.outcome = None
    assert wrong_execution([first, second], log.reference) is None
    first.body = second.body = log.reference.done[1, 1].body[:-1] + b"\x09"
    assert "but no execution had this result" in text_of(wrong_execution([first, second], log.reference))


def test_revisions_of_writes_are_unique_and_rise() -> None:
    log = make_log(Put("a", b"1"), Put("b", b"2"))
    first, second = log.reference.done[1, 1].body, log.reference.done[1, 2].body
    assert (
        wrong_revision([recorded("call", Put("a", b"1"), first, 1, 2), recorded("call", Put("b", b"2"), second, 3, 4)])
        is None
    )
    assert "revision 1" in text_of(
        wrong_revision([recorded("call", Put("a", b"1"), first, 1, 2), recorded("call", Put("b", b"2"), first, 3, 4)])
    )
    assert "after" in text_of(
        wrong_revision([recorded("call", Put("a", b"1"), second, 1, 2), recorded("call", Put("b", b"2"), first, 3, 4)])
    )


def test_a_request_becomes_one_operation_on_each_key_that_it_concerns() -> None:
    log = make_log(Put("a", b"1", previous=True))
    history = store_history([recorded("call", Put("a", b"1", previous=True), log.reference.done[1, 1].body, 1, 2)])
    assert [(operation.key, operation.input, operation.output) for operation in history] == [
        ("a", ("put", "1"), 1),
        ("a", ("get",), (None, 0)),
    ]


def test_the_reference_replica_executes_a_repeated_operation_once() -> None:
    reference = ReferenceReplica(MACHINES)
    put = Operations(1, 1, 0, KEY_VALUE, (encode(Put("k", b"1")),))
    log = Group("log", reference)
    actions: list[Action] = [OpenSession("c1", 7, 1000), put, put]
    for number, action in enumerate(actions):
        log.slot(number).value, log.slot(number).chosen_at = encode_batch(BALLOT, (action,)), BALLOT
    _, executed = log.execute()
    assert [(done.slot, done.command) for done in executed] == [(1, put.bodies[0])]


def test_sessions_survive_the_crash_of_every_node_and_answer_once() -> None:
    requests = tuple(
        Request(0.5 + number * 0.1, "call", KEY_VALUE, f"{number}", encode(Put("k", b"%d" % number)))
        for number in range(10)
    )
    asks = tuple(
        Request(0.5 + number * 0.1, "ask", KEY_VALUE, f"{number}", encode(Get("k")), node="n3") for number in range(10)
    )
    plan = Plan(
        seed=1,
        nodes=tuple(map(NodePlan, NAMES)),
        members=NAMES,
        core=NAMES,
        clients=(ClientPlan("s1", requests, lane_count=3), ClientPlan("s2", asks)),
        faults=(Fault(0.8, "crash", NAMES, 0.1),),
        chaos_seconds=4.0,
    )
    result = run(plan=plan)
    assert result.violation is None, result.report()
    assert result.fired["crash of all"] == 1
    assert result.outcomes == {"DONE": 24}
