"""Connection commands, which client libraries send as they connect. None of them waits for the cluster."""

import itertools
import re

from redpaxos.gateway import limits, resp
from redpaxos.gateway.commands import wrong_arity
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.refusals import RefusalError, shown
from redpaxos.gateway.serving.libraries import Library
from redpaxos.gateway.serving.shared import GatewayParts
from redpaxos.gateway.users import ANYONE, DEFAULT_USER, User
from redpaxos.version import __version__

_REDIS_VERSION = "7.0.0"
"""The version that the gateway reports, regardless of its embedded Redis, so that clients use only common features."""
_INFO = {
    "Server": [f"redis_version:{_REDIS_VERSION}", "redis_mode:standalone", f"redpaxos_version:{__version__}"],
    "Memory": ["maxmemory:0", "maxmemory_policy:noeviction"],
    "Persistence": ["loading:0"],
    "Replication": ["role:master", "connected_slaves:0"],
    "Cluster": ["cluster_enabled:0"],
}
_NAME = re.compile(rb"[!-~]{0,%d}" % limits.NAME_BYTES)
_numbers = itertools.count(1)


class Greeting:
    """A connection's settings: its protocol, database, user, name and client library."""

    def __init__(self, parts: GatewayParts) -> None:
        self._parts = parts
        self._number = next(_numbers)
        self.library = Library()  # RESET does not change it.
        self.reset()

    def reset(self) -> None:
        """Reset to the state of a new connection."""
        self.protocol = 2
        self.database = 0
        self.user: User | None = None if self._parts.logins.users else ANYONE  # None until the login.
        self._user_name = DEFAULT_USER
        self._client_name = b""

    def follow_users(self) -> bool:
        """Reload the user's permissions. Return False if the user was removed or its password changed."""
        if self.user is None:
            return True
        present = self._parts.logins.users.get(self._user_name)
        is_same = present is not None and present.password == self.user.password
        self.user = present if is_same else None
        return is_same

    async def hello(self, caller: Caller, words: list[bytes]) -> bytes:
        """HELLO [2|3 [AUTH user password] [SETNAME name]]"""
        if words[1:] and resp.integer_in(words[1]) not in (2, 3):
            raise RefusalError("unsupported protocol version", "NOPROTO")
        login, client_name = _hello_options(words[2:])
        if login:
            await self._log_in(caller, *login)
        if self.user is None:
            raise RefusalError("Authentication required: send HELLO with AUTH user password", "NOAUTH")
        if client_name is not None:
            self._client_name = client_name
        if words[1:]:
            self.protocol = int(words[1])
        fields = {
            b"server": resp.bulk(b"redis"),
            b"version": resp.bulk(_REDIS_VERSION.encode()),
            b"proto": resp.integer(self.protocol),
            b"id": resp.integer(self._number),
            b"mode": resp.bulk(b"standalone"),
            b"role": resp.bulk(b"master"),
            b"modules": resp.array([]),
        }
        return resp.mapping(self.protocol, fields)

    async def auth(self, caller: Caller, words: list[bytes]) -> bytes:
        """AUTH [user] password"""
        if len(words) > 3:
            raise RefusalError("syntax error")
        if len(words) == 2 and not self._parts.logins.users:
            # Client libraries recognize this text, and continue.
            raise RefusalError("AUTH <password> called without any password configured for the default user")
        await self._log_in(caller, words[1] if len(words) == 3 else DEFAULT_USER, words[-1])
        return resp.OK

    async def select(self, caller: Caller, words: list[bytes]) -> bytes:
        """SELECT database"""
        database = resp.integer_in(words[1])
        if not 0 <= database < limits.DATABASE_COUNT:
            raise RefusalError("DB index is out of range")
        self.database = database
        return resp.OK

    async def client(self, caller: Caller, words: list[bytes]) -> bytes:
        """CLIENT SETNAME name, GETNAME, SETINFO attribute value, or ID"""
        match [words[1].upper(), *words[2:]]:
            case [b"SETNAME", name]:
                self._client_name = _checked_client_name(name)
                return resp.OK
            case [b"GETNAME"]:
                return resp.bulk(self._client_name) if self._client_name else resp.nil(self.protocol)
            case [b"SETINFO", attribute, value]:
                self.library.note(attribute, value)
                return resp.OK
            case [b"ID"]:
                return resp.integer(self._number)
            case [b"SETNAME" | b"GETNAME" | b"SETINFO" | b"ID" as known, *_]:
                raise wrong_arity(b"CLIENT|" + known)
            case [b"TRACKING" | b"CACHING", *_]:
                raise RefusalError("the gateway refuses client tracking: client-side caching is not linearizable")
            case _:
                raise RefusalError(
                    f"unknown subcommand {shown(words[1])}: the gateway supports SETNAME, GETNAME, SETINFO and ID"
                )

    async def info(self, caller: Caller, words: list[bytes]) -> bytes:
        """INFO [section ...]"""
        asked = {word.lower() for word in words[1:]}
        wants_all = not asked or not asked.isdisjoint((b"all", b"default", b"everything"))
        titles = [title for title in _INFO if wants_all or title.lower().encode() in asked]
        text = "\r\n".join("\r\n".join((f"# {title}", *_INFO[title], "")) for title in titles).encode()
        if self._parts.store.is_cut_off:
            # Load balancers look for the master. Clients would remember "slave", and refuse to write after the outage.
            text = text.replace(b"role:master", b"role:disconnected")
        # RESP3 marks it as plain text, so that redis-cli prints its lines.
        return b"=" + resp.bulk(b"txt:" + text)[1:] if caller.protocol == 3 else resp.bulk(text)

    async def _log_in(self, caller: Caller, name: bytes, password: bytes) -> None:
        """Authenticate as this user. A wrong password leaves the connection unchanged."""
        logins = self._parts.logins
        if not logins.users and name == DEFAULT_USER:
            return  # As on a Redis without a password.
        user = await logins.user_for(name, password, caller.deadline)
        if user is None:
            self._parts.counts.failed_logins += 1
            raise RefusalError("invalid username-password pair or user is disabled.", "WRONGPASS")
        self.user = user
        self._user_name = name


async def wait(caller: Caller, words: list[bytes]) -> bytes:
    """WAIT replicas timeout. Replies 0: acknowledged writes are on a quorum, and there are no Redis replicas."""
    resp.integer_in(words[1])
    if resp.integer_in(words[2]) < 0:
        raise RefusalError("timeout is negative")
    return resp.integer(0)


def _hello_options(words: list[bytes]) -> tuple[list[bytes], bytes | None]:
    """Parse HELLO's options, and return the user and password, and the connection name, where given."""
    login: list[bytes] = []
    client_name = None
    while words:
        match [words[0].upper(), *words[1:4]]:
            case [b"AUTH", user, password, *_]:
                login = [user, password]
                words = words[3:]
            case [b"SETNAME", name, *_]:
                client_name = _checked_client_name(name)
                words = words[2:]
            case _:
                raise RefusalError("Syntax error in HELLO: its options are AUTH user password, and SETNAME name")
        if len(words) > 5:
            raise RefusalError("Syntax error in HELLO: it takes each option once")
    return login, client_name


def _checked_client_name(name: bytes) -> bytes:
    if not _NAME.fullmatch(name):
        raise RefusalError("Client names cannot contain spaces, newlines or special characters.")
    return name
