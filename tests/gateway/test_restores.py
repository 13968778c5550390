"""A gateway in front of a cluster into which a backup is being restored."""

import pytest
import redis

from redpaxos.protocol.messages.keys import Restore
from redpaxos.testing import LocalCluster
from tests.gateway.gateways import ThreadGateway

pytestmark = [pytest.mark.server, pytest.mark.slow]


@pytest.mark.parametrize("command", ["GET key", "INCR key", "LOCK door me 5000"])
def test_an_error_names_the_restore_and_a_retry_succeeds_after_it(command):
    with LocalCluster(transport="memory") as cluster, cluster.connect() as restorer:
        restorer.kv.call(Restore("backup", 0), 30)
        with ThreadGateway(cluster.connect, deadline_seconds=None) as gateway:
            client = gateway.redis()
            with pytest.raises(redis.ResponseError, match="a backup is being restored"):
                client.execute_command(*command.split())
            restorer.kv.call(Restore("backup", 1, is_last=True), 30)
            assert bool(client.execute_command(*command.split())) == (command != "GET key")
