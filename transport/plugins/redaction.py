"""Keep the credentials of a plug-in's URL out of messages. The URL may be malformed, and its options are unknown."""

import re
from urllib.parse import unquote, unquote_plus

# An @ after the host suggests that the apparent host is the start of a password.
_HOSTS = re.compile(r"(?:[^/?#]*@)?([^/?#@]*)(?:[/?#][^@]*)?")
_HOST = re.compile(r"([\w.-]*|\[[\w.:]*\])(:\d{1,5})?")
_SECRET_OPTION = re.compile(r"(?i)[?&;][\w.-]*(?:pass|pwd|token|secret|key|auth|cred|sig|jwt|seed)[\w.-]*=([^&]+)")
_DELIMITER = re.compile(r"[/?#@:;,\[\]\s]")


def public_name(url: str) -> str:
    """Return a URL's scheme, and its hosts if they cannot be part of a password."""
    return f"{url.partition('://')[0].lower()}://{','.join(map(_hosts, _servers(url)))}"


def _servers(url: str) -> list[str]:
    """Return what follows each scheme in a list such as `a://b,a://c`, or the scheme of a single URL."""
    scheme, _, rest = url.partition("://")
    servers = rest.split(f",{scheme}://")
    # If only some parts have a login, the separator may be inside a password.
    return servers if len({"@" in server for server in servers}) == 1 else [rest]


def _hosts(server: str) -> str:
    found = _HOSTS.fullmatch(server)
    return found[1] if found and all(map(_HOST.fullmatch, found[1].split(","))) else "…"


def _password(server: str) -> str:
    # Without an @, what is no valid host may be a login whose host was forgotten.
    is_bare_login = "@" not in server and _hosts(server) == "…"
    user, _, password = (server if is_bare_login else server.rpartition("@")[0]).partition(":")
    return password or user  # A user without a password may be a token.


def describe_error(error: BaseException, url: str) -> str:
    """Return an error's type and message on one line, without the credentials of the URL."""
    given = [*map(_password, _servers(url)), *_SECRET_OPTION.findall(url)]
    secrets = {decode(secret) for secret in given for decode in (str, unquote, unquote_plus)}
    secrets |= {quoted for each in secrets for quoted in (repr(each)[1:-1], repr(each.encode(errors="replace"))[2:-1])}
    # A parser cuts a password at an unescaped delimiter, and may then quote a part as the host or the port.
    parts = {part for secret in secrets for part in _DELIMITER.split(secret)}
    text = str(error).replace(url, public_name(url))
    for secret in sorted(filter(None, secrets | parts), key=len, reverse=True):
        pattern = re.escape(secret) if secret in secrets else rf"(?<!\w){re.escape(secret)}(?!\w)"
        text = re.sub(pattern, "…", text, flags=re.IGNORECASE)
    return " ".join(f"{type(error).__name__}: {text}".split()).removesuffix(":")
