"""Replace redis-py's client, for a library that creates the locks itself and takes no `lock_class`.

Use `redpaxos.redis.client.Redis` in place of `redis.client.Redis`.
"""

from datetime import timedelta
from typing import Any

import redis

from redpaxos.redis.lock import Lock
from redpaxos.support.durations import to_seconds

__all__ = ["Redis"]


class Redis(redis.Redis):
    """A redis-py client whose `lock()` returns the drop-in Lock. Everything else still goes to Redis.

    With this option of django-redis, Django's `cache.lock()` returns such a lock::

        options = CACHES["default"]["OPTIONS"]
        options["REDIS_CLIENT_CLASS"] = "redpaxos.redis.client.Redis"
    """

    def lock(  # noqa: PLR0917 - those of redis-py.
        self,
        name: str,
        timeout: float | timedelta | None = None,
        sleep: float | timedelta = 0.1,
        blocking: bool = True,
        blocking_timeout: float | timedelta | None = None,
        lock_class: Any = None,
        *others: Any,
        **options: Any,
    ) -> Any:
        """Return a `redpaxos.redis.lock.Lock`, unless `lock_class` names another class."""
        timeout = to_seconds(timeout)
        sleep = to_seconds(sleep)
        blocking_timeout = to_seconds(blocking_timeout)
        return super().lock(name, timeout, sleep, blocking, blocking_timeout, lock_class or Lock, *others, **options)
