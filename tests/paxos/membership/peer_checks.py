"""Pass messages through the check of a peer's store."""

import pytest
from msgspec.structs import replace

from redpaxos.paxos.groups import LOG
from redpaxos.paxos.members import first_members
from redpaxos.paxos.membership.peers import EnvelopeRejectedError
from redpaxos.paxos.messages.codec import Envelope, GroupMessage
from redpaxos.paxos.messages.membership import StoreMismatch
from redpaxos.paxos.messages.wire import Accepted
from redpaxos.paxos.storage.formats import RELEASE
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
