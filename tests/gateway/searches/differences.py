"""Compare a reply of the gateway with a real server's. They must be equal, except for these named differences."""

import io
from typing import NamedTuple

from tests.gateway.searches.drawing import TIME_STEP_SECONDS

# Requests that the gateway rejects and a real server may accept, each with its error text and the condition that causes
# it.
_REFUSALS = {
    "commands beyond the scope are refused": (
        (b"the gateway refuses", b"unknown command"),
        lambda request: request.command in b"LPUSH XADD SPOP HEXPIRE FCALL CLUSTER NONSENSE".split(),
    ),
    "names are UTF-8": ((b"must be UTF-8",), lambda request: any(not word.isascii() for word in request.words)),
    "names have no zero byte": (
        (b"not contain a zero byte",),
        lambda request: any(b"\0" in word for word in request.words),
    ),
    "a script's keys have no line end": (
        (b"tab or newline",),
        lambda request: any(b"\n" in key for key in request.keys),
    ),
    "times are at most 100 years": ((b"at most 100 years",), lambda request: b"9223372036854775807" in request.words),
    "EXEC with arguments is a plain error": ((b"arguments for 'exec'",), lambda request: len(request.words) > 1),
    "MULTI queues only commands for data": ((b"after MULTI",), lambda request: request.command in OWN_COMMANDS),
}
OWN_COMMANDS = (
    b"HELLO AUTH SELECT INFO CLIENT WAIT SCRIPT SCAN KEYS FLUSHDB SUBSCRIBE PSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE "
    b"FLUSHALL FENCE LOCK RENEW UNLOCK"
).split()
# For each command, how many elements of its reply belong together.
_UNORDERED = dict.fromkeys(b"SMEMBERS SDIFF SINTER SUNION HKEYS HVALS KEYS".split(), 1) | {b"HGETALL": 2}
_SCANS = {b"SCAN": 1, b"SSCAN": 1, b"HSCAN": 2, b"ZSCAN": 2}
_UNITS_A_SECOND = {b"TTL": 1, b"EXPIRETIME": 1, b"PTTL": 1000, b"PEXPIRETIME": 1000}
_LAG_SECONDS = TIME_STEP_SECONDS // 4
_LISTS = (b"*", b"~", b"%", b">")


class Reply(NamedTuple):
    """A decoded reply: its first byte, and its text or its elements."""

    kind: bytes
    content: bytes | tuple[Reply, ...] | None

    def __repr__(self):
        return f"{self.kind.decode()}{self.content!r}"

    @property
    def is_list(self):
        return isinstance(self.content, tuple)

    @property
    def is_error(self):
        return self.kind == b"-"


def decoded(data):
    """Return the reply in these bytes."""
    assert data, "the connection has closed"
    return _read(io.BytesIO(data))


def _read(stream):
    line = stream.readline()
    kind, text = line[:1], line[1:-2]
    if kind == b"_" or (kind in (b"$", b"*") and text == b"-1"):
        return Reply(kind, None)
    if kind in (b"$", b"="):
        return Reply(kind, stream.read(int(text) + 2)[:-2])
    if kind in _LISTS:
        return Reply(kind, tuple(_read(stream) for _ in range(int(text) * (2 if kind == b"%" else 1))))
    return Reply(kind, text)


def stated_refusal(requests, ours):
    """Return the name of the limit for which the gateway has refused one of these requests, or None."""
    for name, (texts, earns_it) in _REFUSALS.items():
        if ours.is_error and any(text in ours.content for text in texts) and any(map(earns_it, requests)):
            return name
    return None


def stated_difference(request, ours, theirs):
    """Return the name of the difference between two replies that are not equal, or None if it has none."""
    command = request.command
    if ours.is_error and theirs.is_error and ours.content == theirs.content.replace(b"(P|S)", b"(P)"):
        return "a subscriber is not told of SSUBSCRIBE"
    if ours.is_error and theirs.is_error and ours.content == theirs.content + b" Please use EVAL.":
        return "NOSCRIPT has the advice of Redis, which Valkey has dropped"
    if request.words[1:2] == [b"SETINFO"] and ours == Reply(b"+", b"OK"):
        return "CLIENT SETINFO takes any attribute, also if the server lacks the command"
    if ours.is_error or theirs.is_error:
        has_same_code = ours.kind == theirs.kind and ours.content.split()[0] == theirs.content.split()[0]
        return "the gateway's own commands word their errors" if has_same_code and command in OWN_COMMANDS else None
    if ours.kind != theirs.kind:
        return None
    if command in _UNORDERED and _in_order(ours, _UNORDERED[command]) == _in_order(theirs, _UNORDERED[command]):
        return "hashes, sets and keys come in another order"
    if command in _SCANS and _scanned(ours, _SCANS[command]) == _scanned(theirs, _SCANS[command]):
        return "hashes, sets and keys come in another order"
    if command.startswith(b"Z") and _unsigned(ours) == _unsigned(theirs):
        return "a score of -0 is stored as 0"
    if command in _UNITS_A_SECOND and _are_near(ours, theirs, _LAG_SECONDS * _UNITS_A_SECOND[command]):
        return "the two servers run a command at different times"
    if command == b"TIME" and _are_near(ours.content[0], theirs.content[0], _LAG_SECONDS):
        return "the two servers run a command at different times"
    if _describes_itself(request, ours, theirs):
        return "the gateway has its own name, version and numbers of connections"
    return None


def _in_order(reply, size):
    return sorted(reply.content[start : start + size] for start in range(0, len(reply.content), size))


def _scanned(reply, size):
    cursor, found = reply.content
    return cursor, _in_order(_unsigned(found) if size == 2 else found, size)


def _unsigned(reply):
    if reply.is_list:
        return Reply(reply.kind, tuple(map(_unsigned, reply.content)))
    return Reply(reply.kind, b"0") if reply.content == b"-0" else reply


def _are_near(ours, theirs, most):
    """Negative numbers mean that a key has no TTL, or does not exist."""
    numbers = int(ours.content), int(theirs.content)
    return min(numbers) > 0 and max(numbers) - min(numbers) <= most


def _describes_itself(request, ours, theirs):
    if request.command == b"HELLO":
        return _greeting(ours) == _greeting(theirs)
    return request.command == b"INFO" or [word.upper() for word in request.words] == [b"CLIENT", b"ID"]


def _greeting(reply):
    fields = dict(zip(reply.content[::2], reply.content[1::2], strict=True))
    own_names = (b"server", b"version", b"id", b"modules")
    return {name: value.kind if name.content in own_names else value for name, value in fields.items()}
