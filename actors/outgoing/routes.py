"""Find the channel of a message, and whether it is published, handed to the node's other actor, or both."""

from msgspec import Struct

from redpaxos.channels.names import CLIENT_PREFIX, LEARNER_SUFFIX, OTHER_ACCEPTORS, Channels
from redpaxos.paxos.effects import ACCEPTORS, BROADCAST_TARGETS, THRIFTY_SUFFIX
from redpaxos.paxos.messages.reads import ConfirmLeader, LeaderConfirmed
from redpaxos.paxos.messages.wire import Accept, Accepted, Echo, Nack, ProbeReply, Promise, VotesPage

# What an acceptor answers. It goes to the proposer or learner of a node alone, and does not wake the acceptor there.
_ANSWERS = frozenset((Promise, Accepted, Nack, Echo, ProbeReply, VotesPage, LeaderConfirmed))
# What a leader asks of acceptors for each request. All else is rare, and has to reach also the acceptors that do not
# know the sender as a member.
_HANDED_OVER = frozenset((Accept, ConfirmLeader))


class Route(Struct, frozen=True, gc=False, cache_hash=True):
    """The way of a message. Messages with the same route share frames."""

    channel: str
    target: str
    is_for_client: bool = False
    # For an acceptor's answer: the name of the store that has asked, such as n1/log.
    addressee: str = ""
    is_published: bool = True
    is_handed_over: bool = False


def find_route(channels: Channels, node: str, target: str, kind: type, hands_over: bool) -> Route:
    """Return how a message of this type gets from `node` to `target`. Only with `hands_over` is any handed over."""
    is_for_client = target.startswith(CLIENT_PREFIX)
    # An acceptor answers one node. Its own node gets the answer directly, in place of a published one.
    if kind in _ANSWERS and target not in BROADCAST_TARGETS:
        is_own = hands_over and target == node
        channel = channels.outgoing(target + LEARNER_SUFFIX, node)
        return Route(channel, target, is_for_client, f"{target}/log", is_published=not is_own, is_handed_over=is_own)
    # A leader asks all acceptors. The others get a published frame, and its own gets the same frame directly.
    is_request_to_acceptors = target == ACCEPTORS and kind in _HANDED_OVER
    if hands_over and is_request_to_acceptors:
        return Route(channels.outgoing(OTHER_ACCEPTORS, node), target, is_handed_over=True)
    # A leader's own acceptor is the partner, so nothing has to be published.
    if hands_over and target == node + THRIFTY_SUFFIX:
        return Route(channels.outgoing(target, node), target, is_published=False, is_handed_over=True)
    return Route(channels.outgoing(target, node), target, is_for_client)
