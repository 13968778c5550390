"""Name the channels of a cluster.

The name of an internal channel contains its sender and its target, which is a node or an *audience* such as the
acceptors. A Redis ACL can therefore let each node publish only under its own name. The hash tag in braces keeps the
channels on one shard of a Redis Cluster. The number in the tag is always 0.

    target                          subscribers
    everyone                        all event loops
    acceptors, proposers, learners  those with that role
    acceptors/others                all acceptors except the sender's
    NAME                            one node or client
    NAME/desk                       that node's proposer or learner
    NAME/others                     that node's acceptor, for proposals sent only to a quorum
"""

import re
import reprlib

from redpaxos.protocol.effects import ACCEPTORS, BROADCAST_TARGETS, CLIENT_PREFIX
from redpaxos.protocol.errors import ConfigurationError, MalformedError

__all__ = ["CLIENT_PREFIX", "LEARNER_SUFFIX", "OTHER_ACCEPTORS", "Channels", "check_name"]

LEARNER_SUFFIX = "/desk"
"""Appended to a node's name to address its proposer or learner without waking its acceptor."""

OTHER_ACCEPTORS = f"{ACCEPTORS}/others"
"""The target that reaches every acceptor but the sender's own: an acceptor subscribes to it for each other member."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


def check_name(kind: str, name: str) -> str:
    """Return the name if it is valid for a cluster or node, or raise ConfigurationError."""
    if not isinstance(name, str):
        raise ConfigurationError(f"the name of a {kind} must be text, found {reprlib.repr(name)}")
    if not _NAME.fullmatch(name) or name in BROADCAST_TARGETS:
        reserved = ", ".join(sorted(BROADCAST_TARGETS))
        raise ConfigurationError(
            f"{kind} {name!r} is not a valid name: use 1 to 64 letters, digits, '.', '_' or '-', not {reserved}"
        )
    if kind != "cluster" and name.startswith(CLIENT_PREFIX):
        raise ConfigurationError(f"{kind} {name!r} is not a valid name: only clients' names begin with {CLIENT_PREFIX}")
    return name


class Channels:
    """The channels of one cluster."""

    def __init__(self, cluster: str) -> None:
        self._cluster = check_name("cluster", cluster)
        self._prefix = f"redpaxos:{{{cluster}.0}}"

    def outgoing(self, target: str, source: str) -> str:
        """Return the channel on which `source` publishes for an audience or a node."""
        return f"{self._prefix}:{target}:from:{source}"

    def incoming(self, target: str) -> str:
        """Return the pattern that matches the channels from all senders to this audience or node."""
        return f"{self._prefix}:{target}:from:*"

    def everything(self) -> str:
        """Return the pattern that matches all internal channels. A server without pattern subscriptions rejects it."""
        return f"{self._prefix}:*"

    def json_channel(self, name: str) -> str:
        """Return the full name of the given JSON channel."""
        return f"redpaxos:{self._cluster}:{name}"

    @staticmethod
    def sender(channel: str) -> str:
        """Return the sender in an internal channel's name. Raises MalformedError if the name has several senders."""
        source = channel.partition(":from:")[2]
        if ":" in source:
            # A Redis ACL that lets n1 publish on `*:from:n1` also allows `…:from:n2:from:n1`, which poses as n2.
            raise MalformedError("forged", f"{channel!r} names more than one sender")
        return source

    @staticmethod
    def sending_node(channel: str) -> str:
        """Return the node that sends on an internal channel.

        Raises MalformedError if the name is not a valid node name.
        """
        try:
            return check_name("node", Channels.sender(channel))
        except ConfigurationError as error:
            raise MalformedError("forged", "the frame's channel has a name that no node can have") from error
