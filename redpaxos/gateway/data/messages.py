"""Watch the store for pub/sub messages, and deliver them to this gateway's subscribers.

A message is a key that one transaction writes and deletes, so it exists only in the store's history. A gateway runs one
watch while it has subscribers. The watch survives the loss of a leader or of Redis without missing a message.
"""

import asyncio
import logging
from typing import NamedTuple, Protocol

from redpaxos.errors import HistoryLostError, RedpaxosError
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.names import MESSAGES
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.patterns import Glob
from redpaxos.kv import Range
from redpaxos.protocol.messages.keys import Changes

_log = logging.getLogger("redpaxos.gateway")


class Topic(NamedTuple):
    """A channel, or a pattern of channels."""

    name: bytes
    is_pattern: bool


class Subscriber(Protocol):
    """A connection with subscriptions."""

    def deliver(self, topic: Topic, channel: bytes, message: bytes) -> None:
        """Send a message to the client."""

    def miss_messages(self) -> None:
        """Notify the client that messages were lost."""


class MessageWatch:
    """The subscriptions of one gateway."""

    def __init__(self, store: LoopStore) -> None:
        self._store = store
        # For each subscriber, the revision after which it gets messages. The watch itself may be further behind.
        self._subscribers: dict[Topic, dict[Subscriber, int]] = {}
        self._patterns: dict[Topic, Glob] = {}
        self._watching: asyncio.Task[None] | None = None

    @property
    def subscription_count(self) -> int:
        """The total number of subscriptions across all connections."""
        return sum(map(len, self._subscribers.values()))

    async def current_revision(self, caller: Caller) -> int:
        """Return the current revision. Every later message has a higher one."""
        return (await self._store.page(caller, Range(MESSAGES, limit=0))).revision

    def add(self, subscriber: Subscriber, topic: Topic, revision: int) -> None:
        """Subscribe to a topic's messages after this revision."""
        if topic.is_pattern and topic not in self._patterns:
            self._patterns[topic] = Glob(topic.name)
        self._subscribers.setdefault(topic, {}).setdefault(subscriber, revision)
        if self._watching is None:
            self._watching = asyncio.create_task(self._watch(revision + 1))

    def remove(self, subscriber: Subscriber, topic: Topic) -> None:
        """Cancel a subscription."""
        del self._subscribers[topic][subscriber]
        if not self._subscribers[topic]:
            del self._subscribers[topic]
            self._patterns.pop(topic, None)
        if not self._subscribers and self._watching is not None:
            self._watching.cancel()
            self._watching = None

    def receiver_count(self, channel: bytes) -> int:
        """Return the number of subscriptions at this gateway that match the channel."""
        return sum(len(self._subscribers[topic]) for topic in self._topics_of(channel))

    def _topics_of(self, channel: bytes) -> list[Topic]:
        plain = Topic(channel, is_pattern=False)
        patterns = [topic for topic, pattern in self._patterns.items() if pattern.matches(channel)]
        if not channel:  # As in Redis, a star does not match the empty name.
            patterns = [topic for topic in patterns if not topic.name]
        return [plain, *patterns] if plain in self._subscribers else patterns

    async def _watch(self, first_revision: int) -> None:
        position = Changes(MESSAGES, first_revision)
        try:
            while True:
                page = await self._store.changes(position)
                if page.lost:
                    raise HistoryLostError("the store compacted changes before the gateway read them")
                for change in page.changes:
                    if change.value is not None:
                        self._deliver(change.key.removeprefix(MESSAGES).encode(), change.value, change.revision)
                position = Changes(MESSAGES, page.next_revision, page.next_skip)
        except RedpaxosError as error:
            _log.warning("subscribers may have missed messages: %s", error, extra={"event": "messages_lost"})
            self._watching = None
            for subscriber in {each for subscribers in self._subscribers.values() for each in subscribers}:
                subscriber.miss_messages()

    def _deliver(self, channel: bytes, message: bytes, revision: int) -> None:
        for topic in self._topics_of(channel):
            for subscriber, after_revision in self._subscribers[topic].items():
                if revision > after_revision:
                    subscriber.deliver(topic, channel, message)
