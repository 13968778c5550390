"""Take passwords and secrets as editors and shells save them, and warn of what nobody can see in them.

A space may be meant, so it is never removed. No message repeats a password or a secret.
"""

import codecs
import hashlib
import json
import logging
import string

_log = logging.getLogger("redpaxos")
# A digest of each word that has had its warning, because a process looks at the same word many times.
_warned: dict[bytes, object] = {}


def in_utf8(content: bytes) -> bytes:
    """Return text in UTF-16 or UTF-32 as UTF-8, and any other bytes as they are. Both lose a byte order mark.

    Raises ValueError if the text does not fit its mark.
    """
    encoding = json.detect_encoding(content)
    if encoding.startswith("utf-8"):
        return content.removeprefix(codecs.BOM_UTF8)
    if encoding in ("utf-16", "utf-32"):  # These names come only for a mark.
        try:
            return content.decode(encoding).encode()
        except UnicodeDecodeError:
            raise ValueError(f"it looks like {encoding.upper()}, but cannot be decoded: save it as UTF-8") from None
    # Without a mark, the zero bytes may also belong to a binary password, which would hardly give mostly ASCII.
    text = content.decode(encoding, errors="replace")
    ascii_count = sum(character in string.printable for character in text)
    is_wide_text = "\ufffd" not in text and ascii_count > len(text) / 2
    return text.encode() if is_wide_text else content


def has_outer_space(word: object) -> bool:
    """Return whether text begins or ends with a space of any kind. Bytes that are not UTF-8 are no text."""
    try:
        text = word.decode() if isinstance(word, bytes) else str(word)
    except UnicodeDecodeError:
        return False
    return text != text.strip().strip("\u200b")


def warn_of_spaces(what: str, word: object) -> None:
    """Warn that `what` begins or ends with a space, once for each word in this process."""
    if not has_outer_space(word):
        return
    # Two threads may come here at the same moment, and setdefault() is atomic.
    own_entry = object()
    if _warned.setdefault(hashlib.sha256(ascii(word).encode()).digest(), own_entry) is own_entry:
        _log.warning(
            "%s begins or ends with a space, which counts as a part of it; remove it unless it is intended", what
        )
