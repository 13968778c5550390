"""Keep one contact with a server: subscribe and send heartbeats over one link, from connecting to the first error.

A contact requests every subscription and the transport's private heartbeat channel. Once all are answered, publishing opens. From then on
heartbeats go through the server and back, and a missing echo ends the contact.

The first request is a pattern. If the server has no such command for this user, the contact requests folded channels instead of patterns.
"""

import logging
import secrets
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from redpaxos.transport.base import ServerStats
from redpaxos.transport.channel_names import HEARTBEAT_PREFIX
from redpaxos.transport.folding import Folding, is_folded
from redpaxos.transport.redis.heartbeat import HeartbeatTracker, RoundTrips
from redpaxos.transport.redis.link import PUBLISH, Link
from redpaxos.transport.redis.login import explain_reply, is_full, lacks_patterns
from redpaxos.transport.redis.subscriptions import Subscription, Subscriptions, make_subscription, request

SERVER_CHANGED = make_subscription(HEARTBEAT_PREFIX + "moved")
"""Here a transport tells all others on its server that new connections reach another server."""
FOLDED_LISTENERS = make_subscription(HEARTBEAT_PREFIX + "folded*")
"""Here the nodes that cannot use patterns announce their channels to the transports that can."""

MOVED, NEW_LOGIN = "it now leads to another server", "it changes to a new login"
"""Why a dialer ends a contact that works."""

_log = logging.getLogger(__name__)
_warned: dict[str, object] = {}  # By the name of a server without patterns.


class Contact:
    """One contact. A dialer makes it, and the polling thread calls its methods, under the transport's lock."""

    def __init__(self, server: int, link: Link, heartbeat_channel: Subscription) -> None:
        self.server = server  # Its place in the user's list.
        self.link = link
        self.beat = secrets.token_bytes(
            8
        )  # The payload of its heartbeats, which tells them from those that anyone else publishes.
        self.answers: dict[
            Subscription, str | None
        ] = {}  # Empty if confirmed, else the server's refusal; None until it answers.
        self.folding = Folding()
        self.is_ready = False
        self.is_idle = True  # Whether no socket has made progress since the last call of maintain().
        # The dialer sets these two, because its thread must not use the link.
        self.ending = ""  # MOVED or NEW_LOGIN.
        self.errand: Callable[[], None] | None = None  # What the next maintain() has to send.
        self.echo_count = 0
        self.sent_count = 0
        self._sent_counts = deque([0], maxlen=3)  # The same at the last heartbeats.
        self._heartbeat_channel = heartbeat_channel
        self._heartbeat: HeartbeatTracker | None = None  # None before the first request.
        self._round_trips = RoundTrips()
        self._unanswered: deque[Subscription] = deque()  # In the order in which the server will answer.
        self._as_patterns: set[Subscription] = (
            set()
        )  # The patterns that were requested before the server's lack of patterns was known.

    def stats(self, address: str) -> ServerStats:
        """Return the state of the server. Any thread may call this."""
        recent_count = self.sent_count - self._sent_counts[0]
        return ServerStats(address, "", recent_count, self._round_trips.recent_seconds, self._round_trips.best_seconds)

    def maintain(self, subscriptions: Subscriptions, now: float) -> str:
        """Request new subscriptions, and send or check the heartbeat. Returns why the contact is over, or an empty string."""
        heartbeat = self._heartbeat = self._heartbeat or HeartbeatTracker(
            time.monotonic(), self.link.round_trip_seconds
        )
        wanted = (FOLDED_LISTENERS, *subscriptions.by_key.values(), SERVER_CHANGED, self._heartbeat_channel)
        if new := [each for each in wanted if each not in self.answers]:
            self.answers.update(dict.fromkeys(new))
            self._unanswered += new
            self.link.listening.send(b"".join(map(self._request, new)))
        self.is_ready = self.is_ready or not self._unanswered
        if (errand := self.errand) is not None:
            self.errand = None
            errand()
        if ending := self.ending:
            if ending == MOVED:
                self.signal(SERVER_CHANGED)
            return ending
        is_idle, self.is_idle = self.is_idle, True
        if heartbeat.is_lost(now, idle=is_idle):
            return "no heartbeat came back"
        if heartbeat.is_due(now):
            self.signal(self._heartbeat_channel)
            heartbeat.sent(time.monotonic())
            self._sent_counts.append(self.sent_count)
            self.folding.forget_silent(now)
            if announcement := self.folding.announcement:
                channel = FOLDED_LISTENERS.key[:-1]
                self.link.publishing.send(PUBLISH % (len(channel), channel, len(announcement), announcement))
        return self._refusal() or self.link.listening.problem or self.link.publishing.problem

    def seconds_to_next(self, now: float) -> float:
        """Return when maintain() is due."""
        return self._heartbeat.seconds_to_next(now) if self._heartbeat else 0.0

    def signal(self, channel: Subscription) -> None:
        """Publish the heartbeat's payload on a channel."""
        if channel is self._heartbeat_channel:
            # Before the send, because the server may answer before this thread runs again.
            self._round_trips.sending(time.monotonic())
        self.link.publishing.send(PUBLISH % (len(channel.key), channel.key, len(self.beat), self.beat))

    def note_echo(self) -> None:
        """Note that a heartbeat has come back."""
        if self._heartbeat:
            self._heartbeat.heard()
        self._round_trips.heard(time.monotonic())
        self.echo_count += 1

    def note_answer(self, subscriptions: Subscriptions, reply: Any) -> None:
        """Note that the server has confirmed or refused the oldest request."""
        subscription = self._unanswered.popleft() if self._unanswered else self._heartbeat_channel
        refusal = self.answers[subscription] = "" if type(reply) is list else explain_reply(str(reply))
        if subscription is FOLDED_LISTENERS:
            if lacks_patterns(refusal):
                self.folding.do_without_patterns()
                self._as_patterns = {each for each in self._unanswered if is_folded(each.key[:-1])}
        elif subscription in self._as_patterns:
            self._as_patterns.remove(subscription)
            del self.answers[subscription]  # maintain() requests it again.
        elif refusal or subscription is SERVER_CHANGED:
            return
        elif subscription is not self._heartbeat_channel:
            subscriptions.gaps += self.server in subscription.confirmed_by
            subscription.confirmed_by.add(self.server)
        elif self._heartbeat:
            self._heartbeat.heard()

    def _request(self, subscription: Subscription) -> bytes:
        """Return the command that requests a subscription here."""
        if (channel := self.folding.channel_for(subscription.key)) is None:
            return subscription.command
        _warn_once(self.link.name)
        self.link.test_publishing(channel)
        return request(b"SUBSCRIBE", channel)

    def _refusal(self) -> str:
        """Return a refusal that subscribe() cannot raise. The next contact makes the request again."""
        if not self.echo_count and (refusal := next(filter(is_full, map(str, self.answers.values())), None)):
            return refusal
        if refusal := self.answers[self._heartbeat_channel]:
            return f"the server refuses the heartbeat channels {HEARTBEAT_PREFIX}*: {refusal}"
        for subscription, refusal in self.answers.items():
            if refusal and subscription.has_returned:
                return f"the server refuses the subscription to {subscription.name!r}: {refusal}"
        return ""


def _warn_once(server: str) -> None:
    # The threads of two actors come here at the same moment, and setdefault() is atomic.
    if _warned.setdefault(server, mark := object()) is mark:
        line = "%s offers no PSUBSCRIBE, so a channel's name no longer vouches for its sender; give all nodes and clients a --secret-file"
        _log.warning(line + " if they have none", server, extra={"event": "redis_without_patterns"})
