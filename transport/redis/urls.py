"""Parse the URLs and clients that a user provides into addresses, and explain what is wrong with invalid ones.

redis-py handles credentials, TLS and Unix sockets. Its errors may quote part of a password, so their text and traceback
are not propagated.
"""

import re
from dataclasses import replace
from functools import partial
from urllib.parse import SplitResult, unquote, urlsplit

import redis
from redis.connection import ConnectionPool

from redpaxos.support.schemes import REDIS_SCHEMES
from redpaxos.transport.base import TransportDownError, TransportUrlError
from redpaxos.transport.credentials import Login, WithLogin
from redpaxos.transport.passwords import warn_of_spaces
from redpaxos.transport.redis.address import Address, addresses_of_client, make_address

# Maps each Sentinel scheme to the scheme of its connections.
_SENTINEL_SCHEMES = {"sentinel": "redis", "sentinels": "rediss"}
_SENTINEL_PORT = 26379
# A space alone does not end a URL, because a password or a path may have one.
_BETWEEN_URLS = re.compile(rf"(?<![\s,;])\s+(?=(?:{'|'.join(REDIS_SCHEMES)})://)")
# Another scheme, or other credentials after a whole address.
_SECOND_SERVER = re.compile(r"[\s,;]\w+://|(@\S+|:///\S*|//[\w.-]+(:\d+)?)[\s,;]+\S*:\S*@")
# An HTTP URL is more likely a provider's REST endpoint than a custom transport.
_CUSTOM_SCHEME = re.compile(rf"(?!(?:https?|{'|'.join(REDIS_SCHEMES)})\b)[a-z][a-z0-9+]*://", re.IGNORECASE)
_SEVERAL = "give several servers as whole URLs with only spaces between them"
_ESCAPES = "in a user name or password write %23 for #, %2F for /, %3F for ?, %5B for [ and %5D for ]"
_HOST = re.compile(r"([\w.-]*|\[[\w.:]*\])(:\d{1,5})?")
_OPTION = re.compile(r"(?:unexpected keyword argument|Invalid value for) '(\w+)'")


def find_addresses(servers: object) -> list[Address]:
    """Return the addresses of URLs and clients, or of a list of them.

    Raises TransportUrlError if a URL or client is invalid.
    """
    addresses: list[Address] = []
    source = None
    if isinstance(servers, WithLogin):
        source = servers
        servers = source.servers
    listed = servers if isinstance(servers, list | tuple) else [servers]
    for server in listed:
        if isinstance(server, str):
            addresses += map(parse_url, _BETWEEN_URLS.split(server.strip()))
        else:
            addresses += addresses_of_client(server)
    names = [address.name for address in addresses]
    if not names:
        raise TransportUrlError("the list of servers is empty: give a URL such as redis://localhost:6379")
    if len(names) > 1 and any(address.is_fake for address in addresses):
        raise TransportUrlError("cannot use fakeredis together with other servers")
    twice = [name for name in names if names.count(name) > 1]
    if twice:
        raise TransportUrlError(f"the server {twice[0]} is named twice; pub/sub is the same in all its databases")
    # A server with its own credentials keeps them. If all servers have their own, the source would never be used.
    if source is not None and all(map(_has_login, addresses)):
        raise TransportUrlError(
            "--credentials-file and --credentials-command are for servers without a password: "
            "remove it from the URL or the client"
        )
    for address in addresses:
        for each in (address, *address.sentinels):
            warn_of_spaces(f"the password for {each.name}", each.settings.get("password"))
    return [_with_login(address, source) for address in addresses]


def _has_login(address: Address) -> bool:
    return bool(address.settings.get("password") or address.settings.get("credential_provider"))


def _with_login(address: Address, source: WithLogin | None) -> Address:
    """Return the address with a Login for rotating credentials, if it needs one.

    An address needs a Login if it has a credential provider, or if it has no password and `source` is given.
    """
    settings = address.settings
    provider = address.settings.get("credential_provider")
    if address.is_fake:
        return address
    if provider is not None:
        name = f"the credential provider {type(provider).__name__}"
        login = Login(name, partial(_ask_provider, name, provider))
    elif source is not None and not _has_login(address):
        login = source.login_for(address.name, settings.get("username"))
    else:
        return address
    # redis-py rejects a user name together with a provider, so the Login supplies both the name and the password.
    return replace(address, settings=settings | {"credential_provider": login, "username": None})


def _ask_provider(name: str, provider: redis.CredentialProvider) -> tuple[str, ...]:
    """Fetch credentials from a provider.

    The provider's error text might contain a secret, so an error is kept as the cause only if it is a programming
    error.
    """
    try:
        return provider.get_credentials()
    except Exception as error:
        # A correct provider may raise these three types, as when its service is down. Any other is a programming error.
        programming_error = None if isinstance(error, redis.RedisError | OSError | ValueError) else error
        raise TransportDownError(
            f"{name} raised {type(error).__name__}; call its get_credentials() to see why"
        ) from programming_error


def parse_url(url: str) -> Address:
    """Return the address of one URL. Raises TransportUrlError if the URL is invalid."""
    problem = _address_problem(url)
    if not problem:
        parts = _split(url)
        try:
            if parts.scheme in _SENTINEL_SCHEMES:
                return _behind_sentinels(parts)
            # redis-py parses the URL, but does not recognize the schemes valkey:// and valkeys://.
            pool = ConnectionPool.from_url(re.sub(r"(?i)^valkey", "redis", url))
            return make_address(pool.connection_class, pool.connection_kwargs)
        except (ValueError, TypeError, redis.RedisError) as error:
            problem = _option_problem(parts, str(error))
    raise TransportUrlError(f"cannot use {_without_secrets(url)}: {problem}")


def _behind_sentinels(parts: SplitResult) -> Address:
    """Return the address of a service. Its Sentinels have the same options, but their own credentials."""
    login, at, _ = parts.netloc.rpartition("@")
    # redis-py parses the credentials and options. The host "primary" is a placeholder until a Sentinel reports one.
    pool = ConnectionPool.from_url(f"{_SENTINEL_SCHEMES[parts.scheme]}://{login}{at}primary?{parts.query}")
    settings = dict(pool.connection_kwargs)
    credentials = {name: settings.pop(f"sentinel_{name}", None) for name in ("username", "password")}
    sentinel = make_address(pool.connection_class, settings | credentials)
    sentinels = tuple(sentinel.at(host, port or _SENTINEL_PORT) for host, port in _hosts(parts))
    primary = make_address(pool.connection_class, settings)
    return replace(primary, sentinels=sentinels, service=unquote(parts.path.strip("/")))


def _split(url: str) -> SplitResult:
    """Return the parts of a URL. urlsplit() alone may reject a list of hosts with an IPv6 address."""
    found = re.fullmatch(r"(sentinels?://(?:[^/?#]*@)?)([^/?#]*)(.*)", url)
    if found is None:
        return urlsplit(url)
    parts = urlsplit(found[1] + found[3])  # The URL without its hosts, which are put back below.
    return parts._replace(netloc=parts.netloc + found[2])


def _hosts(parts: SplitResult) -> list[tuple[str, int | None]]:
    """Return the hosts and ports of a URL. Raises ValueError if a port is invalid."""
    hosts = [urlsplit(f"//{host}") for host in parts.netloc.rpartition("@")[2].split(",")]
    return [(host.hostname or "", host.port) for host in hosts]


def _address_problem(url: str) -> str:
    """Return what is wrong with a URL apart from its options, or an empty string."""
    scheme = url.partition("://")[0].lower()
    if scheme not in REDIS_SCHEMES:
        schemes = "redis://, rediss://, valkey://, valkeys://, unix://, sentinel:// or sentinels://"
        hint = "; for a custom transport, put its module on PYTHONPATH" if _CUSTOM_SCHEME.match(url) else ""
        return f"expected {schemes}, as in redis://localhost:6379{hint}"
    if _SECOND_SERVER.search(url):
        return _SEVERAL
    if "password=" in url.partition("?")[0]:
        return "its options have to begin with ?"
    try:
        parts = _split(url)
        hosts = [host for host, _ in _hosts(parts)]
    except ValueError:
        return f"expected HOST:PORT or :PASSWORD@HOST:PORT after {scheme}://; {_ESCAPES}"
    if _has_cut_password(parts):
        return _ESCAPES
    if scheme == "unix":
        return "" if parts.path else "the socket path is missing"
    path = parts.path.strip("/")
    if scheme in _SENTINEL_SCHEMES:
        has_hosts = all(hosts) and " " not in "".join(hosts)
        if has_hosts and re.fullmatch(r"[\w.:%-]+", path):
            return ""
        return f"expected {scheme}://HOST:PORT,HOST:PORT/SERVICE, with the addresses of the Sentinels"
    if len(hosts) > 1 or " " in hosts[0] + path:
        return _SEVERAL
    # Any other path may be the rest of a password, and is not quoted.
    shown = repr(path) if path.isalnum() else "its path"
    return f"{shown} is not a database number" if path and not path.isdigit() else ""


def _has_cut_password(parts: SplitResult) -> bool:
    """Return whether the password seems to contain an unescaped character that cut it short."""
    # An @ ends the credentials. If it appears in a later part of the URL, the password contains a #, ? or /.
    flags = [option for option in parts.query.split("&") if "=" not in option]
    rest = [parts.fragment, *flags, "" if parts.scheme == "unix" else parts.path]
    has_cut_option = bool(parts.fragment) and "password=" in parts.query  # A # truncated the password= option.
    return "@" in "".join(rest) or has_cut_option


def _option_problem(parts: SplitResult, reason: str) -> str:
    """Explain what is wrong with the options of a URL, given redis-py's error message."""
    # An @ in the options suggests that a ? split a password. The reason may quote the rest of it, so omit the reason.
    if "@" in parts.query:
        return f"its options are invalid; {_ESCAPES}"
    option = _OPTION.search(reason)
    if option is None:
        return reason.rstrip(".")
    if reason.startswith("Invalid"):
        return f"the value of {option[1]} is invalid"
    if option[1] in ("sentinel_username", "sentinel_password"):
        return f"option {option[1]} needs sentinel://"
    if option[1].startswith("ssl") and parts.scheme not in ("rediss", "valkeys", "sentinels"):
        return f"option {option[1]} needs {'redis' if parts.scheme == 'unix' else parts.scheme}s://"
    # An unknown option after password= may be the rest of a password with an &, so it is not named.
    if f"&{option[1]}=" in parts.query.partition("password=")[2]:
        return "an option after the password is unknown; in a password write %26 for &"
    return f"unknown option {option[1]}"


def _without_secrets(url: str) -> str:
    """Return the start of a URL for messages. The host is included only if it cannot be part of a password."""
    scheme, separator, rest = url.partition("://") if re.match(r"[\w+]*://", url) else ("", "", url)
    address, _, options = rest.partition("?")
    host = address.rpartition("@")[2].partition("/")[0]
    # An @ in the options suggests that a ? split a password, whose first part would then look like the host.
    shown = host if all(map(_HOST.fullmatch, host.split(","))) and "@" not in options else "…"
    return f"{scheme}{separator}{shown}" if url else "an empty URL"
