"""A leader that handles appends to streams."""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Propose
from redpaxos.protocol.slots.reading import entries_from
from redpaxos.protocol.values import Append, Part
from tests.helpers.node_context import end_cycle
from tests.replica.requests.append_leader import Leader

NOON = 1_800_000_000_000


class StreamLeader(Leader):
    """A leader whose wall clock stands at noon."""

    def __init__(self, **settings):
        super().__init__(**settings)
        self.context.time.unix_milliseconds = NOON

    def write(self, *actions):
        """Choose one slot with these actions."""
        self.receive(Propose(actions))
        while self.replica.backlog:
            end_cycle(self.store, self.roles, self.roles.work())


def to(stream, *values, if_version=None, id=""):
    """Return an append of these numbers to a stream."""
    texts = tuple(b"%d" % value for value in values)
    return Append(id, texts, len(values) > 1, parts=(Part(stream, len(values), if_version),))


def entries_of(node, revision=1):
    return entries_from(LOG, revision, 1 << 20, node.store)


def places(node, revision=1):
    return [(entry.stream, entry.version) for entry in entries_of(node, revision)]
