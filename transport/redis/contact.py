"""Maintain one connection to a server: subscribe and send heartbeats over one link, until the first error.

A Contact subscribes to all of the transport's channels, and to its private heartbeat channel. Publishing starts once
the server has replied to every request. From then on, heartbeats travel to the server and back. If a heartbeat does not
return, the connection is closed.

The first request is a PSUBSCRIBE. If the server does not allow this user that command, the Contact subscribes to folded
channels instead of patterns. A *folded channel* carries the sender's name in each payload (transport/folding.py).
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
from redpaxos.transport.redis.link import PUBLISH, Link, publish_template
from redpaxos.transport.redis.login import explain_reply, is_full, lacks_patterns
from redpaxos.transport.redis.permissions import Denials
from redpaxos.transport.redis.subscriptions import Subscription, Subscriptions, make_subscription, request

SERVER_CHANGED = make_subscription(HEARTBEAT_PREFIX + "moved")
"""The channel on which a transport notifies the others on its server that new connections reach a different server."""
FOLDED_LISTENERS = make_subscription(HEARTBEAT_PREFIX + "folded*")
"""The channel on which nodes that cannot use patterns announce their channels to the transports that can."""

# The reasons for which a dialer closes a working connection.
MOVED = "its address now points to a different server"
NEW_LOGIN = "switching to new credentials"

_PROBE_ECHO_COUNT = 3

_log = logging.getLogger(__name__)
_warned: dict[str, object] = {}  # By the name of a server without patterns.


class Contact:
    """One connection to a server. A dialer creates it, and the polling thread uses it under the transport's lock."""

    def __init__(self, server: int, link: Link, heartbeat_channel: Subscription, probe_channel: str = "") -> None:
        self.server = server  # The server's index in the user's list.
        self.link = link
        # The payload of this connection's heartbeats, which distinguishes them from anyone else's.
        self.beat = secrets.token_bytes(8)
        # For each request: empty if the server confirmed it, the error text if it rejected it, or None until it
        # replies.
        self.answers: dict[Subscription, str | None] = {}
        self.folding = Folding()
        self.denials = Denials(probe_channel)
        self.is_ready = False
        self.is_idle = True  # Whether no socket has made progress since the last call of maintain().
        self.read_at = 0.0  # When the subscriber connection was last read, if there are several servers.
        # The dialer sets these two, because its thread must not use the link.
        self.ending = ""  # MOVED or NEW_LOGIN.
        self.pending_send: Callable[[], None] | None = None  # Called by the next maintain(), to send for the dialer.
        self.connect_problem = ""  # The dialer sets this while its trial connections keep failing.
        self.echo_count = 0
        self.sent_count = 0
        self._sent_counts = deque([0], maxlen=3)  # What `sent_count` was at each of the last heartbeats.
        self._heartbeat_channel = heartbeat_channel
        self._heartbeat: HeartbeatTracker | None = None  # None before the first request.
        self._round_trips = RoundTrips()
        self._unanswered: deque[Subscription] = deque()  # In the order in which the server will reply.
        # The patterns that were requested before the server's lack of patterns was known.
        self._as_patterns: set[Subscription] = set()

    def stats(self, address: str) -> ServerStats:
        """Return the state of the server. Any thread may call this."""
        recent_count = self.sent_count - self._sent_counts[0]
        no_problem = ""
        return ServerStats(
            address,
            no_problem,
            recent_count,
            self._round_trips.recent_seconds,
            self._round_trips.best_seconds,
            self.connect_problem,
        )

    def maintain(self, subscriptions: Subscriptions, now: float) -> str:
        """Request new subscriptions, and send or check the heartbeat.

        Returns the reason to close the connection, or an empty string.
        """
        if self._heartbeat is None:
            # Start the timeout at the current time, because `now` is from before the caller's poll.
            self._heartbeat = HeartbeatTracker(time.monotonic(), self.link.round_trip_seconds)
        heartbeat = self._heartbeat
        # FOLDED_LISTENERS comes first, because the reply to that pattern shows whether the server has patterns.
        wanted = (FOLDED_LISTENERS, *subscriptions.by_key.values(), SERVER_CHANGED, self._heartbeat_channel)
        new = [each for each in wanted if each not in self.answers]
        if new:
            self.answers.update(dict.fromkeys(new))
            self._unanswered += new
            self.link.listening.send(b"".join(map(self._request, new)))
        if self.denials.begin_probe(now):
            probe_channel = self.denials.probe_channel
            self.link.publishing.send(self.checked(probe_channel, publish_template(probe_channel) % (0, b"")))
        # A connection is ready once its first requests have replies, and stays ready while later ones are in flight. It
        # also waits for the reply to the probe, unless heartbeats show that the server sends none.
        awaits_probe = self.denials.awaits_probe and self.echo_count < _PROBE_ECHO_COUNT
        self.is_ready = self.is_ready or not (awaits_probe or self._unanswered)
        pending_send = self.pending_send
        if pending_send is not None:
            self.pending_send = None
            pending_send()
        ending = self.ending
        if ending:
            if ending == MOVED:
                # Notify the other transports on the old server, so that they check for the move too.
                self.signal(SERVER_CHANGED)
            return ending
        is_idle = self.is_idle
        self.is_idle = True
        if heartbeat.is_lost(now, idle=is_idle):
            return "heartbeat timed out"
        if heartbeat.is_due(now):
            self.signal(self._heartbeat_channel)
            heartbeat.sent(time.monotonic())
            self._sent_counts.append(self.sent_count)
            self.folding.forget_silent(now)
            announcement = self.folding.announcement
            if announcement:
                channel = FOLDED_LISTENERS.key[:-1]  # The pattern without its star.
                self.link.publishing.send(PUBLISH % (len(channel), channel, len(announcement), announcement))
        return self._refusal() or self.link.listening.problem or self.link.publishing.problem

    def seconds_to_next(self, now: float) -> float:
        """Return the seconds until maintain() is due."""
        return self._heartbeat.seconds_to_next(now) if self._heartbeat else 0.0

    def signal(self, channel: Subscription) -> None:
        """Publish the heartbeat's payload on a channel."""
        if channel is self._heartbeat_channel:
            # Before the send, because the server may reply before this thread runs again.
            self._round_trips.sending(time.monotonic())
        self.link.publishing.send(PUBLISH % (len(channel.key), channel.key, len(self.beat), self.beat))

    def checked(self, channel: str, command: bytes) -> bytes:
        """Wrap a PUBLISH so that `denials` receives its reply. Send the returned bytes before any other command."""
        return self.link.with_reply(
            command, lambda is_denied: self.denials.note_reply(channel, time.monotonic(), is_denied=is_denied)
        )

    def note_echo(self) -> None:
        """Record that a heartbeat has returned."""
        if self._heartbeat:
            self._heartbeat.received()
        self._round_trips.received(time.monotonic())
        self.echo_count += 1

    def note_answer(self, subscriptions: Subscriptions, reply: Any) -> None:
        """Record that the server has confirmed or rejected the oldest pending request."""
        unanswered = self._unanswered
        # An unsolicited error is attributed to the heartbeat channel, which closes the connection.
        subscription = unanswered.popleft() if unanswered else self._heartbeat_channel
        refusal = "" if type(reply) is list else explain_reply(str(reply))
        self.answers[subscription] = refusal
        if subscription is FOLDED_LISTENERS:  # The first request, which shows whether the server has patterns.
            if lacks_patterns(refusal):
                self.folding.do_without_patterns()
                self._as_patterns = {each for each in unanswered if is_folded(each.key[:-1])}
        elif subscription in self._as_patterns:
            # It was requested as a pattern, which this server lacks, so its folded channel is needed.
            self._as_patterns.remove(subscription)
            del self.answers[subscription]  # maintain() requests it again.
        elif refusal or subscription is SERVER_CHANGED:
            return  # A rejection is already in `answers`, and SERVER_CHANGED does not count gaps.
        elif subscription is not self._heartbeat_channel:
            if self.server in subscription.confirmed_by:  # A resubscription, so payloads may have been lost.
                subscriptions.gaps += 1
            subscription.confirmed_by.add(self.server)
        elif self._heartbeat:
            # The confirmation of the heartbeat channel is the first sign of life that the tracker waits for.
            self._heartbeat.received()

    def _request(self, subscription: Subscription) -> bytes:
        """Return the command that requests a subscription.

        If PSUBSCRIBE is unavailable, the command subscribes to the pattern's folded channel (transport/folding.py). In
        that case, also log a warning, and test that the ACL allows publishing on the folded channel.
        """
        channel = self.folding.channel_for(subscription.key)
        if channel is None:
            return subscription.command
        _warn_once(self.link.name)
        self.link.test_publishing(channel)
        return request(b"SUBSCRIBE", channel)

    def _refusal(self) -> str:
        """Return the error of a rejected subscription that subscribe() cannot report, or "" if there is none.

        If there is an error, the caller reconnects, and the new connection retries the subscription.
        """
        # Unlike an ACL rejection, a lack of memory or connections may be temporary. Before the first echo it therefore
        # closes the connection, and the dialer retries.
        if not self.echo_count:
            for refusal in self.answers.values():
                if refusal and is_full(refusal):
                    return refusal
        refusal = self.answers[self._heartbeat_channel]
        if refusal:
            return f"the server refuses the heartbeat channels {HEARTBEAT_PREFIX}*: {refusal}"
        for subscription, refusal in self.answers.items():
            if refusal and subscription.has_returned:
                return f"the server refuses the subscription to {subscription.name!r}: {refusal}"
        return ""


def _warn_once(server: str) -> None:
    """Warn that a server does not support patterns, once per process."""
    # The threads of two event loops may get here concurrently, and setdefault() is atomic.
    own_entry = object()
    if _warned.setdefault(server, own_entry) is own_entry:
        _log.warning(
            "%s does not support PSUBSCRIBE, so channel ACLs cannot authenticate senders; give all nodes and clients "
            "a --secret-file if they have none",
            server,
            extra={"event": "redis_without_patterns"},
        )
