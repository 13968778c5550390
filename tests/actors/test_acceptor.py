"""An acceptor keeps its promises, and sends no vote that it has not stored."""

import threading
from queue import SimpleQueue

import fakeredis
import pytest

import redpaxos
from redpaxos.actors import (
    Accept,
    Accepted,
    Acceptor,
    Nack,
    Promise,
    Proposer,
    memory_network,
    redis_network,
)
from redpaxos.protocol.store.records import Voted
from redpaxos.storage.base import StorageError
from redpaxos.storage.memory import MemoryStorage
from tests.actors import subclasses
from tests.actors.subclasses import SECONDS, logging_to, scripted

network = subclasses.network
stop_all_leaves_no_thread = subclasses.stop_all_leaves_no_thread


def test_a_delayed_accept_keeps_its_sender_and_is_refused_after_a_higher_ballot(network):
    held, answers = SimpleQueue(), SimpleQueue()

    def hold_first_proposer(message, pass_on):
        if isinstance(message, Accept) and message.sender == "p1":
            held.put(lambda: pass_on(message))
        else:
            pass_on(message)

    scripted(Acceptor, hold_first_proposer).start(network, 1, [1])
    first = logging_to(answers, Proposer).start(network, 1, [1]).proxy().propose("blue", timeout=SECONDS)
    release = held.get(timeout=SECONDS)
    assert Proposer.start(network, 2, [1]).propose("red", timeout=SECONDS).mine
    release()
    while not isinstance(refusal := answers.get(timeout=SECONDS), Nack):
        assert not isinstance(refusal, Accepted)
    assert (refusal.sender, refusal.promised.node, first.get().value) == ("a1", "p2", "red")


def test_a_vote_that_cannot_be_stored_is_not_sent_and_fails_the_actor(network, monkeypatch):
    failures, answers = SimpleQueue(), SimpleQueue()
    write = MemoryStorage.write

    def fail_votes(store, records, *, sync):
        if any(isinstance(record, Voted) and record.group == "decree:value" for record in records):
            raise StorageError("the disk is full")
        write(store, records, sync=sync)

    class Watched(Acceptor):
        def on_failure(self, kind, error, traceback):
            failures.put(error)

    monkeypatch.setattr(MemoryStorage, "write", fail_votes)
    acceptor = Watched.start(network, 1, [1])
    proposer = logging_to(answers, Proposer).start(network, 1, [1])
    threading.Thread(target=pytest.raises, args=(redpaxos.RedpaxosError, proposer.propose, "blue")).start()
    assert "the disk is full" in str(failures.get(timeout=SECONDS))
    assert not acceptor.is_alive()
    proposer.stop()
    assert {type(answers.get()) for _ in range(answers.qsize())} == {Promise}


def test_a_directory_keeps_the_vote_and_allows_one_user_at_a_time(network, tmp_path):
    with Acceptor.start(network, 1, [1], data_dir=tmp_path), Proposer.start(network, 1, [1]) as proposer:
        proposer.propose("blue", timeout=SECONDS)
        with pytest.raises(redpaxos.NodeFailedError, match="cannot start"):
            Acceptor.start(memory_network(), 1, [1], data_dir=tmp_path)
    Acceptor.start(network, 1, [1], data_dir=tmp_path)
    assert Proposer.start(network, 2, [1]).propose("red", timeout=SECONDS).value == "blue"


@pytest.mark.parametrize(
    ("make_network", "count", "stopped"),
    [
        (memory_network, 3, [2]),
        (memory_network, 3, [0]),
        pytest.param(memory_network, 5, [0, 4], marks=pytest.mark.slow),
        pytest.param(lambda: redis_network(fakeredis.FakeRedis()), 3, [2], marks=pytest.mark.slow),
    ],
)
def test_a_minority_may_stop_as_soon_as_all_acceptors_have_started(make_network, count, stopped):
    network = make_network()
    acceptors = [Acceptor.start(network, number, range(count)) for number in range(count)]
    for number in stopped:
        acceptors[number].stop()
    assert Proposer.start(network, 1, acceptors).propose("blue", timeout=SECONDS).mine
