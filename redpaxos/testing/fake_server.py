"""Create the fakeredis server of a test cluster, even while the test has patched redis-py."""

import sys
from contextlib import ExitStack
from typing import Any

from redpaxos.errors import AddressError

# The classes from which fakeredis derives its clients. Each package takes them from its module `client`.
_BASE_CLASSES = {
    "redis": ("Redis", "StrictRedis"),
    "redis.asyncio": ("Redis",),
    "valkey": ("Valkey", "StrictValkey"),
    "valkey.asyncio": ("Valkey",),
}


def new_fakeredis() -> tuple[Any, Any]:
    """Return a new FakeServer, and a client of it."""
    with ExitStack() as undo:
        if "fakeredis" not in sys.modules:
            _suspend_patches(undo)
        try:
            import fakeredis
        except ImportError as error:
            raise AddressError(
                'fakeredis is missing: run `pip install fakeredis`, or choose the transport "memory"'
            ) from error
    server = fakeredis.FakeServer()
    return server, fakeredis.FakeRedis(server=server)


def _suspend_patches(undo: ExitStack) -> None:
    """Restore the real client classes until `undo` closes, because fakeredis cannot derive a class from a mock."""
    for package_name, class_names in _BASE_CLASSES.items():
        if package := sys.modules.get(package_name):
            for name in class_names:
                undo.callback(setattr, package, name, getattr(package, name))
                setattr(package, name, getattr(package.client, name))
