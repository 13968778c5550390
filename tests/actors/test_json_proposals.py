"""A burst of proposals on the JSON channel delays nobody else, and its publisher is told what found no room."""

import json

from redpaxos.actors.incoming.json_queue import JsonQueue
from redpaxos.actors.proposer import ProposerActor
from redpaxos.actors.wiring import WAKE
from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.batch import decode_batch
from redpaxos.paxos.messages.wire import Accept, FindLeader, LeaderInfo
from tests.actors.stage import CHANNELS, Stage
from tests.actors.test_resigning import leading

TERM, NEXT_TERM = Ballot(1, "n1"), Ballot(3, "n1")


def publish(stage: Stage, count: int) -> None:
    """Publish proposals on the JSON channel, as a script in any language may do."""
    for number in range(count):
        stage.put_frame(CHANNELS.json_channel("propose"), b'{"value": %d, "id": "id-%d"}' % (number, number))


def rejected(stage: Stage) -> list[dict[str, str]]:
    """What was announced on the channel `rejected`."""
    published = [what for act, what in stage.journal if act == "publish" and isinstance(what, tuple)]
    return [json.loads(payload) for channel, payload in published if channel == CHANNELS.json_channel("rejected")]


def queue_of(*payloads: bytes, limit_bytes: int = 1_000_000) -> JsonQueue:
    """A queue with these proposals."""
    queue = JsonQueue(limit_bytes, lambda: None)
    for payload in payloads:
        queue.put(payload)
    return queue


def test_other_requests_are_answered_in_the_first_cycle_of_a_burst() -> None:
    stage = leading()
    stage.journal.clear()
    publish(stage, 5000)
    stage.put("client", FindLeader(), target="proposers", store="")
    stage.actor.on_receive(WAKE)
    assert [type(message) for message in stage.said].count(LeaderInfo) == 1
    assert sum(len(decode_batch(message.value).actions) for message in stage.said if isinstance(message, Accept)) < 500


def test_the_leader_proposes_a_burst_bit_by_bit_and_in_order() -> None:
    stage = leading()
    stage.journal.clear()
    publish(stage, 700)
    stage.drain()
    actions = [
        action
        for message in stage.said
        if isinstance(message, Accept)
        for action in decode_batch(message.value).actions
    ]
    assert [getattr(action, "id", "") for action in actions] == [f"id-{number}" for number in range(700)]


def test_the_publisher_of_too_many_proposals_is_told_that_the_cluster_is_overloaded() -> None:
    stage = leading()
    stage.journal.clear()
    publish(stage, 25_000)
    stage.drain()
    told = rejected(stage)
    assert {"reason": "unknown: overloaded, try later", "group": "log", "id": "id-24999"} in told
    assert told[-1] == {
        "reason": f"unknown: overloaded, try later; {5000 - len(told) + 1} more proposals found no room"
    }


def test_without_a_leader_every_node_tells_it() -> None:
    stage = Stage(ProposerActor)
    publish(stage, 11_000)
    stage.drain()
    assert {"reason": "unknown: overloaded, try later", "group": "log", "id": "id-10999"} in rejected(stage)


def test_a_proposal_that_waited_in_one_term_is_never_proposed_in_the_next() -> None:
    queue = queue_of(b"1", b"2", b"3")
    assert queue.next(TERM, 1) == [b"1"]
    queue.put(b"4")
    # Another leader may have got 2 and 3 chosen.
    assert queue.next(NEXT_TERM, 10) == [b"4"]
    assert queue.take_refused() == ([b"2", b"3"], 0)


def test_a_node_that_does_not_lead_keeps_nothing_waiting() -> None:
    queue = queue_of(b"1", b"2", b"3")
    assert (queue.next(None, 2), queue.has_work) == ([b"1", b"2"], False)
    assert queue.take_refused() == ([b"3"], 0)


def test_large_proposals_are_bounded_by_their_bytes_and_counted() -> None:
    queue = queue_of(*[b"x" * 100_000] * 20)
    assert queue.take_refused() == ([], 11)
    assert len(queue.next(None, 20)) == 9
    queue.put(b"small again")
    assert queue.has_work
    assert queue.next(None, 20) == [b"small again"]
