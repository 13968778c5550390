"""Make and check the hashes of passwords: `scrypt:COST:SALT:DIGEST`, with salt and digest in hexadecimal digits.

COST is the logarithm of scrypt's N. A hash names it, so that a later release can raise it and still check older hashes.
"""

import hashlib
import hmac
import re
import secrets

_FORM = re.compile(r"scrypt:(1[0-7]):([0-9a-f]{32}):([0-9a-f]{64})")
_COST = 14
"""A check then takes 16 MiB, and about a twentieth of a second."""
_MEMORY_BYTES = 256 * 1024 * 1024

DECOY = f"scrypt:{_COST}:{'0' * 32}:{'0' * 64}"
"""The hash of no password. A login of an unknown user is checked against it, and so takes as long as any other."""


def make_hash(password: bytes, cost: int = _COST) -> str:
    """Return a hash of the password, with a new salt."""
    salt = secrets.token_bytes(16)
    return f"scrypt:{cost}:{salt.hex()}:{_digest(password, salt, cost).hex()}"


def is_hash(text: str) -> bool:
    """Return whether the text has the form of a hash."""
    return _FORM.fullmatch(text) is not None


def has_hash(password: bytes, hashed: str) -> bool:
    """Return whether the hash is one of this password. The time that this takes says nothing about the password."""
    _, cost, salt, digest = hashed.split(":")
    return hmac.compare_digest(_digest(password, bytes.fromhex(salt), int(cost)), bytes.fromhex(digest))


def _digest(password: bytes, salt: bytes, cost: int) -> bytes:
    return hashlib.scrypt(password, salt=salt, n=2**cost, r=8, p=1, maxmem=_MEMORY_BYTES, dklen=32)
