"""A leader proposes the appends of a chain only behind predecessors that it proposes as given."""

from msgspec.structs import replace

from redpaxos.protocol.messages.wire import Outcome, SubmitAppend
from redpaxos.protocol.values import Append
from tests.replica.requests.delay_leader import DelayLeader
from tests.replica.requests.stream_leader import StreamLeader, entries_of, places, to

A, B, C = (replace(to(name, 1, if_version=0, id=name), after=after) for name, after in [("a", ""), "ba", "cb"])


def outcomes(node, first, *successors):
    sent = node.receive(SubmitAppend(first, 1, 1, successors), "c")
    return {each.id: each.kind.name for each in sent if isinstance(each, Outcome)}


def test_a_chain_is_appended_in_order_and_once():
    node = StreamLeader()
    assert outcomes(node, A, B, C) == outcomes(node, A, B, C) == dict.fromkeys("abc", "DONE")
    assert places(node) == [("a", 1), ("b", 1), ("c", 1)]


def test_nothing_follows_a_conflict():
    node = StreamLeader()
    node.write(to("b", 0))
    assert outcomes(node, A, B, C) == {"a": "DONE", "b": "CONFLICT", "c": "NOT_DONE"}


def test_nothing_follows_an_id_that_is_in_use():
    node = StreamLeader()
    node.write(to("other", 0, id="a"))
    assert outcomes(node, A, B, C) == {"a": "DONE", "b": "NOT_DONE", "c": "NOT_DONE"}
    assert places(node) == [("other", 1)]


def test_nothing_follows_an_id_that_is_pending_for_another_append():
    node = StreamLeader()
    node.roles.handle("other", SubmitAppend(to("other", 0, id="a"), 1, 1))
    assert outcomes(node, A, B, C)["b"] == "NOT_DONE"


def test_the_repeats_behind_a_stop_are_reported_too():
    node = StreamLeader()
    node.write(A, replace(C, after=""))
    assert outcomes(node, A, B, C) == {"a": "DONE", "b": "NOT_DONE", "c": "DONE"}


def test_the_reported_repeats_have_a_limited_size():
    node = StreamLeader()
    for name in "abc":
        node.write(Append(name, (b'"%s"' % (b"x" * 600_000),)))
    assert outcomes(node, A, B, C) == {"a": "DONE", "b": "DONE", "c": "NOT_DONE"}


def test_nothing_follows_an_id_whose_delayed_value_is_being_released():
    node = DelayLeader()
    node.ask(id="b", value="delayed", delay_ms=1)
    node.hold_votes()
    node.tick(1)
    node.vote()
    assert outcomes(node, replace(B, after=""), C) == {"c": "NOT_DONE"}
    node.vote(until_idle=True)
    assert [(entry.id, entry.value) for entry in entries_of(node)] == [("b", b'"delayed"')]
