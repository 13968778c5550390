"""Which messages an event loop puts into its actor's inbox. These tests run the cycles themselves."""

import threading
from functools import partial
from queue import SimpleQueue

import pytest
from msgspec.structs import replace

from redpaxos.actors.interception import Interceptor
from redpaxos.actors.link import Link
from redpaxos.actors.local_reads import LocalReads
from redpaxos.actors.messages import receipt_of
from redpaxos.event_loop.cycles.acceptor import AcceptorLoop
from redpaxos.event_loop.incoming.mailbox import LocalDelivery
from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.local import Suspected
from redpaxos.protocol.messages.wire import Accept, Accepted, Decided, Nack, Prepare, ProbeReply, Promise, Vote
from tests.event_loop.stage import Stage
from tests.helpers.inbox import wait_until
from tests.paxos.consensus.proposers import loss_probe

BALLOT = Ballot(1, "n2")
HIGHER = Ballot(2, "n2")
ACCEPT = Accept(BALLOT, 5, b"tea", 0)
DIFFERENT = [
    Prepare(BALLOT, 0),
    Prepare(BALLOT, 5),
    Promise(BALLOT, 0, END_SLOT, ()),
    Promise(BALLOT, 0, END_SLOT, (Vote(0, BALLOT, b"tea"),)),
    ACCEPT,
    replace(ACCEPT, ballot=HIGHER),
    replace(ACCEPT, slot=6),
    replace(ACCEPT, value=b"pie"),
    Accepted(BALLOT, 5, 5),
    Accepted(BALLOT, 5, 6),
    Accepted(BALLOT, 5, 5, value_digest=1),
    Nack(BALLOT, HIGHER),
    Decided(BALLOT, 5, b"tea"),
    Decided(BALLOT, 5, b"pie"),
]


@pytest.fixture
def interceptor():
    diverts_log = threading.Event()
    diverts_log.set()
    return Interceptor("n1", "acceptor", Link("n1", (), LocalReads("test", "n1")), diverts_log, may_rejoin=False)


def new_stage(interceptor):
    return Stage(partial(interceptor.make_loop, AcceptorLoop))


def take_all(interceptor):
    return [receipt_of(interceptor.inbox.get().message) for _ in range(interceptor.inbox.qsize())]


def test_the_inbox_holds_one_copy_of_each_message_and_a_dropped_one_arrives_again(interceptor):
    stage = new_stage(interceptor)
    routes = [("n2", LOG), ("n3", LOG), ("n2", decree_group("value"))]
    for _ in range(2):
        for sender, group in routes * 3:
            stage.play(sender, *DIFFERENT, replace(ACCEPT, chosen_through=4), group=group)
        assert [receipt.original for receipt in take_all(interceptor)] == DIFFERENT * len(routes)


@pytest.mark.parametrize("event", ["restart", "suspicion"])
def test_a_queued_copy_that_will_be_discarded_does_not_keep_out_the_next(interceptor, event):
    stage = new_stage(interceptor)
    stage.play("n2", ACCEPT)
    if event == "restart":
        stage = new_stage(interceptor)
    else:
        stage.mailbox.put_local(LocalDelivery(LOG, Suspected("n2")))
    stage.play("n2", ACCEPT)
    for receipt in take_all(interceptor):
        receipt.deliver()
    stage.drain()
    assert stage.said.count(Accepted(BALLOT, 5, 5)) == 1


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_probe_for_a_loss_waits_only_for_the_messages_ahead_of_it(interceptor, is_dropped):
    def answers():
        stage.drain()
        return [type(message) for message in stage.said if isinstance(message, Accepted | ProbeReply)]

    stage = new_stage(interceptor)
    stage.play("n2", ACCEPT, loss_probe(), replace(ACCEPT, slot=6))
    receipt = receipt_of(interceptor.inbox.get().message)
    stage.play("n2", loss_probe())
    assert answers() == []
    if not is_dropped:
        receipt.deliver()
    interceptor.inbox.get()
    assert answers() == ([ProbeReply] if is_dropped else [Accepted, ProbeReply])


def test_a_probe_for_a_loss_waits_for_no_other_sender_or_group(interceptor):
    stage = new_stage(interceptor)
    stage.play("n3", ACCEPT)
    stage.play("n2", ACCEPT, group=decree_group("value"))
    interceptor.inbox.get()
    stage.play("n2", loss_probe())
    assert isinstance(stage.said[-1], ProbeReply)


def test_only_a_suspected_sender_is_remembered(interceptor):
    stage = new_stage(interceptor)
    stage.mailbox.put_local(LocalDelivery(LOG, Suspected("n3")))
    stage.play("n2", ACCEPT)
    (receipt,) = take_all(interceptor)
    receipt.deliver()
    stage.drain()
    assert list(stage.actor._suspicions) == ["n3"]  # noqa: SLF001


@pytest.fixture
def start_actor(interceptor, monkeypatch):
    """Yield a function that starts the actor's thread. A cycle that waits for it in vain makes the test time out."""
    monkeypatch.setattr("redpaxos.actors.interception._HANDOVER_SECONDS", 3600)
    stopped = threading.Event()
    threads = []

    def receive(on_receive):
        while message := interceptor.inbox.next_paxos_message(stopped.is_set):
            on_receive(receipt_of(message), stopped)

    def start(on_receive):
        threads.append(threading.Thread(target=receive, args=(on_receive,)))
        threads[0].start()
        wait_until(lambda: interceptor.inbox.activity().is_reading, "the actor waits for a message", 60)

    yield start
    stopped.set()
    interceptor.inbox.wake()
    threads[0].join()


def test_messages_that_are_passed_on_immediately_are_answered_in_the_same_cycle(interceptor, start_actor):
    stage = new_stage(interceptor)
    start_actor(lambda receipt, _: receipt.deliver())
    stage.put("n2", ACCEPT, replace(ACCEPT, slot=6))
    stage.actor.run()
    assert Accepted(BALLOT, 5, 6) in stage.said
    assert not stage.mailbox.is_due


def test_a_cycle_waits_neither_for_work_after_the_handover_nor_for_a_busy_actor(interceptor, start_actor):
    stage = new_stage(interceptor)
    start_actor(lambda receipt, stopped: (receipt.deliver(), stopped.wait()))
    stage.play("n2", ACCEPT)
    stage.play("n2", replace(ACCEPT, slot=6))
    assert [message for message in stage.said if isinstance(message, Accepted)] == [Accepted(BALLOT, 5, 5)]


@pytest.mark.parametrize("blocks", [False, True])
def test_a_held_message_lets_its_cycle_end_and_starts_another_later(interceptor, start_actor, monkeypatch, blocks):
    stage, held = new_stage(interceptor), SimpleQueue()
    if blocks:
        monkeypatch.setattr("redpaxos.actors.interception._HANDOVER_SECONDS", 0.001)
    start_actor(lambda receipt, stopped: (held.put(receipt), blocks and stopped.wait()))
    stage.play("n2", ACCEPT)
    held.get(timeout=60).deliver()
    assert stage.mailbox.is_due
    stage.actor.run()
    assert Accepted(BALLOT, 5, 5) in stage.said
