"""Three versions of a web application with embedded nodes are deployed forward and back, under load and kills.

The ledger has each call with its outcome. At the end the replicated class has to agree with it.
"""

import json
from collections import Counter
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPException
from itertools import count
from random import Random
from signal import SIGKILL, SIGTERM

import pytest

from redpaxos.admin.health import Health
from redpaxos.classes.replicated import NO_SUCH_METHOD
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.fleet import TIMEOUT_SECONDS, Fleet
from tests.helpers.load import working
from tests.helpers.servers import RedisServer
from tests.machine.office.v3 import Office

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

LATER_VERSIONS = (2, 3, 2, 1)
# How each host is stopped for a deployment. It is the leader at that moment.
ENDINGS = {"n1": SIGKILL, "n2": SIGTERM, "n3": SIGKILL}
SELLER_COUNT = 3
# How often a call with each outcome may be in the state.
ALLOWED_COUNTS = {"done": (1,), "unknown": (0, 1), "not done": (0,), "rejected": (0,)}


class Site:
    """The hosts of the application, by the names of their nodes, and the callers of its web interface."""

    def __init__(self, fleet, directory):
        self.fleet = fleet
        self._directory = directory
        self._hosts = {}
        # The entry "ready" of each node's latest host, which has its version and its port.
        self._ready = {}

    def start(self, version):
        """Start a host for each node, and return them when they are ready. A node stands by while its old host runs."""
        hosts = {}
        for node in MEMBERS:
            arguments = ("-m", "tests.machine.office.web", node, str(version), str(self._directory / node))
            (hosts[node],) = self.fleet.start(*arguments, awaits_ready=False)
        for host in hosts.values():
            self.fleet.await_entries("ready", host=host.number)
        return hosts

    def use(self, node, host):
        """Send the calls for a node to this host."""
        self._hosts[node] = host
        (self._ready[node],) = self.fleet.ledger.entries("ready", host=host.number)

    def end(self, node, signal):
        """End a node's host, which must not have ended by itself."""
        host = self._hosts[node]
        assert host.process.poll() is None
        host.signal_all(signal)
        host.process.wait(TIMEOUT_SECONDS)

    def sell(self, seller):
        """Sell tickets, scan earlier ones and read them, each time through any host and with all that it offers."""
        chance = Random(seller)
        sold = []
        for number in count():
            host = self._ready[chance.choice(MEMBERS)]
            order = f"{seller}-{number}"
            seat = {"seat": f"seat {order}"} if host.version > 1 and number % 2 else {}
            is_sold = self._call(host, "sell", order=order, **seat)
            if is_sold:
                sold.append(order)
                self._call(host, "scan", order=chance.choice(sold), scan=order)
                self._call(self._ready[chance.choice(MEMBERS)], "tickets_of", order=order)
            if host.version > 1:
                self._call(host, "tip", order=order)
            yield is_sold

    def visit(self):
        """Use a lock and a key through one host after the other."""
        while True:
            for node in MEMBERS:
                yield self._call(self._ready[node], "visit")

    def _call(self, host, method, **arguments):
        """Make a call, record it, and return whether it was done."""
        answer = post(host.port, method, arguments)
        if answer is None:
            return False
        self.fleet.ledger.record(method, arguments=arguments, **answer)
        return answer["outcome"] == "done"


def post(port, path, arguments):
    """Return a host's response, or None if the host is down and the request was not sent."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)) as connection:
        try:
            connection.request("POST", f"/{path}", json.dumps(arguments), {"Content-Type": "application/json"})
            return json.load(connection.getresponse())
        except ConnectionRefusedError:
            return None
        except (ConnectionError, HTTPException) as error:
            return {"outcome": "unknown", "result": repr(error)}


@pytest.fixture
def site(tmp_path):
    """Return a site without hosts. Its cluster has no nodes but those in the hosts."""
    with RedisServer() as server, closing(Fleet(Cluster(server, tmp_path), tmp_path, seed=1)) as fleet:
        yield Site(fleet, tmp_path)


def test_each_call_counts_once_while_three_versions_are_deployed_forward_and_back(site):
    """Starts 18 web servers, three at a time."""
    ledger = site.fleet.ledger

    def lead_and_work(node):
        eventually(lambda: client.transfer_lead(node), TIMEOUT_SECONDS)
        await_more(3)

    for node, host in site.start(1).items():
        site.use(node, host)
    with site.fleet.cluster.client() as client:
        client.kv.put("visits", "0", timeout=TIMEOUT_SECONDS)
        with working(site.visit, *(partial(site.sell, seller) for seller in range(SELLER_COUNT))) as await_more:
            for version in LATER_VERSIONS:
                successors = site.start(version)
                for node, signal in ENDINGS.items():
                    # So the old and the new version lead in alternation, each on what the other has written.
                    lead_and_work(node)
                    site.end(node, signal)
                    site.use(node, successors[node])
                    lead_and_work(node)
        for node in MEMBERS:
            site.end(node, SIGKILL)
        site.start(3)
        tickets, tips = client.machine("office").proxy(Office, timeout=TIMEOUT_SECONDS).books()
        visit_count = int(client.kv.get("visits").value)
        eventually(lambda: len(Health(client.status()).reports) == len(MEMBERS))

    require_each_call_counted_once(ledger, tickets, tips)
    require_answers_still_true(ledger, tickets, tips)
    require_only_new_calls_rejected(ledger)
    require_visits_counted(ledger, visit_count)
    assert {ticket.cents for sold in tickets.values() for ticket in sold} == {1000, 1190}
    assert any(ticket.seat for sold in tickets.values() for ticket in sold)
    assert ledger.entries("tip", outcome="done")
    assert ledger.entries(outcome="unknown")


def require_each_call_counted_once(ledger, tickets, tips):
    all_tickets = [ticket for sold in tickets.values() for ticket in sold]
    scans = Counter(scan for ticket in all_tickets for scan in ticket.scans)
    for call in ledger.entries("sell"):
        assert len(tickets.get(call.arguments["order"], [])) in ALLOWED_COUNTS[call.outcome], call
    for call in ledger.entries("tip"):
        assert len(tips.get(call.arguments["order"], [])) in ALLOWED_COUNTS[call.outcome], call
    for call in ledger.entries("scan"):
        assert scans[call.arguments["scan"]] in ALLOWED_COUNTS[call.outcome], call
    assert sorted(ticket.serial for ticket in all_tickets) == list(range(len(all_tickets)))


def require_answers_still_true(ledger, tickets, tips):
    for call in ledger.entries("sell", "tickets_of", outcome="done"):
        (ticket,) = tickets[call.arguments["order"]]
        (reported,) = call.result if call.kind == "tickets_of" else [call.result]
        assert (reported["id"], reported["serial"], reported["cents"]) == (
            str(ticket.id),
            ticket.serial,
            ticket.cents,
        ), call
    for call in ledger.entries("sell", outcome="done"):
        # The first version has no seats, and has changed such tickets since.
        assert tickets[call.arguments["order"]][0].seat == call.arguments.get("seat", ""), call
    for call in ledger.entries("scan", outcome="done"):
        assert tickets[call.arguments["order"]][0].scans[call.result - 1] == call.arguments["scan"], call
    for call in ledger.entries("tip", outcome="done"):
        assert str(tips[call.arguments["order"]][0]) == call.result, call


def require_only_new_calls_rejected(ledger):
    """Only the first version rejects calls: those with the method or the argument that it lacks."""
    rejected = ledger.entries(outcome="rejected")
    assert rejected
    for call in rejected:
        assert call.kind == "tip" or "seat" in call.arguments, call
        assert NO_SUCH_METHOD.reason in call.result, call


def require_visits_counted(ledger, visit_count):
    """One caller made all visits, so their numbers and the tokens of their locks rise."""
    numbers, tokens = zip(*(call.result for call in ledger.entries("visit", outcome="done")), strict=True)
    assert list(numbers) == sorted(set(numbers))
    assert list(tokens) == sorted(set(tokens))
    assert numbers[-1] <= visit_count <= len(ledger.entries("visit"))
