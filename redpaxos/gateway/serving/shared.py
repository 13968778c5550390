"""The components that all connections of a gateway share."""

from redpaxos.client import Client
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.data.commits import Commits
from redpaxos.gateway.data.lock_groups import LockGroups
from redpaxos.gateway.data.locks import FairLocks
from redpaxos.gateway.data.messages import MessageWatch
from redpaxos.gateway.data.ordering import OrderedStore
from redpaxos.gateway.data.scripts import Scripts
from redpaxos.gateway.embedded_redis.batches import EmbeddedRedis
from redpaxos.gateway.users import Logins, User


class GatewayParts:
    """The components of one gateway. Only its event loop may use them."""

    def __init__(
        self, client: Client, redis_program: str, users: dict[bytes, User], deadline_seconds: float | None = None
    ) -> None:
        self.deadline_seconds = deadline_seconds  # None lets each connection's library decide.
        self.counts = GatewayCounts()
        self.logins = Logins(users)
        self.store = OrderedStore(client)
        self.embedded_redis = EmbeddedRedis(redis_program, self.counts)
        self.commits = Commits(self.store, self.embedded_redis, self.counts)
        self.scripts = Scripts(self.store, self.embedded_redis)
        self.messages = MessageWatch(self.store)
        self.locks = FairLocks(self.store)
        self.lock_groups = LockGroups(self.store, self.locks)
