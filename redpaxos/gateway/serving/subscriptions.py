"""The subscriptions of one connection: SUBSCRIBE, PSUBSCRIBE, UNSUBSCRIBE and PUNSUBSCRIBE."""

from typing import Protocol

from redpaxos.gateway import limits, resp
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.messages import MessageWatch, Topic
from redpaxos.gateway.refusals import RefusalError
from redpaxos.gateway.serving.greetings import Greeting


class Wire(Protocol):
    """The sending side of a client connection."""

    def send(self, data: bytes) -> None:
        """Send bytes, without waiting."""

    def cut(self, reason: str) -> None:
        """Close the connection, for one of CUT_REASONS."""


class Topics:
    """The subscriptions of one connection."""

    def __init__(self, watch: MessageWatch, greeting: Greeting, wire: Wire) -> None:
        self._watch = watch
        self._greeting = greeting
        self._wire = wire
        self.subscribed: dict[Topic, None] = {}

    def reset(self) -> None:
        """End all subscriptions."""
        for topic in list(self.subscribed):
            self._remove(topic)

    async def subscribe(self, caller: Caller, words: list[bytes]) -> bytes:
        """SUBSCRIBE channel [channel ...], or PSUBSCRIBE pattern [pattern ...]"""
        topics = _topics_in(words)
        for topic in topics:
            caller.user.channel(topic.name)
        _check_limits(self.subscribed.keys() | topics)
        revision = await self._watch.current_revision(caller)
        if caller.gone.done():
            return b""
        # There is no await from here until the reply is sent, so no message precedes its confirmation.
        confirmations = []
        for topic in topics:
            self.subscribed[topic] = None
            self._watch.add(self, topic, revision)
            confirmations.append(self._confirmation(words[0], resp.bulk(topic.name)))
        return b"".join(confirmations)

    async def unsubscribe(self, caller: Caller, words: list[bytes]) -> bytes:
        """UNSUBSCRIBE [channel ...], or PUNSUBSCRIBE [pattern ...]"""
        is_pattern = words[0].startswith(b"P")
        topics = _topics_in(words) or [topic for topic in self.subscribed if topic.is_pattern == is_pattern]
        confirmations = []
        for topic in topics:
            self._remove(topic)
            confirmations.append(self._confirmation(words[0], resp.bulk(topic.name)))
        return b"".join(confirmations) or self._confirmation(words[0], resp.nil(caller.protocol))

    def deliver(self, topic: Topic, channel: bytes, message: bytes) -> None:
        """Send a message if the user is allowed to read its channel.

        Each message is checked, because permissions can change, and a pattern can match channels that are not allowed.
        """
        user = self._greeting.user
        if user is not None and channel.decode().startswith(user.channels):
            head = [b"pmessage", topic.name] if topic.is_pattern else [b"message"]
            self._wire.send(resp.push(self._greeting.protocol, [resp.bulk(word) for word in (*head, channel, message)]))

    def miss_messages(self) -> None:
        """Close the connection, which is the only way to signal lost messages in the Redis protocol."""
        self._wire.cut("messages_lost")

    def _remove(self, topic: Topic) -> None:
        if topic in self.subscribed:
            del self.subscribed[topic]
            self._watch.remove(self, topic)

    def _confirmation(self, command: bytes, name: bytes) -> bytes:
        parts = [resp.bulk(command.lower()), name, resp.integer(len(self.subscribed))]
        return resp.push(self._greeting.protocol, parts)


def _check_limits(topics: set[Topic]) -> None:
    """Raise RefusalError if these subscriptions exceed the limits for one connection."""
    if len(topics) > limits.SUBSCRIPTION_COUNT:
        raise RefusalError(f"a connection may have at most {limits.SUBSCRIPTION_COUNT} subscriptions")
    if sum(len(topic.name) for topic in topics if topic.is_pattern) > limits.PATTERN_BYTES:
        raise RefusalError(f"the patterns of a connection may have at most {limits.PATTERN_BYTES} bytes in total")


def _topics_in(words: list[bytes]) -> list[Topic]:
    return [Topic(name, is_pattern=words[0].startswith(b"P")) for name in words[1:]]
