"""Find, import and validate the plug-in that a URL's scheme names."""

import inspect
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from importlib import import_module
from importlib.util import find_spec

from redpaxos.support.schemes import REDIS_SCHEMES
from redpaxos.transport.base import TransportUrlError
from redpaxos.transport.credentials import WithLogin
from redpaxos.transport.custom import PubSub, method_faults, takes
from redpaxos.transport.pieces import limit_faults
from redpaxos.transport.plugins.redaction import describe_error, public_name

# A suffix, as in mqtt+tls://, is for the plug-in to interpret.
_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9]*)(?:\+[A-Za-z0-9]+)*://")
_BETWEEN_URLS = re.compile(r"\s(?=[\w+]+://)")


@dataclass(frozen=True)
class Plugin:
    """A URL, and the class that connects to it."""

    name: str  # The URL without its credentials, path and options.
    url: str = field(repr=False)
    connect: Callable[[str], PubSub]


def find_plugin(servers: object) -> Plugin | None:
    """Return the plug-in for these servers, or None if they need none or its module does not exist.

    Raises TransportUrlError if the plug-in cannot be used.
    """
    given = servers.servers if isinstance(servers, WithLogin) else servers
    listed = given if isinstance(given, list | tuple) else [given]
    urls = [url.strip() for each in listed if isinstance(each, str) for url in _BETWEEN_URLS.split(each.strip())]
    for url in urls:
        module = _module_of(url)
        if not module:
            continue
        if len(listed) > 1 or len(urls) > 1:
            raise _unusable(url, "a custom transport takes one URL, and no other server")
        if isinstance(servers, WithLogin):
            raise _unusable(url, "a custom transport takes neither --credentials-file nor --credentials-command")
        return Plugin(public_name(url), url, _load(module, url))
    return None


def _module_of(url: str) -> str:
    """Return the name of the module that serves a URL, or an empty string if there is none."""
    scheme = _SCHEME.match(url)
    if scheme is None or scheme[1].lower() in REDIS_SCHEMES:
        return ""
    module = f"redpaxos_{scheme[1].lower()}"
    return module if module in sys.modules or find_spec(module) else ""


def _load(module: str, url: str) -> Callable[[str], PubSub]:
    try:
        kind = getattr(import_module(module), "Transport", None)
    except (Exception, SystemExit) as error:
        raise _unusable(url, f"importing {module} raised {describe_error(error, url)}") from None
    if not isinstance(kind, type):
        raise _unusable(url, f"{module} has no class Transport")
    if faults := list(_class_faults(kind)):
        raise _unusable(url, f"{module}.Transport is not a transport: {'; '.join(faults)}")
    return kind


def _class_faults(kind: type) -> Iterator[str]:
    """Yield the mistakes that show without a broker. No retry would fix them."""
    if not takes(kind, ("url",)):
        yield "it cannot be called as Transport(url)"
    yield from method_faults(kind, is_unbound=True)
    limit = getattr(kind, "max_payload_bytes", None)
    if inspect.isfunction(limit) or not hasattr(limit, "__get__"):  # A property has a value only in an instance.
        yield from limit_faults(limit)


def _unusable(url: str, reason: str) -> TransportUrlError:
    return TransportUrlError(f"cannot use {public_name(url)}: {reason}")
