"""A leader that has begun to restore a backup."""

from redpaxos.protocol.messages.keys import Restore, encode
from tests.replica.requests.retention_node import leading


def restoring(**settings):
    node = leading(**settings)
    node.replica.executor.key_value.execute(encode(Restore("x", 0)))
    return node
