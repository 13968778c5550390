"""Pass messages through the check of a peer's store."""

import pytest
from msgspec.structs import replace

from redpaxos.paxos.membership.peers import EnvelopeRejectedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.members import first_members
from redpaxos.protocol.messages.codec import Envelope, GroupMessage
from redpaxos.protocol.messages.membership import StoreMismatch
from redpaxos.protocol.messages.wire import Accepted
from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.node_context import FIRST, MEMBERS

FOUNDERS = first_members(MEMBERS)
LATER = FOUNDERS.joined("a4", "store-of-a4", 1)
VOTE = Accepted(FIRST, 0, 0)
REJECTS_A1 = StoreMismatch("acceptor", "another", "store-of-a1")


def check(peers, source, *messages, **fields):
    group_messages = tuple(GroupMessage(LOG, message) for message in messages)
    envelope = Envelope(
        "demo", source, "acceptor", f"store-of-{source}", (2 << 32) + 7, 1, group_messages, FOUNDERS.quorum.fingerprint
    )
    return peers.check_envelope(
        f"demo:a1:from:{source}", replace(envelope, **{"release": RELEASE, "offer": RELEASE} | fields)
    )


def answer(peers, source, *messages, **fields):
    with pytest.raises(EnvelopeRejectedError) as rejected:
        check(peers, source, *messages, **fields)
    return rejected.value.answer
