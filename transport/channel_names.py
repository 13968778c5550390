"""Convert channel names between text and the bytes that Redis sees.

A name that ends in `*` stands for every channel with the prefix before the star. Every other character stands for
itself, also the glob characters of Redis.
"""

import re
from collections.abc import Callable
from operator import methodcaller

HEARTBEAT_PREFIX = "redpaxos:heartbeat:"
"""Begins the channels of the transports' own heartbeats. No subscriber gets those, even if its prefix covers them."""

_GLOB_CHARACTERS = re.compile(r"([\[\]?*\\])")


def is_prefix(name: str) -> bool:
    """Return whether the name stands for all channels with a prefix."""
    return name.endswith("*")


encode_name: Callable[[str], bytes] = methodcaller("encode", "utf-8", "surrogateescape")
"""Return a channel's name as the server sees it, with the undecodable bytes that decode_name() kept."""


def decode_name(channel: bytes) -> str:
    """Return a channel's name as text. Any bytes are accepted, because anyone may publish on any channel."""
    return channel.decode("utf-8", "surrogateescape")


def glob_pattern(prefix_name: str) -> bytes:
    """Return the PSUBSCRIBE pattern of a name that ends in `*`, with the prefix escaped."""
    return encode_name(_GLOB_CHARACTERS.sub(r"\\\1", prefix_name[:-1])) + b"*"
