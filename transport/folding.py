"""Reach subscribers that cannot use PSUBSCRIBE, by *folding*: moving the sender's name from the channel to the payload.

Such a subscriber subscribes to the *folded channel* `…:TARGET:from:` instead of the pattern `…:TARGET:from:*`. A
payload for `…:TARGET:from:SENDER` is published on the folded channel as `SENDER`, a line feed and the payload. Every
receiver reverses this, so folding is invisible to the transport's users.

Each connection decides independently whether to fold, so a cluster can mix servers with and without PSUBSCRIBE. If only
some users of a server lack the command, the other users also publish a folded copy for them. Publishers discover a
client that needs folding from its requests, and a node that needs folding from the announcement sent with its
heartbeats. A new process can therefore need half a second to reach such a node. Callers pass in the time.

The pattern also matches the folded channel. This grants publishers no new permission, because an ACL that restricts a
user to one sender name also rejects the folded channel.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any

FORGET_SECONDS = 60.0
"""A subscriber that is silent for this long gets no more folded copies."""
_LISTENER_COUNT = 100_000  # Anyone may publish under any name.

# The names of redpaxos/channels/names.py.
# No part has a colon, so a name that an ACL allows for one sender is never a folded channel.
_CLUSTER = rb"redpaxos:\{[\w.-]{1,80}\}:"
# A target that ends in `/others` is not folded, because its subscribers name each sender, and need no pattern.
_TARGET = rb"[\w.-]{1,80}(?:/desk)?:from:"
_FOLDED = re.compile(rb"(%b)%b" % (_CLUSTER, _TARGET))
# The beginning of a PUBLISH command, with three groups: the folded channel, the sender and the payload's size.
_PUBLISH = re.compile(rb"\*3\r\n\$7\r\nPUBLISH\r\n\$\d+\r\n(%b%b)([^\r\n]+)\r\n\$(\d+)\r\n" % (_CLUSTER, _TARGET))


def is_folded(channel: bytes) -> bool:
    """Return whether this is a folded channel, on which each payload begins with its sender's name."""
    return _FOLDED.fullmatch(channel) is not None


class Folding:
    """The folding state of one connection."""

    def __init__(self) -> None:
        # Whether this connection cannot use PSUBSCRIBE, and so folds everything.
        self.lacks_patterns = False
        self.is_needed = False  # Whether to pass commands through fold().
        self._own: list[bytes] = []  # The folded channels that this connection announces.
        self._seen_at: dict[bytes, float] = {}  # When each other subscriber was last seen, by its folded channel.

    @property
    def announcement(self) -> bytes:
        """This node's folded channels, if any.

        The node announces them so that others can reach it before it has sent them anything.
        """
        return b" ".join(self._own)

    def do_without_patterns(self) -> None:
        """Stop using PSUBSCRIBE, and fold all subscriptions and publishes from now on."""
        self.lacks_patterns = True
        self.is_needed = True

    def channel_for(self, pattern: bytes) -> bytes | None:
        """Return the channel to subscribe to instead of a pattern, or None if the pattern itself must be used."""
        if not self.lacks_patterns or not pattern.endswith(b"*"):
            return None
        channel = pattern[:-1]
        if not is_folded(channel):
            return None
        # A client, whose name begins with "client-", needs no announcement: others discover it from its requests.
        if b"}:client-" not in channel and channel not in self._own:
            self._own.append(channel)
        return channel

    def fold(self, commands: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the PUBLISH commands to send in place of these: the original, a folded copy, or both."""
        for command in commands:
            head = _PUBLISH.match(command)
            if head is None:  # Its channel has no folded form.
                yield command
                continue
            # Subscribers with patterns get the command as it is, and those without get a folded copy.
            if not self.lacks_patterns:
                yield command
            channel, sender, size = head.groups()
            if self.lacks_patterns or channel in self._seen_at:
                folded_size = len(sender) + 1 + int(size)
                payload_and_end = command[head.end() :]
                parts = len(channel), channel, folded_size, sender, payload_and_end
                yield b"*3\r\n$7\r\nPUBLISH\r\n$%d\r\n%b\r\n$%d\r\n%b\n%b" % parts

    def unfold(self, reply: Any, now: float) -> list[bytes] | None:
        """Convert a folded message to the message that a pattern would have delivered.

        Return None for other replies.
        """
        # A message is [b"message", channel, payload] or [b"pmessage", pattern, channel, payload].
        if type(reply) is not list or reply[0] not in (b"message", b"pmessage"):
            return None
        channel = reply[-2]
        folded = _FOLDED.fullmatch(channel)
        if folded is None:
            return None
        sender, separator, payload = reply[-1].partition(b"\n")
        if not (sender and separator):
            return None  # Anyone may publish on the channel, including unfolded payloads.
        # A client that folds has no patterns, and listens for responses on its own folded channel.
        if sender.startswith(b"client-"):
            self.note_listeners([b"%b%b:from:" % (folded[1], sender)], now)
        pattern = reply[1] if reply[0] == b"pmessage" else channel + b"*"
        return [b"pmessage", pattern, channel + sender, payload]

    def note_listeners(self, channels: Iterable[bytes], now: float) -> None:
        """Record that others have subscribed to these folded channels."""
        if self.lacks_patterns:  # This connection folds everything anyway.
            return
        for channel in filter(is_folded, channels):
            # A full table is cleared. Real subscribers return with their next request or announcement.
            if len(self._seen_at) >= _LISTENER_COUNT:
                self._seen_at = {}
            self._seen_at[channel] = now
            self.is_needed = True

    def forget_silent(self, now: float) -> None:
        """Stop publishing folded copies for subscribers that have gone silent."""
        self._seen_at = {
            channel: seen_at for channel, seen_at in self._seen_at.items() if seen_at > now - FORGET_SECONDS
        }
        self.is_needed = self.lacks_patterns or bool(self._seen_at)
