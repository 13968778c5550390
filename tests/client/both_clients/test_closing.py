"""close() repeats its request until the cluster has released what the client holds, for a limited time."""

import pytest

from redpaxos import NotDoneError
from redpaxos.client import Client, thread_of
from redpaxos.rpc import thread
from redpaxos.rpc.futures import wait_for
from tests.helpers.cable import Cable
from tests.helpers.cluster import eventually

HOLDINGS = {
    "lock": lambda client: client.lock("job", ttl=600).acquire(),
    "permit": lambda client: client.semaphore("exports", 2, ttl=600).acquire(),
    "ephemeral key": lambda client: client.kv.put("worker", "up", ephemeral=True),
}
UNCONFIRMED = "did not confirm that this client closed"


class CountingCable(Cable):
    lost_count = 0

    def publish(self, channel, payload):
        self.lost_count += self.is_cut
        super().publish(channel, payload)


@pytest.fixture
def cable(hub):
    return CountingCable(hub)


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(thread, "CONFIRM_SECONDS", 60)


@pytest.mark.parametrize("hold", HOLDINGS.values(), ids=HOLDINGS)
def test_close_repeats_a_request_that_was_lost(cluster, cable, connect, threads, caplog, *, hold):
    other = connect()
    hold(cluster)
    cable.is_cut = True
    closing = threads.submit(cluster.close)
    eventually(lambda: cable.lost_count >= 3)
    assert other.kv.ls().items
    assert not closing.done()
    cable.is_cut = False
    closing.result(60)
    assert not other.kv.ls().items
    assert UNCONFIRMED not in caplog.text


def test_the_holder_is_notified_and_calls_fail_while_close_waits(cluster, cable, threads):
    lock = cluster.lock("job", ttl=600)
    lock.acquire()
    cable.is_cut = True
    closing = threads.submit(cluster.close)
    eventually(lambda: cable.lost_count >= 3)
    assert lock.lost.is_set()
    with pytest.raises(NotDoneError, match="closed"):
        cluster.kv.put("late", "")
    cable.is_cut = False
    closing.result(60)


def test_a_release_that_close_has_caused_is_confirmed_too(hub, cable, threads):
    client = Client(cable, "test")
    client.lock("given up", ttl=600).acquire()
    (holding,) = thread_of(client).locks.kept
    holding.future.wakers[holding.give_up] = None  # Like a holder that releases as soon as it is notified of the loss.
    cable.is_cut = True
    closing = threads.submit(client.close)
    eventually(lambda: cable.lost_count >= 5)
    cable.is_cut = False
    closing.result(60)
    with Client(Cable(hub), "test") as other:
        assert not other.lock("given up").locked()


def test_close_warns_if_no_confirmation_comes(cluster, cable, monkeypatch, caplog):
    monkeypatch.setattr(thread, "CONFIRM_SECONDS", 0.02)
    HOLDINGS["lock"](cluster)
    cable.is_cut = True
    cluster.close()
    assert caplog.text.count(UNCONFIRMED) == 1


def test_a_client_that_holds_nothing_needs_no_confirmation(cluster, cable, caplog):
    with cluster.lock("job"):
        cluster.kv.put("key", "")
    cable.is_cut = True
    cluster.close()
    assert UNCONFIRMED not in caplog.text


def test_a_client_that_is_collected_needs_no_confirmation(cable, caplog):
    client = Client(cable, "test")
    client.kv.put("worker", "up", ephemeral=True)
    ended = thread_of(client)._ended  # noqa: SLF001
    cable.is_cut = True
    with pytest.warns(ResourceWarning):
        del client
    assert wait_for(ended, 60)
    assert UNCONFIRMED not in caplog.text
