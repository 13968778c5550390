"""An application that starts together with a new cluster is told to retry, and never gets a final rejection."""

import asyncio
from collections import Counter
from itertools import count

import pytest

import redpaxos
import redpaxos.asyncio
from tests.helpers.cluster import ACTORS, NODES, Cluster
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


async def take_orders(cluster, names):
    """Make 50 orders a second until one is committed, and count the outcomes of all calls."""
    outcomes = Counter()
    async with redpaxos.asyncio.connect(cluster.url, cluster=cluster.name, timeout=1) as client:

        async def attempt(call):
            try:
                await call
                outcomes["done"] += 1
            except redpaxos.NotDoneError, redpaxos.OutcomeUnknownError:
                outcomes["retry"] += 1

        # The cluster starts late, so that some calls time out at every moment of its start.
        async with asyncio.timeout(120), asyncio.TaskGroup() as calls:
            for number in count():
                if number == 50:
                    cluster.start(*names)
                if outcomes["done"]:
                    break
                other = (client.propose, client.lookup, lambda key: client.propose_many([key, key]))[number % 3]
                calls.create_task(attempt(client.propose("tea", stream=f"order/{number}", headers={"try": "1"})))
                calls.create_task(attempt(other(f"key-{number}")))
                await asyncio.sleep(0.02)
    return outcomes


@pytest.mark.parametrize(("layout", "member_count", "absent"), [(NODES, 3, ""), (NODES, 5, "n5"), (ACTORS, 3, "")])
def test_a_first_election_rejects_no_valid_call(tmp_path, layout, member_count, absent):
    members = [f"n{number + 1}" for number in range(member_count)]
    with RedisServer() as server, Cluster(server, tmp_path, members, layout=layout) as cluster:
        outcomes = asyncio.run(take_orders(cluster, [name for name in cluster.roles if name != absent]))
    assert outcomes["done"]
    assert outcomes["retry"]
