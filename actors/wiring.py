"""Define what a node gives to an actor."""

from collections.abc import Callable
from random import Random
from typing import Any, Self

from msgspec import Struct

from redpaxos.actors.channels import Channels
from redpaxos.actors.incoming.inbox import Inbox
from redpaxos.actors.incoming.mailbox import Mailbox
from redpaxos.actors.storage.base import Storage
from redpaxos.actors.timers import Timers
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.membership import Membership
from redpaxos.paxos.messages.codec import Codec
from redpaxos.paxos.replica.replica import Replica
from redpaxos.transport.base import ServerStats, Transport

WAKE = "wake"
"""The message that tells an actor to look into its mailbox."""


class LogLine(str):
    """A line for the log, with the name of its event. Programs rely on the name, and people read the line."""

    event: str

    def __new__(cls, text: str, event: str = "other") -> Self:
        line = super().__new__(cls, text)
        line.event = event
        return line


def _do_nothing() -> None:
    """Ignore the event."""


def _ignore_restart(membership: Membership) -> None:
    """Do not restart the node."""


def _will_not_restart() -> bool:
    """Return False: the node does not restart in this process."""
    return False


def _drop_replica(replica: Replica) -> None:
    """Drop the replica, because no other incarnation follows."""


def _attach_nothing(inbox: Inbox) -> None:
    """Attach nothing, so that the inbox waits for messages alone."""


class Wiring(Struct):
    """Everything that an actor needs from outside, made in the composition root."""

    context: NodeContext
    channels: Channels
    codec: Codec
    storage: Storage
    transport: Transport
    timers: Timers
    random: Random
    # Returns milliseconds that measure only elapsed time on this node.
    clock: Callable[[], int]
    mailbox: Mailbox
    # Called with one line for each transition.
    trace: Callable[[str], None]
    # Called with one line for each warning, on any thread.
    warn: Callable[[str], None]
    # Called once with the reason when the actor has failed. The whole node has to stop then.
    failed: Callable[[BaseException], None]
    # The kinds of all actors on this node. Reports contain them, so that a reader knows how many reports to expect.
    actors: tuple[str, ...] = ()
    # Returns the state of the transport's servers, which reports pass on.
    servers: Callable[[], tuple[ServerStats, ...]] = tuple
    # Returns what reports say about the host.
    vitals: Callable[[], dict[str, Any]] = dict
    # Called first, on the actor's thread, to attach timers and a transport to its inbox.
    attach_inbox: Callable[[Inbox], None] = _attach_nothing
    # Called once when the actor has subscribed to its channels.
    begun: Callable[[], None] = _do_nothing
    # Called when the actor has ended, in order or by a failure, and uses its store no more.
    ended: Callable[[], None] = _do_nothing
    # Called when the node was asked to give up leadership and may stop, after its last messages were sent.
    retired: Callable[[], None] = _do_nothing
    # The log's replica of the previous incarnation, with its state in memory. The actor that takes it sets this to None.
    former: Replica | None = None
    # Returns whether the node restarts in this process as soon as the actor has ended.
    will_restart: Callable[[], bool] = _will_not_restart
    # Called with the log's replica after an orderly stop, when the store is closed.
    keep_for_restart: Callable[[Replica], None] = _drop_replica
    # Called when the node has to restart with these members, because they have changed, or because its state comes from other nodes.
    restart_with: Callable[[Membership], None] = _ignore_restart
