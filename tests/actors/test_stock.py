"""Only a subclass pays for passing its Paxos messages through the inbox."""

import pytest

from redpaxos.actors import Acceptor, Proposer, redis_network
from redpaxos.actors.inbox import Inbox
from redpaxos.event_loop.fast_path.entrance import Entrance
from tests.actors import subclasses
from tests.actors.subclasses import SECONDS

stop_all_leaves_no_thread = subclasses.stop_all_leaves_no_thread
pytestmark = pytest.mark.server


class Own(Acceptor):
    pass


@pytest.mark.parametrize(("kind", "is_diverted"), [(Acceptor, False), (Own, True)])
def test_a_stock_actor_takes_the_fast_path_and_a_subclass_its_inbox(
    redis_server, tmp_path, monkeypatch, kind, is_diverted
):
    diverted, offered = [], []
    put, offer = Inbox.put_from_network, Entrance.offer
    monkeypatch.setattr(Inbox, "put_from_network", lambda *given: diverted.append(given[1]) or put(*given))
    monkeypatch.setattr(Entrance, "offer", lambda *given: offered.append(given[1]) or offer(*given))
    network = redis_network(redis_server.url, cluster="stock")
    acceptor = kind.start(network, 1, [1], data_dir=tmp_path / "a1")
    proposer = Proposer.start(network, 1, [1], data_dir=tmp_path / "p1")
    with acceptor, proposer:
        for number in range(20):
            assert proposer.proxy().append(number, timeout=SECONDS).get().value == number
    assert bool(diverted) == is_diverted
    assert any(channel.endswith(":from:p1") and "acceptors" in channel for channel in offered) != is_diverted
