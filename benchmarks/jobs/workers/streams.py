"""A member of a consumer group of Redis Streams."""

import json
import os
from typing import Any

import redis

from benchmarks.jobs.workers import URL_VARIABLE, cook


def main() -> None:
    """Handle orders, and acknowledge each page of them with one command."""
    server: Any = redis.Redis.from_url(os.environ[URL_VARIABLE], protocol=2, socket_timeout=None)
    while True:
        [(_, page)] = server.xreadgroup("kitchen", "worker", {"orders": ">"}, count=100, block=0)
        for _, fields in page:
            cook(json.loads(fields[b"order"]))
        server.xack("orders", "kitchen", *(entry_id for entry_id, _ in page))


if __name__ == "__main__":
    main()
