"""Users, authentication and permissions. The users file is TOML:

[users.shop]
password = "scrypt:14:…"    # From `redpaxos gateway hash`.
keys = ["shop:"]            # Prefixes. "" allows every name, and a list that is left out allows none.
channels = ["shop:"]
locks = ["shop/"]

If a script passes a channel's name in KEYS, `keys` must allow that name too.

When the file changes, the gateway disconnects the users who were removed or have a new password. If the file or the
certificate is invalid, the gateway logs that and keeps the previous version.
"""

import asyncio
import hmac
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import msgspec
from msgspec import Struct

from redpaxos.config.options import read_toml
from redpaxos.errors import NotDoneError
from redpaxos.gateway.commands import checked_name
from redpaxos.gateway.passwords import DECOY, is_hash, verify_password
from redpaxos.gateway.refusals import RefusalError, shown
from redpaxos.protocol.errors import ConfigurationError

DEFAULT_USER = b"default"
"""The user for an AUTH without a username."""
_NOTIFICATIONS = ("__keyspace@", "__keyevent@")


class User(Struct, frozen=True, forbid_unknown_fields=True):
    """One user: the hash of its password, and the prefixes of the names that it may use."""

    password: str
    keys: tuple[str, ...] = ()
    channels: tuple[str, ...] = ()
    locks: tuple[str, ...] = ()

    def key(self, name: bytes) -> str:
        """Decode a key's name. Raises RefusalError if it is invalid or denied to this user."""
        return _allowed("key", name, self.keys)

    def channel(self, name: bytes) -> str:
        """Decode and check a channel's name, like key()."""
        text = _allowed("channel", name, self.channels)
        if text.startswith(_NOTIFICATIONS):
            raise RefusalError(f"the gateway has no keyspace notifications, so it refuses the channel {shown(name)}")
        return text

    def lock(self, name: bytes) -> str:
        """Decode and check a lock's name, like key()."""
        return _allowed("lock", name, self.locks)


ANYONE = User("", keys=("",), channels=("",), locks=("",))
"""The user of every connection to a gateway without a users file."""


def read_users(path: str) -> dict[bytes, User]:
    """Return the users in a file, by name. Raises ConfigurationError, which never quotes a password."""
    table = read_toml(path, "users file")
    users = table.pop("users", None)
    if table:
        advice = "each user needs a table [users.NAME]"
        raise ConfigurationError(f"the users file {path} has the unknown key {min(table)!r}: {advice}")
    # An editor may have emptied the file for a moment, which must not lock everyone out.
    if not users or not isinstance(users, dict):
        raise ConfigurationError(f"the users file {path} has no table [users.NAME]")
    for name, fields in users.items():
        if problem := _why_invalid(fields):
            raise ConfigurationError(f"the users file {path} is invalid: user {name!r}: {problem}")
    return {name.encode(): msgspec.convert(fields, User) for name, fields in users.items()}


def _why_invalid(fields: object) -> str:
    """Return the problem with a user's table, or an empty string. Values may be passwords, so none is quoted."""
    if not isinstance(fields, dict):
        return "expected a table [users.NAME] with a password"
    for key, value in fields.items():
        if key not in User.__struct_fields__:
            return f"unknown key {key!r}; the keys are {', '.join(User.__struct_fields__)}"
        is_prefix_list = isinstance(value, list) and all(isinstance(prefix, str) for prefix in value)
        if key != "password" and not is_prefix_list:
            return f'{key} must be a list of prefixes, such as ["shop:"]'
    password = fields.get("password")
    if isinstance(password, str) and is_hash(password):
        return ""
    return f"the password is {'missing' if password is None else 'not a hash'}; use the output of redpaxos gateway hash"


class Logins:
    """Authenticates users against the current users file.

    Password hashing is deliberately slow, and PHP applications authenticate on every web request. A verified password
    is therefore cached as a fast HMAC, whose key only this process knows.
    """

    def __init__(self, users: dict[bytes, User]) -> None:
        self.users = users  # Empty if the gateway has no users file.
        self._key = secrets.token_bytes(32)
        self._signatures: dict[str, bytes] = {}  # By hash.
        # With one thread, wrong passwords take at most one core and the memory of one hash.
        self._checker = ThreadPoolExecutor(1, "redpaxos-passwords")

    async def user_for(self, name: bytes, password: bytes, deadline: float) -> User | None:
        """Return the user, or None for a wrong name or password. Raises NotDoneError if too many logins are queued."""
        hashed = self._hash_of(name)
        signature = hmac.digest(self._key, password, "sha256")
        if not self._is_known(hashed, signature):
            checking = self._checker.submit(self._check, password, hashed, signature, deadline)
            if not await asyncio.wrap_future(checking):
                return None
        # The file may have changed during the check.
        return self.users[name] if self._hash_of(name) == hashed else None

    def close(self) -> None:
        """Shut down the hashing thread."""
        self._checker.shutdown(wait=False, cancel_futures=True)

    def _hash_of(self, name: bytes) -> str:
        return self.users[name].password if name in self.users else DECOY

    def _is_known(self, hashed: str, signature: bytes) -> bool:
        return hmac.compare_digest(self._signatures.get(hashed, b""), signature)

    def _check(self, password: bytes, hashed: str, signature: bytes, deadline: float) -> bool:
        """Check a password. Runs on the hashing thread."""
        if self._is_known(hashed, signature):  # The connections of a pool log in together.
            return True
        if time.monotonic() > deadline:
            raise NotDoneError("too many pending authentication attempts")
        if not verify_password(password, hashed):
            return False
        self._signatures[hashed] = signature
        return True


def _allowed(noun: str, name: bytes, prefixes: tuple[str, ...]) -> str:
    text = checked_name(noun, name)
    if not text.startswith(prefixes):
        advice = f"the name has to begin with a prefix that the users file lists under {noun}s"
        raise RefusalError(f"this user has no permissions to access the {noun} {shown(name)}: {advice}", "NOPERM")
    return text
