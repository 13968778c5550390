"""Tell the URLs of Redis from those of a plug-in's broker, which messages must not call Redis."""

import re

REDIS_SCHEMES = ("redis", "rediss", "valkey", "valkeys", "unix", "sentinel", "sentinels")


def names_broker(text: str) -> bool:
    """Return whether a text has the URL or the address of a broker. The address of a Redis server has no scheme."""
    return any(scheme not in REDIS_SCHEMES for scheme in re.findall(r"(?:^|\s)([\w+]+)://", text.lower()))


def worded_for(advice: str, *servers: str) -> str:
    """Return a fixed text with "broker" in place of "Redis", if `servers` name a broker."""
    return advice.replace("Redis", "broker") if any(map(names_broker, servers)) else advice
