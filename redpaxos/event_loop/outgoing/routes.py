"""Select a message's channel, and whether it is published, handed over to the node's other event loop, or both."""

from msgspec import Struct

from redpaxos.channels.names import CLIENT_PREFIX, LEARNER_SUFFIX, OTHER_ACCEPTORS, Channels
from redpaxos.protocol.effects import ACCEPTORS, BROADCAST_TARGETS, THRIFTY_SUFFIX
from redpaxos.protocol.messages.reads import ConfirmLeader, LeaderConfirmed
from redpaxos.protocol.messages.wire import Accept, Accepted, Echo, Nack, ProbeReply, Promise, VotesPage

# An acceptor's responses. They go only to a node's proposer or learner, and do not wake that node's acceptor.
_ANSWERS = frozenset((Promise, Accepted, Nack, Echo, ProbeReply, VotesPage, LeaderConfirmed))
# The messages that a leader sends to acceptors for each request. All others are rare, and must also reach acceptors
# that do not know the sender as a member.
_HANDED_OVER = frozenset((Accept, ConfirmLeader))


class Route(Struct, frozen=True, gc=False, cache_hash=True):
    """How a message is delivered. Messages with the same route share frames."""

    channel: str
    target: str
    is_for_client: bool = False
    # For an acceptor's response: the name of the requesting store, such as n1/log.
    addressee: str = ""
    is_published: bool = True
    is_handed_over: bool = False


def find_route(channels: Channels, node: str, target: str, kind: type, hands_over: bool) -> Route:
    """Return the route from `node` to `target` for this message type. Hand-over is used only if `hands_over` is set."""
    is_for_client = target.startswith(CLIENT_PREFIX)
    # An acceptor responds to one node. Its own node receives the response directly, and nothing is published.
    if kind in _ANSWERS and target not in BROADCAST_TARGETS:
        is_own = hands_over and target == node
        channel = channels.outgoing(target + LEARNER_SUFFIX, node)
        return Route(channel, target, is_for_client, f"{target}/log", is_published=not is_own, is_handed_over=is_own)
    # A leader's request to all acceptors is published for the others, and handed over to the local acceptor.
    is_request_to_acceptors = target == ACCEPTORS and kind in _HANDED_OVER
    if hands_over and is_request_to_acceptors:
        return Route(channels.outgoing(OTHER_ACCEPTORS, node), target, is_handed_over=True)
    # The target is the leader's local acceptor, as part of its thrifty quorum, so nothing is published.
    if hands_over and target == node + THRIFTY_SUFFIX:
        return Route(channels.outgoing(target, node), target, is_published=False, is_handed_over=True)
    return Route(channels.outgoing(target, node), target, is_for_client)
