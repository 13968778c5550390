"""The status page's data names the roles of each node."""

import redpaxos
from redpaxos.actors import Acceptor, Learner, Proposer
from redpaxos.admin.overview import Observer
from tests.helpers.cluster import eventually


def roles(client):
    return {node["node"]: node["roles"] for node in Observer("test").overview(client)["nodes"]}


def test_a_node_has_all_roles_by_default(redpaxos_cluster):
    eventually(lambda: roles(redpaxos_cluster) == {"n1": ["proposer", "acceptor", "learner"]})


def test_an_actor_has_its_own_roles_and_a_silent_member_has_none(redpaxos_network):
    network = redpaxos_network
    for kind in (Acceptor, Proposer, Learner):
        kind.start(network, 1, [1, 2])
    wanted = {"a1": ["acceptor"], "a2": [], "l1": ["learner"], "p1": ["proposer", "learner"]}
    with redpaxos.connect(transport=network, cluster=network.cluster) as client:
        eventually(lambda: roles(client) == wanted)
