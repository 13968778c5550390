"""Warn about a space around a password or a secret.

A space may be intentional, so it is never removed. Messages never include a password or a secret.
"""

import hashlib
import logging

_log = logging.getLogger("redpaxos")
# A digest of each value that was already warned about, because a process checks the same value many times.
_warned: dict[bytes, object] = {}


def has_outer_space(word: object) -> bool:
    """Return whether text begins or ends with any kind of space. Returns False for bytes that are not UTF-8."""
    try:
        text = word.decode() if isinstance(word, bytes) else str(word)
    except UnicodeDecodeError:
        return False
    return text != text.strip().strip("\u200b")


def warn_of_spaces(what: str, word: object) -> None:
    """Warn that `what` begins or ends with a space, once per value and process."""
    if not has_outer_space(word):
        return
    # Two threads may get here concurrently, and setdefault() is atomic.
    own_entry = object()
    if _warned.setdefault(hashlib.sha256(ascii(word).encode()).digest(), own_entry) is own_entry:
        _log.warning(
            "%s begins or ends with a space, which counts as a part of it; remove it unless it is intended", what
        )
