"""Requests on the JSON channel of a real cluster, with their responses."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from uuid import uuid4

import redis

from tests.helpers.cluster import DEADLINE_SECONDS, Cluster


@contextmanager
def published(cluster: Cluster, request: dict[str, Any]) -> Iterator[Iterator[dict[str, Any]]]:
    """Publish a request with its own reply channel, and yield an iterator over the responses."""
    name = uuid4().hex
    with redis.Redis.from_url(cluster.server.url) as server, server.pubsub() as replies:
        replies.subscribe(f"redpaxos:{cluster.name}:reply:{name}")
        assert replies.get_message(timeout=DEADLINE_SECONDS)["type"] == "subscribe"
        server.publish(f"redpaxos:{cluster.name}:propose", json.dumps(request | {"reply": name}, separators=(",", ":")))
        messages = iter(lambda: replies.get_message(timeout=DEADLINE_SECONDS), None)
        yield (json.loads(message["data"]) for message in messages)


def answer_to(cluster: Cluster, **request: object) -> dict[str, Any]:
    """Return the first final response. Republish the request after any other response."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        with published(cluster, request) as answers:
            answer = next(answers)
        if not answer.get("reason", "").startswith("unknown:"):
            return answer
        assert time.monotonic() < deadline, answer
