"""A client's engine with a clock that the test moves. The test sees what it sends, and plays the nodes."""

import math
from itertools import count
from random import Random

from redpaxos.channels.names import LEARNER_SUFFIX, Channels
from redpaxos.protocol.effects import PROPOSERS
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import Codec, Envelope, GroupMessage
from redpaxos.protocol.messages.wire import FindLeader, LeaderInfo
from redpaxos.protocol.settings import CALL_SETTINGS
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import Reply

MEMBERS = ("n1", "n2", "n3")
SEARCH = (PROPOSERS, FindLeader())
CODEC = Codec("test", b"")


class Rig:
    """The test harness, which also acts as the engine's transport."""

    def __init__(self, only_node="", settings=CALL_SETTINGS):
        self.now, self.due = 1000.0, math.inf
        self.release = RELEASE  # The cluster version that the nodes report.
        self.failure = None  # What publish() raises.
        self.engine = Engine(
            self, "test", "client-1", codec=CODEC, random=Random(1), only_node=only_node, settings=settings
        )
        self.engine.loop.on_failure = _raise
        self._sent, self._numbers = [], count(1)

    def publish(self, channel, payload):
        if self.failure is not None:
            raise self.failure
        (group_message,) = CODEC.decode(payload, channel).messages
        target = channel.partition(":from:")[0].removeprefix(Channels("test").outgoing("", "").partition(":from:")[0])
        self._sent.append((target.removesuffix(LEARNER_SUFFIX), group_message.message))

    def sent(self):
        """Return the targets and messages since the last call."""
        sent, self._sent = self._sent, []
        return sent

    def run_pass(self, *acts):
        self.due = self.engine.run_pass(self.now, acts)

    def start(self, work):
        """Start a coroutine, and return its reply."""
        task = Reply()
        self.run_pass(lambda: self.engine.loop.start(work, task))
        return task

    def receive(self, node, message, group=LOG):
        """Deliver a node's message."""
        self.receive_together(node, [message], group)

    def receive_together(self, node, messages, group=LOG):
        """Deliver a node's messages in one frame."""
        self.run_pass(self.delivery(node, messages, group))

    def delivery(self, node, messages, group=LOG):
        """Return a function for run_pass() that delivers a node's messages in one frame."""
        channel = Channels("test").outgoing("client-1", node)
        framed = tuple(GroupMessage(group, message) for message in messages)
        envelope = Envelope("test", node, "", "", 1, next(self._numbers), framed, offer=self.release)
        return lambda: self.engine.connection.receive(channel, CODEC.encode(envelope, channel))

    def names(self, node, leader, incarnation=1, members=()):
        """Let a node report which node it considers the leader."""
        self.receive(node, LeaderInfo(leader, incarnation, members))

    def wait(self, seconds):
        """Advance the clock, and run the loop whenever it is due."""
        until = self.now + seconds
        while self.now < until:
            self.now = min(self.due, until)
            self.run_pass()

    def wait_to_send(self):
        """Let time pass until the engine sends, and return how long that took."""
        began = self.now
        while not self._sent:
            assert self.due < began + 3600, "it sends nothing"
            self.now = self.due
            self.run_pass()
        return round(self.now - began, 6)


def _raise(error):
    raise error
