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
    scheme, _, rest = url.partition("://")
    found = _HOSTS.fullmatch(rest)
    hosts = found[1] if found and all(map(_HOST.fullmatch, found[1].split(","))) else "…"
    return f"{scheme.lower()}://{hosts}"


def describe_error(error: BaseException, url: str) -> str:
    """Return an error's type and message on one line, without the credentials of the URL."""
    rest = url.partition("://")[2]
    # Without an @, what is no valid host may be a login whose host was forgotten.
    is_bare_login = "@" not in rest and public_name(url).endswith("…")
    user, _, password = (rest if is_bare_login else rest.rpartition("@")[0]).partition(":")
    given = [password or user, *_SECRET_OPTION.findall(url)]  # A user without a password may be a token.
    secrets = {decode(secret) for secret in given for decode in (str, unquote, unquote_plus)}
    secrets |= {quoted for each in secrets for quoted in (repr(each)[1:-1], repr(each.encode(errors="replace"))[2:-1])}
    # A parser cuts a password at an unescaped delimiter, and may then quote a part as the host or the port.
    parts = {part for secret in secrets for part in _DELIMITER.split(secret)}
    text = str(error).replace(url, public_name(url))
    for secret in sorted(filter(None, secrets | parts), key=len, reverse=True):
        pattern = re.escape(secret) if secret in secrets else rf"(?<!\w){re.escape(secret)}(?!\w)"
        text = re.sub(pattern, "…", text, flags=re.IGNORECASE)
    return " ".join(f"{type(error).__name__}: {text}".split()).removesuffix(":")
