"""A leader that has begun to restore a backup."""

from redpaxos.paxos.machines.kv.messages import Restore, encode
from redpaxos.paxos.messages.local import Propose
from redpaxos.paxos.releases import APPEND_RELEASE
from redpaxos.paxos.values import Upgrade
from tests.paxos.requests.retention_node import leading


def restoring(release=APPEND_RELEASE, **settings):
    node = leading(**settings)
    node.receive(Propose((Upgrade(release),)))
    node.replica.executor.key_value.execute(encode(Restore("x", 0)))
    return node
