"""A leader that handles appends."""

import json

from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.messages.local import Expired, JsonCommands, Propose, StartCampaign
from redpaxos.protocol.messages.wire import Accept, Accepted, Outcome, Promise, SubmitAppend
from redpaxos.protocol.published.parsing import parse_request
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Upgrade
from redpaxos.replica.assembly import assemble_proposer
from redpaxos.replica.execution.purge import PURGE
from tests.helpers.node_context import FIRST, end_cycle, started
from tests.replica.requests.retention_node import Node


class Announcing(Node):
    """A proposer that records its announcements."""

    def __init__(self, **settings):
        self.announced = []
        super().__init__(assemble_proposer, "p1", **settings)

    def receive(self, message, source="p1"):
        effects = end_cycle(self.store, self.roles, self.roles.handle(source, message))
        self.announced += messages(effects)
        said = [send.message for send in effects.send]
        for accept in [one for one in said if isinstance(one, Accept)]:
            for acceptor in ("a1", "a2"):
                said += self.receive(Accepted(accept.ballot, accept.slot, accept.slot), acceptor)
        return said + self.receive(Expired(PURGE)) if PURGE in started(effects) else said


class Leader(Announcing):
    """The leader of a new cluster. Slot 0 has only the log's first `Upgrade`."""

    def __init__(self, release=RELEASE, **settings):
        super().__init__(**settings)
        self.context.releases.cluster = min(self.context.releases.cluster, release)
        self.receive(StartCampaign(ZERO))
        for acceptor in ("a1", "a2"):
            self.receive(Promise(FIRST, 0, END_SLOT, ()), acceptor)
        self.receive(Propose((Upgrade(release),)))

    def publish(self, *requests):
        """Publish requests in one cycle, and return the responses on their reply channels."""
        self.announced = []
        self.receive(published(*requests))
        return [text for channel, text in self.announced if channel.startswith("reply:")]

    def submit(self, append):
        (outcome,) = [one for one in self.receive(SubmitAppend(append, 1, 1), "c") if isinstance(one, Outcome)]
        return outcome


def messages(effects):
    announce = effects.announce
    return [(each.json_channel, json.loads(text)) for each in announce for text in (each.payload, *each.more)]


def published(*requests):
    proposals = [parse_request(json.dumps({"reply": "me"} | request).encode()) for request in requests]
    return JsonCommands(tuple(each.command for each in proposals), tuple(each.reply for each in proposals))
