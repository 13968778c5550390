"""In a browser, the headline of the status page stays true through outages."""

from contextlib import suppress
from threading import Event

import pytest

import redpaxos
from redpaxos.actors import Accept, Acceptor, Learner, Proposer
from redpaxos.errors import RedpaxosError
from tests.helpers.browser import tabs_of
from tests.helpers.cluster import ACTORS, Cluster, eventually
from tests.helpers.monitored_nodes import address_of
from tests.helpers.servers import RedisServer, free_port

pytestmark = [pytest.mark.slow, pytest.mark.needs("chromium")]

HTTP = ("--http", "127.0.0.1:0")
# A headless browser has no background tabs.
HIDE = """() => {
  Object.defineProperty(document, "hidden", { value: true });
  document.dispatchEvent(new Event("visibilitychange"));
}"""


@pytest.fixture
def redpaxos_transport():
    return "memory"


def await_verdict(tabs, tone, headline):
    for tab in tabs:
        tab.await_text(f"#verdict.{tone} #headline", headline)
        assert tab.page.title().startswith(headline)


def await_health(tabs):
    """A busy machine may cause a warning about its disk."""
    for tab in tabs:
        tab.await_text("#verdict:not(.bad) #headline", "Healthy")


def losses(tab):
    """Return the nodes and the text of each warning about a lost connection. The causes may differ."""
    lines = [line.partition(": ") for line in tab.texts("#warnings li") if "lost a connection to Redis" in line]
    return [(nodes.split(", "), text) for nodes, _, text in lines]


def test_writes_have_stopped_while_two_of_three_acceptors_drop_accept(browser, redpaxos_network):
    drops = Event()

    class Dropping(Acceptor):
        def on_receive(self, message):
            if not (drops.is_set() and isinstance(message, Accept)):
                super().on_receive(message)

    network = redpaxos_network
    address = f"127.0.0.1:{free_port()}"
    for kind, number in ((Acceptor, 1), (Dropping, 2), (Dropping, 3), (Proposer, 1)):
        kind.start(network, number, [1, 2, 3], settings={"hung_actor_seconds": 1})
    Learner.start(network, 1, [1, 2, 3], settings={"hung_actor_seconds": 1}, http=address)
    with redpaxos.connect(transport=network, cluster=network.cluster, timeout=60) as client:
        client.propose("before")
        with tabs_of(browser, address) as tabs:
            await_health(tabs)
            drops.set()
            with suppress(RedpaxosError):
                client.propose("during", timeout=0.2)
            await_verdict(tabs, "bad", "Writes have stopped")
            for tab in tabs:
                assert "the log is stalled" in tab.text("#line")
            drops.clear()
            await_health(tabs)


@pytest.mark.server
@pytest.mark.processes
def test_killed_actors_keep_their_cards_and_no_table_vanishes_without_a_quorum(browser, redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, name="killed", layout=ACTORS) as cluster, cluster.client() as client:
        cluster.start(options=HTTP)
        client.consumer("billing").run(print, follow=False)
        with tabs_of(browser, address_of(cluster, "n1")) as tabs:
            for tab in tabs:
                tab.await_text("#consumers", "billing")
            follower = min({"p1", "p2"} - {cluster.leader(client)})
            cluster.kill(follower, "l1")
            for tab in tabs:
                for name in (follower, "l1"):
                    tab.await_text(f'#nodes .bad[data-name="{name}"]', "no response")
            cluster.kill("n2", "n3")
            await_verdict(tabs, "bad", "Writes have stopped")
            tabs[0].page.reload()  # A page that has never seen the consumers has the notes too.
            for tab in tabs:
                tab.await_text("#line", "no quorum")
                tab.await_text("#work > p", "Consumers and queues cannot be listed")
                assert "Locks cannot be listed" in tab.text("#locks > p")
                assert tab.texts("#nodes h3 b") == tab.texts("#log td:first-child") == sorted(cluster.roles)
            assert tabs[1].text("#consumers.stale h3") == "billing"


@pytest.mark.server
@pytest.mark.processes
def test_a_loss_of_redis_is_named_and_equal_warnings_of_its_nodes_are_one_line(browser, tmp_path):
    with RedisServer() as server, Cluster(server, tmp_path) as cluster:
        cluster.start(options=HTTP)
        with tabs_of(browser, address_of(cluster, "n1")) as tabs:
            await_health(tabs)
            server.kill()
            await_verdict(tabs, "bad", "No connection to Redis")
            for tab in tabs:
                tab.await_text("#line", "cannot reach Redis")
                assert ("another node" in tab.text("#line"), tab.tone("main")) == (False, "stale")
            server.start()
            await_health(tabs)
            for tab in tabs:
                eventually(lambda tab=tab: {node for nodes, _ in losses(tab) for node in nodes} == set(cluster.members))
                texts = [text for _, text in losses(tab)]
                assert len(texts) == len(set(texts))


@pytest.mark.server
@pytest.mark.processes
def test_a_hidden_tab_follows_the_loss_of_its_node_and_says_so_in_plain_words(browser, redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ["n1"], "hidden") as cluster:
        cluster.start(options=HTTP)
        eventually(lambda: address_of(cluster, "n1"))
        address = address_of(cluster, "n1")
        with tabs_of(browser, address) as tabs:
            await_health(tabs)
            for tab in tabs:
                tab.page.evaluate(HIDE)
            cluster.kill("n1")
            await_verdict(tabs, "bad", "No status from this node")
            for tab in tabs:
                assert tab.text("#line").startswith(f"The node at {address} is down or unreachable. ")
