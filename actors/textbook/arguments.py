"""Decide what start() passes to the constructor of a subclass.

A constructor gets the arguments of start(), as in Pykka. One that was written for release 0.6 gets `(node, network)`
instead. Its signature and the arguments usually show which kind it is. Otherwise, its call of super() does.
"""

from collections.abc import Callable, Iterable
from typing import Any

from redpaxos.support.signatures import signature_of

NODE_KEYWORDS = frozenset(("network", "name", "acceptors", "data_dir", "settings"))
"""The parameters of start() that describe the node."""

_POSITIONAL_COUNT = 3  # The network, the name and the acceptors.
_NETWORK_NAMES = ("network", "net")


class NoAcceptorsError(TypeError):
    """A constructor has passed only two arguments to that of its base class, as one for release 0.6 does."""


def takes_node(constructor: Callable[..., None], args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    """Return whether a subclass's constructor takes `(node, network)`, given these arguments of start()."""
    _, *names = signature_of(constructor).parameters
    if names[:2] == ["node", "network"]:
        return True
    if "name" in names or not _accepts(constructor, None, None):
        return False
    if not _accepts(constructor, *args, **kwargs):
        return True
    # Both calls fit, because the constructor has optional parameters or takes any number of them.
    if "acceptors" in names or not _describe_node(args, kwargs):
        return False
    if names[0] == "node":
        return True
    if names[0] in _NETWORK_NAMES and "node" not in names[1:2]:
        return False
    takes_any_count = _accepts(constructor, *[None] * (len(names) + 1))
    return len(args) == _POSITIONAL_COUNT and not takes_any_count


def can_take_node(constructor: Callable[..., None], args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    """Return whether start() could pass `(node, network)` instead of these arguments."""
    return _describe_node(args, kwargs) and _accepts(constructor, None, None)


def _describe_node(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    """Return whether the arguments could be a network, a name and the acceptors."""
    if len(args) < _POSITIONAL_COUNT:
        return "acceptors" in kwargs
    return len(args) == _POSITIONAL_COUNT and isinstance(args[-1], Iterable)


def _accepts(constructor: Callable[..., None], /, *args: Any, **kwargs: Any) -> bool:
    return can_call(constructor, None, *args, **kwargs)


def can_call(function: Any, /, *args: Any, **kwargs: Any) -> bool:
    """Return whether `function` can be called with these arguments."""
    try:
        signature_of(function).bind(*args, **kwargs)
    except TypeError:
        return False
    except ValueError:  # A function in C may have no signature.
        return True
    return True
