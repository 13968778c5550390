"""Send a client's messages, and pass each answer to the task that waits for it."""

import math
from collections import Counter
from collections.abc import Callable, Hashable
from itertools import count
from random import Random
from typing import TypeAlias

from redpaxos.channels.names import CLIENT_PREFIX, LEARNER_SUFFIX, Channels
from redpaxos.channels.sequence_numbers import DuplicateFilter
from redpaxos.errors import CHECK_NAME_AND_SECRET, NotDoneError, OtherClusterError, OutcomeUnknownError, RejectedError
from redpaxos.paxos.effects import BROADCAST_TARGETS
from redpaxos.paxos.errors import MalformedError
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.codec import Codec, Envelope, Letter
from redpaxos.paxos.messages.membership import RegisterStore
from redpaxos.paxos.messages.wire import (
    AskReport,
    CallDeclined,
    FindLeader,
    LeaderInfo,
    LeadershipTransferred,
    Outcome,
    Query,
    Report,
    Results,
    Submit,
    TransferLeadership,
    WireMessage,
)
from redpaxos.paxos.storage.cluster_id import ID_RELEASE, is_cluster_id
from redpaxos.paxos.storage.releases import RELEASE
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.loop import Loop
from redpaxos.text import printable
from redpaxos.transport.base import PayloadTooLargeError, Transport, TransportClosedError, TransportDownError, TransportError

Heard: TypeAlias = tuple[str, WireMessage]
"""An answer with the node that sent it."""
Listener: TypeAlias = Callable[[str, WireMessage], object]

PAUSE_SECONDS = 0.05
"""The pause after a message could not be sent."""

LEADERS, RESULTS, _REPORTS = "leaders", "results", "reports"
_TOPICS: dict[type, str] = {
    FindLeader: LEADERS,
    LeaderInfo: LEADERS,
    Results: RESULTS,
    CallDeclined: RESULTS,
    AskReport: _REPORTS,
    Report: _REPORTS,
    RegisterStore: _REPORTS,
}


class Connection:
    """A client's connection to the cluster. The owner of the transport passes the payloads of `channel` to hear()."""

    def __init__(self, loop: Loop, transport: Transport, cluster: str, name: str, *, codec: Codec, random: Random) -> None:
        self.loop, self.name, self.random = loop, name, random
        self.channel = Channels(cluster).incoming(name)
        self.numbers = count(random.getrandbits(48))  # For questions and attempts; each is used once.
        self.release = 1  # The cluster's release by the last answer, if this client has that release.
        self.cluster_id = ""  # The only cluster that the client trusts, once it was given or has heard an id.
        # Another cluster that has answered since its own last did: when it first did, and its id if it has one.
        self.other_cluster: tuple[float, str] | None = None
        self.seen_slot = 0  # Every answer that this client got, in any session, reflects slots below this one only.
        self.refused: Counter[str] = Counter()  # The number of refused frames, by kind.
        self.last_error = ""  # Why the last frame could not be sent; empty if it was sent.
        self._transport, self._codec, self._cluster = transport, codec, cluster
        self._channels = Channels(cluster)
        self._incarnation = random.getrandbits(60)
        self._sent_count: dict[str, int] = {}
        # Drops frames that the network repeats, so that no answer counts twice.
        self._duplicate_filter = DuplicateFilter()
        self._listeners: dict[Hashable, dict[Listener, None]] = {}

    async def ask(
        self,
        target: str,
        message: WireMessage,
        deadline: float,
        *,
        group: str = LOG,
        accept: Listener | None = None,
        repeat_seconds: float = math.inf,
        on_sent: Callable[[], object] | None = None,
    ) -> Heard | None:
        """Send a message, and return the first answer, or the first that `accept` returns true for; None at the deadline.

        A message that could not be sent is sent again soon, and any other after `repeat_seconds`. Without a target, this only listens.
        `on_sent` is called whenever the message may have left.
        """
        loop, topic = self.loop, topic_of(group, message)
        heard: Reply[Heard] = Reply()

        def hear(source: str, answer: WireMessage) -> None:
            if not heard.outcomes and (accept is None or accept(source, answer)):
                heard.finish((source, answer))

        self.listen(topic, hear)
        try:
            while loop.now < deadline:
                if (is_sent := not target or self.send(target, group, message)) and on_sent is not None:
                    on_sent()
                if await loop.wait(heard, min(deadline, loop.now + (repeat_seconds if is_sent else PAUSE_SECONDS))):
                    return heard.take()
            return None
        finally:
            self.stop_listening(topic, hear)

    def send(self, target: str, group: str, message: WireMessage) -> bool:
        """Publish a message. Returns False if it has certainly not left. Raises RejectedError if the target's name is not text."""
        is_report = type(message) is AskReport
        channel = self._channels.outgoing(target if is_report or target in BROADCAST_TARGETS else target + LEARNER_SUFFIX, self.name)
        # Every node understands how a client looks for it.
        if is_report or type(message) is FindLeader:
            release = 1
        else:
            # An older node would carry out the request without a look at the id.
            release = ID_RELEASE if self.cluster_id and self.release < ID_RELEASE else self.release
        sequence = self._sent_count[channel] = self._sent_count.get(channel, 0) + 1
        letters = (Letter(group, message),)
        envelope = Envelope(
            self._cluster, self.name, "", "", self._incarnation, sequence, letters, release=release, cluster_id=self.cluster_id
        )
        try:
            channel.encode()  # Some transports do not check the name.
            self._transport.publish(channel, self._codec.encode(envelope, channel))
        except UnicodeEncodeError as error:
            raise RejectedError(f"{error.object!a} is not valid text: it cannot be encoded as UTF-8") from error
        except TransportError as error:
            self.last_error = str(error)
            return not isinstance(error, TransportDownError | TransportClosedError | PayloadTooLargeError)
        self.last_error = ""
        return True

    def why_silent(self) -> str:
        """Return why there is no answer: the last error of the transport, or else what to check."""
        if self.other_cluster is not None and not self.last_error:
            other = f"the id {self.other_cluster[1]}" if self.other_cluster[1] else "no id"
            return (
                f"only another cluster of this name answers, which has {other}, and this client belongs to {self.cluster_id}; "
                "if its disks were emptied or a backup was restored, connect again or restart the program, without the former id"
            )
        return self.last_error or f"redpaxos status shows if a quorum is up; if no node answers, {CHECK_NAME_AND_SECRET}"

    def silence(self, what: str) -> NotDoneError:
        """Return the error of a call that is not done for want of an answer."""
        return (NotDoneError if self.other_cluster is None else OtherClusterError)(f"{what}: {self.why_silent()}")

    def doubt(self, what: str, request_id: str = "") -> OutcomeUnknownError:
        """Return the error of a call that may have reached the cluster, and has no answer."""
        return OutcomeUnknownError(what if self.other_cluster is None else f"{what}; {self.why_silent()}", request_id)

    def listen(self, topic: Hashable, listener: Listener) -> None:
        """Pass the answers on a topic to this listener, after the listeners that came earlier."""
        self._listeners.setdefault(topic, {})[listener] = None

    def stop_listening(self, topic: Hashable, listener: Listener) -> None:
        """Undo listen()."""
        del self._listeners[topic][listener]
        if not self._listeners[topic]:
            del self._listeners[topic]

    def hear(self, channel: str, payload: bytes) -> None:
        """Pass the answers in a frame to their listeners. A frame that is refused is only counted."""
        try:
            envelope = self._codec.decode(payload, channel)
            if Channels.sender(channel) != envelope.source or envelope.source.startswith(CLIENT_PREFIX):
                raise MalformedError("forged", f"{envelope.source!r} on {channel!r}")
        except MalformedError as error:
            self.refused[error.kind] += 1
            return
        if not self._duplicate_filter.is_fresh(f"{channel}/{envelope.store_id}", envelope.incarnation, envelope.sequence):
            return
        if envelope.cluster_id == self.cluster_id or (not self.cluster_id and is_cluster_id(envelope.cluster_id)):
            self.cluster_id, self.other_cluster = envelope.cluster_id, None
            self.release = RELEASE if envelope.offer >= RELEASE else envelope.offer or 1
        # A node that is new, or waits for a seat, has no id yet. Only what it says of itself counts.
        elif envelope.cluster_id or any(_TOPICS.get(type(letter.message)) != _REPORTS for letter in envelope.letters):
            self.other_cluster = self.other_cluster[0] if self.other_cluster else self.loop.now, printable(envelope.cluster_id)
            return
        for letter in envelope.letters:
            for listener in tuple(self._listeners.get(topic_of(letter.group, letter.message), ())):
                listener(envelope.source, letter.message)


def topic_of(group: str, message: WireMessage) -> Hashable:
    """Return what a question has in common with its answers."""
    if (topic := _TOPICS.get(type(message))) is not None:
        return topic
    match message:
        case Outcome(id=request_id) | Query(id=request_id):
            return group, request_id
        case Submit(commands):
            return (group, commands[0].id) if commands else None
        case TransferLeadership(attempt=attempt) | LeadershipTransferred(attempt=attempt):
            return attempt
        case _:
            return getattr(message, "number", None)
