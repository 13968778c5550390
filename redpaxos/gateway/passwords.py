"""Create and verify password hashes: `scrypt:COST:SALT:DIGEST`, with the salt and digest in hexadecimal.

COST is the logarithm of scrypt's N. Each hash records its cost, so that a later release can increase the cost and still
verify older hashes.
"""

import hashlib
import hmac
import re
import secrets

_FORM = re.compile(r"scrypt:(1[0-7]):([0-9a-f]{32}):([0-9a-f]{64})")
_COST = 14
"""At this cost, a verification takes 16 MiB and about 50 ms."""
_MEMORY_BYTES = 256 * 1024 * 1024

DECOY = f"scrypt:{_COST}:{'0' * 32}:{'0' * 64}"
"""A hash that matches no password. Unknown users are checked against it, so their logins take as long as any other."""


def make_hash(password: bytes, cost: int = _COST) -> str:
    """Return a hash of the password, with a new salt."""
    salt = secrets.token_bytes(16)
    return f"scrypt:{cost}:{salt.hex()}:{_digest(password, salt, cost).hex()}"


def is_hash(text: str) -> bool:
    """Return whether the text has the form of a hash."""
    return _FORM.fullmatch(text) is not None


def verify_password(password: bytes, hashed: str) -> bool:
    """Return whether the password matches the hash. The comparison takes constant time."""
    _, cost, salt, digest = hashed.split(":")
    return hmac.compare_digest(_digest(password, bytes.fromhex(salt), int(cost)), bytes.fromhex(digest))


def _digest(password: bytes, salt: bytes, cost: int) -> bytes:
    return hashlib.scrypt(password, salt=salt, n=2**cost, r=8, p=1, maxmem=_MEMORY_BYTES, dklen=32)
