"""A leader that answers reads on the JSON channel."""

import json
from typing import Any

from msgspec.structs import replace

from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Elected, Expired, JsonRead, Message
from redpaxos.protocol.messages.log import Selection
from redpaxos.protocol.messages.reads import ConfirmLeader, LeaderConfirmed
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.json_reads import NEXT_READ, JsonReadHandler
from redpaxos.replica.requests.queries import QueryHandler
from tests.helpers.handlers import open_barrier
from tests.helpers.node_context import FIRST, context, empty_store, end_cycle

NO_LEADER = {"read": 1, "reason": "unknown: no leader is confirmed by a quorum, try later"}
TIMER = Expired(NEXT_READ)


class Leader:
    """The roles that a published read passes through, with a log of the given slots."""

    def __init__(self, *values: bytes, payload_bytes: int = 0) -> None:
        self.store = empty_store()
        self.time = CycleTime()
        node = replace(context(time=self.time), payload_limit=lambda: payload_bytes)
        self.cluster_id = node.cluster_id
        replica = Replica(LOG, self.store)
        self.queries = QueryHandler(node, replica.executor, 0)
        self.roles = RoleGroup("p1", [replica, self.queries, JsonReadHandler(node, self.store, open_barrier())])
        self.round = 0
        self.cycle(Elected(FIRST, 0))
        for slot, value in enumerate(values):
            self.cycle(Chosen(slot, FIRST, value))

    def cycle(self, message: Message, source: str = "p1") -> list[Any]:
        """Handle the message, and return what was published."""
        self.effects = end_cycle(self.store, self.roles, self.roles.handle(source, message))
        for send in self.effects.send:
            if isinstance(send.message, ConfirmLeader):
                self.round = send.message.number
        assert {reply.json_channel for reply in self.effects.announce} <= {"reply:me", "reply:other"}
        return [json.loads(reply.payload) for reply in self.effects.announce]

    def confirm(self) -> list[Any]:
        """Let a quorum confirm the latest round. One acceptor is not enough."""
        assert self.cycle(LeaderConfirmed(FIRST, self.round), "a1") == []
        return self.cycle(LeaderConfirmed(FIRST, self.round), "a2")

    def read(self, revision: int, request_id: str = "", limit: int = 0) -> Any:
        """Return the response to a read."""
        assert self.cycle(TIMER) == self.cycle(JsonRead(Selection(revision, limit), "me", request_id)) == []
        (answer,) = self.confirm()
        assert self.queries.is_idle
        return answer
