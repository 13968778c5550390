"""The placeholders that stand for trimmed values in a stored slot."""

import re
from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from redpaxos.protocol.headers import MARK, bare
from redpaxos.protocol.values import ERASED, Action, Append, Batch, Command, LogCommand, value_digest

DROPPED = b""
"""The placeholder in a stored slot for a value of which not even a digest is kept. Valid JSON is never empty."""


def digest_text(digest: int) -> bytes:
    """Return the JSON placeholder for a trimmed value with this digest."""
    return b'{"trimmed":"%016x"}' % digest


def digest_in(text: bytes) -> int:
    """Return the digest in a result of digest_text()."""
    return int(text[-18:-2], 16)


NO_DIGEST = digest_text(0)
"""The JSON placeholder for a trimmed value that has no digest."""

_TRIMMED = re.compile(rb'\{"trimmed":"[0-9a-f]{16}"\}')


def trimmed_value(value: bytes) -> bytes:
    """Return the JSON placeholder for a trimmed value.

    It contains the value's digest, which distinguishes a retried proposal from a different one. A retry may have
    other headers, so the digest omits them.
    """
    if value == DROPPED:
        return NO_DIGEST
    if value[:2] == MARK:
        value = bare(value)
    return value if _TRIMMED.fullmatch(value) else digest_text(value_digest(value))


def trimmed_values(values: Sequence[bytes]) -> tuple[bytes, ...]:
    """Return the placeholders for a trimmed command's values.

    The first placeholder is the digest of the first value. The last placeholder is one digest of all other values. The
    values may already be trimmed, individually or together.
    """
    first, *tail = map(trimmed_value, values)
    if len(tail) < 2:
        return (first, *tail)
    last = tail[-1] if tail[0] == NO_DIGEST else digest_text(value_digest(b"".join(tail)))
    return (first, *(DROPPED,) * (len(tail) - 1), last)


def hiding(batch: Batch, revisions: list[int], is_hidden: Callable[[int], bool]) -> Iterator[Action]:
    """Yield the batch's actions, with a placeholder for each value whose revision is hidden."""
    remaining = iter(revisions)
    for action in batch.actions:
        if isinstance(action, LogCommand):
            values = tuple([ERASED if is_hidden(next(remaining)) else value for value in action.values])
            yield replace(action, values=values) if isinstance(action, Append) else Command(action.id, *values)
        else:
            yield action
