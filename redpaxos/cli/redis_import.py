"""Import the Redis transport ahead of its use, and in a process without users' code only the needed part of redis-py.

The transport uses only redis-py's connections. The rest would also load asyncio and OpenTelemetry.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module

from redpaxos.cli.options import Cluster
from redpaxos.support.schemes import names_broker

_UNUSED_MODULES = (
    "asyncio",
    "importlib.metadata",
    "redis._parsers.commands",
    "redis.asyncio",
    "redis.client",
    "redis.cluster",
    "redis.commands",
    "redis.keyspace_notifications",
    "redis.sentinel",
)


def import_redis(cluster: Cluster, *, has_user_code: bool) -> None:
    """Import the Redis transport, unless the cluster has another transport."""
    if names_broker(" ".join(cluster.redis)):
        return
    if not has_user_code:
        with _deferring_unused_modules(), _hiding("opentelemetry"):
            import_module("redis")
    import_module("redpaxos.transport.redis.threaded")


@contextmanager
def _deferring_unused_modules() -> Iterator[None]:
    """Make redis-py's imports of the unused modules lazy. Any other import is not, so no error path has to load it."""
    mode = sys.get_lazy_imports()
    former_filter = sys.get_lazy_imports_filter()
    sys.set_lazy_imports_filter(_is_unused)
    sys.set_lazy_imports("all")
    try:
        yield
    finally:
        sys.set_lazy_imports(mode)
        sys.set_lazy_imports_filter(former_filter)


def _is_unused(importer: str | None, module: str | None, names: tuple[str, ...] | None) -> bool:
    paths = [f"{module}.{name}" for name in names] if names else [str(module)]
    return str(importer).partition(".")[0] == "redis" and all(path.startswith(_UNUSED_MODULES) for path in paths)


@contextmanager
def _hiding(package: str) -> Iterator[None]:
    """Let an optional package seem absent, because an import inside `try` cannot be lazy.

    A package that is imported already stays visible, as under `opentelemetry-instrument`.
    """
    if package in sys.modules:
        yield
        return
    sys.modules[package] = None  # type: ignore[assignment]
    try:
        yield
    finally:
        del sys.modules[package]
