"""A proposer that handles delayed proposals, with a clock and votes that the test controls."""

import json

from redpaxos.paxos.consensus.majority_clock import MajorityClock
from redpaxos.protocol.messages.local import HEARTBEAT, Expired
from redpaxos.protocol.messages.wire import Accept, Accepted, ProbeReply
from redpaxos.protocol.published.parsing import parse_request
from redpaxos.replica.requests.delays import DelayHandler
from tests.helpers.node_context import FIRST, MEMBERS, end_cycle
from tests.replica.requests.append_leader import Announcing, Leader, messages

NOW = 1_800_000_000_000


class Delaying(Announcing):
    """A proposer that does not lead."""

    def __init__(self, **settings):
        self.unanswered = None
        super().__init__(**settings)
        self.delays = self.replica.executor.delays
        self.handler = self.roles.role(DelayHandler)
        self.set_clocks(NOW)

    def set_clocks(self, unix_milliseconds, members=MEMBERS, error_milliseconds=0):
        """Set this node's clock, and let these members report the same time, plus an error."""
        time = self.context.time
        time.milliseconds += 1
        time.unix_milliseconds = unix_milliseconds
        reading = unix_milliseconds + error_milliseconds
        for member in members:
            reply = ProbeReply(self.context.first_number + 1, False, FIRST, 0, 0, time.milliseconds, reading)
            self.roles.role(MajorityClock).handle(member, reply)

    def receive(self, message, source="p1"):
        effects = end_cycle(self.store, self.roles, self.roles.handle(source, message))
        while self.replica.backlog:
            effects += end_cycle(self.store, self.roles, self.roles.work())
        self.announced += messages(effects)
        said = [send.message for send in effects.send]
        accepts = [each for each in said if isinstance(each, Accept)]
        if self.unanswered is not None:
            self.unanswered += accepts
            return said
        return said + [each for vote in _votes_for(accepts) for each in self.receive(*vote)]

    def hold_votes(self):
        """From now on, let the acceptors vote only in vote()."""
        self.unanswered = []

    def vote(self, *, until_idle=False):
        """Choose the slots in flight, and return the replies."""
        accepts = self.unanswered
        self.unanswered = None if until_idle else []
        return self.replies_to(*_votes_for(accepts))

    def replies_to(self, *deliveries):
        self.announced = []
        for delivery in deliveries:
            self.receive(*delivery)
        return [text for channel, text in self.announced if channel.startswith("reply:")]

    def ask(self, **request):
        """Publish a request, and return the replies."""
        return self.replies_to((parsed(**request),))

    def tick(self, milliseconds=0):
        """Let time pass, and return the replies after the next heartbeat."""
        self.context.time.milliseconds += milliseconds
        self.context.time.unix_milliseconds += milliseconds
        return self.replies_to((Expired(HEARTBEAT),))

    def ids(self):
        return [command_id for _, command_id in self.read(1)]

    def rejections(self):
        return [text for channel, text in self.announced if channel == "rejected"]


class DelayLeader(Delaying, Leader):
    """The leader of a new cluster."""


def parsed(**request):
    return parse_request(json.dumps({"reply": "me"} | request).encode())


def _votes_for(accepts):
    return [(Accepted(each.ballot, each.slot, each.slot), name) for each in accepts for name in ("a1", "a2")]
