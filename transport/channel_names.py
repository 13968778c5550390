"""Convert channel names between text and the bytes that Redis sees.

A name that ends in `*` matches every channel with the preceding prefix. All other characters are literal, including the
glob characters of Redis.
"""

import re
from collections.abc import Callable
from operator import methodcaller

HEARTBEAT_PREFIX = "redpaxos:heartbeat:"
"""The prefix of the transports' heartbeat channels. Subscribers never receive these, even with a matching prefix."""
ECHO_PREFIX = "redpaxos:echo:"
"""The same for plug-ins. It differs, so that a plug-in can be built on a transport that hides its own heartbeats."""

_GLOB_CHARACTERS = re.compile(r"([\[\]?*\\])")


def is_prefix(name: str) -> bool:
    """Return whether the name matches all channels with a prefix."""
    return name.endswith("*")


def matches(name: str, channel: str) -> bool:
    """Return whether a subscription to `name` includes this channel."""
    return channel == name or (name.endswith("*") and channel.startswith(name[:-1]))


encode_name: Callable[[str], bytes] = methodcaller("encode", "utf-8", "surrogateescape")
"""Encode a channel name for the server, restoring any undecodable bytes that decode_name() preserved."""


def decode_name(channel: bytes) -> str:
    """Return a channel's name as text. Any bytes are accepted, because anyone may publish on any channel."""
    return channel.decode("utf-8", "surrogateescape")


def glob_pattern(prefix_name: str) -> bytes:
    """Return the PSUBSCRIBE pattern of a name that ends in `*`, with the prefix escaped."""
    return encode_name(_GLOB_CHARACTERS.sub(r"\\\1", prefix_name[:-1])) + b"*"
