"""Decode passwords and secrets as editors and shells save them, and warn about invisible characters.

A space may be intentional, so it is never removed. Messages never include a password or a secret.
"""

import codecs
import hashlib
import json
import logging
import string

_log = logging.getLogger("redpaxos")
# A digest of each value that was already warned about, because a process checks the same value many times.
_warned: dict[bytes, object] = {}


def in_utf8(content: bytes) -> bytes:
    """Convert UTF-16 or UTF-32 text to UTF-8, and return other bytes unchanged. Any byte order mark is removed.

    Raises ValueError if the text is not valid in the encoding that its byte order mark indicates.
    """
    encoding = json.detect_encoding(content)
    if encoding.startswith("utf-8"):
        return content.removeprefix(codecs.BOM_UTF8)
    if encoding in ("utf-16", "utf-32"):  # These names are returned only if there is a BOM.
        try:
            return content.decode(encoding).encode()
        except UnicodeDecodeError:
            raise ValueError(f"it looks like {encoding.upper()}, but cannot be decoded: save it as UTF-8") from None
    # Without a BOM, the zero bytes may belong to a binary password, which is unlikely to decode to mostly ASCII.
    text = content.decode(encoding, errors="replace")
    ascii_count = sum(character in string.printable for character in text)
    is_wide_text = "\ufffd" not in text and ascii_count > len(text) / 2
    return text.encode() if is_wide_text else content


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
