"""A proposer needs a real majority, retries, and explains a missing quorum."""

import random
import threading
from queue import SimpleQueue

import pykka
import pytest

import redpaxos
from redpaxos.actors import (
    Accept,
    Acceptor,
    Learner,
    Proposer,
)
from redpaxos.event_loop.incoming.mailbox import LocalDelivery
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Suspected
from tests.actors import subclasses
from tests.actors.subclasses import SECONDS, THREE, logging_to, scripted

network = subclasses.network
stop_all_leaves_no_thread = subclasses.stop_all_leaves_no_thread


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_proposers_agree_while_every_actor_drops_duplicates_and_replays(network, seed):
    def unreliable(role, number):
        chance = random.Random(f"{seed}{role.role}{number}")
        history = []

        def receive(message, pass_on):
            history.append(message)
            for each in chance.choices(history, k=2) + [message] * chance.randrange(3):
                pass_on(each)

        return scripted(role, receive).start(network, number, THREE)

    for number in THREE:
        unreliable(Acceptor, number)
    learner = unreliable(Learner, 1)
    proposers = [unreliable(Proposer, number).proxy() for number in THREE]
    decisions = pykka.get_all([each.propose(number, timeout=120) for number, each in enumerate(proposers)])
    assert {decision.value for decision in decisions} == {learner.value(timeout=SECONDS)}
    assert sum(decision.mine for decision in decisions) == 1


def test_a_repeated_promise_does_not_make_a_majority(network):
    received = SimpleQueue()
    repeating = scripted(Proposer, lambda message, pass_on: (pass_on(message), pass_on(message)))
    logging_to(received, Acceptor).start(network, 1, THREE)
    for number in (2, 3):
        scripted(Acceptor, lambda *_: None).start(network, number, THREE)
    with pytest.raises((redpaxos.NotDoneError, redpaxos.OutcomeUnknownError)):
        repeating.start(network, 1, THREE).propose("blue", timeout=0.3)
    assert Accept not in {type(received.get()) for _ in range(received.qsize())}


def test_a_promise_that_was_delayed_past_a_suspicion_of_its_sender_does_not_count(network):
    held, received = SimpleQueue(), SimpleQueue()
    logging_to(received, Acceptor).start(network, 1, [1])
    proposer = scripted(Proposer, lambda message, pass_on: held.put((message, pass_on))).start(network, 1, [1])
    threading.Thread(target=pytest.raises, args=(redpaxos.RedpaxosError, proposer.propose, "blue")).start()
    promise, pass_on = held.get(timeout=SECONDS)
    (host,) = network._paxos_roster.nodes["p1"]._incarnation._hosts  # noqa: SLF001
    host.mailbox.put_local(LocalDelivery(LOG, Suspected("a1")))
    proposer.report()
    pass_on(promise)
    # The second report comes after the end of the cycle that would have sent an Accept.
    proposer.report()
    proposer.report()
    assert Proposer.start(network, 2, [1]).propose("red", timeout=SECONDS).mine
    messages = [received.get() for _ in range(received.qsize())]
    assert {message.value for message in messages if isinstance(message, Accept)} == {"red"}


def test_the_accept_of_an_append_can_be_dropped_and_is_sent_again(network):
    dropped = SimpleQueue()

    def receive(message, pass_on):
        if isinstance(message, Accept) and message.value == ["tea"] and dropped.empty():
            dropped.put(message)
        else:
            pass_on(message)

    scripted(Acceptor, receive).start(network, 1, [1])
    assert Proposer.start(network, 1, [1]).append("tea", timeout=SECONDS).revision == 1
    message = dropped.get_nowait()
    assert (message.sender, message.decree) == ("p1", "")


def test_a_retry_with_the_same_id_counts_once(network):
    Acceptor.start(network, 1, [1])
    proposer = Proposer.start(network, 1, [1])
    assert [proposer.append("tea", id="one", timeout=SECONDS).revision for _ in range(2)] == [1, 1]
    assert [proposer.propose("blue", id="two", timeout=SECONDS).mine for _ in range(2)] == [True, True]


@pytest.mark.slow
@pytest.mark.parametrize("method", ["propose", "append"])
def test_an_error_without_a_quorum_names_the_missing_acceptors(network, method):
    Acceptor.start(network, 1, THREE)
    with pytest.raises((redpaxos.NotDoneError, redpaxos.OutcomeUnknownError), match="not running: a2, a3") as raised:
        getattr(Proposer.start(network, 1, THREE), method)("blue")
    assert "redpaxos status" not in str(raised.value)


def test_only_a_caller_that_has_chosen_a_timeout_waits_for_a_quorum(network, monkeypatch):
    waits = []

    async def give_up(retries, group, refusal, *_):
        waits.append(group)
        raise refusal

    def is_retried(write, **options):
        waits.clear()
        with pytest.raises(redpaxos.NotDoneError, match="no quorum"):
            write("tea", **options)
        return bool(waits)

    monkeypatch.setattr("redpaxos.rpc.retries.Retries._await_retry", give_up)
    proposer = Proposer.start(network, 1, THREE, settings={"request_timeout_seconds": 0.02})
    assert [is_retried(proposer.append), is_retried(proposer.append, timeout=10.0)] == [False, True]
    for options in ({}, {"timeout": 10.0}, {"env": {"REDPAXOS_TIMEOUT": "10"}}):
        with redpaxos.connect(transport=network, cluster=network.cluster, **options) as client:
            assert is_retried(client.propose) == bool(options)
