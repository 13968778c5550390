"""Which node a client reads from, and when it asks again."""

from redpaxos.protocol.messages.reads import Answer
from tests.rpc.rig import SEARCH, Rig


def asked(rig, *names):
    """Respond to the next search; each of `names` is a node and its leader.

    Return the node that the client then reads from, and the query.
    """
    rig.wait_to_send()
    assert rig.sent() == [SEARCH]
    for node, leader in names:
        rig.names(node, leader)
    rig.wait_to_send()
    ((target, read),) = rig.sent()
    return target, read


def test_every_second_wait_without_an_answer_goes_to_the_leader():
    rig = Rig()
    rig.start(rig.engine.reads.watch("kv", b"", "", 60.0))
    targets = [asked(rig, ("n3", "n1"), ("n1", "n1"))[0] for _ in range(4)]
    assert targets == ["n3", "n1", "n3", "n1"], "the node that answers fastest may be cut off"


def test_a_watch_that_a_node_refuses_asks_less_and_less_often():
    rig, pauses, numbers = Rig(), [], set()
    rig.start(rig.engine.reads.watch("kv", b"", "n1", 60.0))
    for _ in range(7):
        ((_, read),) = rig.sent()
        numbers.add(read.number)
        rig.receive("n1", Answer(read.number, False, b""))
        pauses.append(rig.wait_to_send())
    assert pauses == sorted(pauses)
    assert pauses[-1] > 20 * pauses[0] > 0
    assert len(numbers) == 1


def test_a_stale_read_switches_from_a_silent_node_to_the_leader_or_else_to_any_node():
    rig = Rig()
    task = rig.start(rig.engine.reads.ask("kv", b"", "stale", "", 10.0))
    assert asked(rig, ("n3", "n1"), ("n1", "n1"))[0] == "n3"
    assert asked(rig, ("n2", "n1"), ("n1", "n1"))[0] == "n1"
    target, read = asked(rig, ("n2", ""))
    rig.receive(target, Answer(read.number, True, b"old"))
    assert task.take() == b"old"
