"""Test your program against a cluster, and your transport against the interface; see docs/testing-your-program.md.

The fixtures are in the pytest plugin, redpaxos/simulation/pytest_plugin.py.

cluster        nodes in this process, which a test can stop, start and cut off
network        a network for a test's actors
actor_errors   collects the exceptions of those actors
leftovers      stops the actors that are left when pytest exits
json_channels  publishes proposals for a cluster or network, and keeps the answers
entries        makes an entry without a cluster
fake_server    creates the fakeredis server of both
contract       the tests that every transport has to pass
deadlines      makes those tests fail instead of hanging
inbox          keeps what a transport delivers, and waits for it
"""

from redpaxos.testing.cluster import LocalCluster
from redpaxos.testing.entries import make_entry
from redpaxos.testing.network import LocalNetwork

__all__ = ["LocalCluster", "LocalNetwork", "make_entry"]
