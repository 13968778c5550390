"""The module for Dramatiq's worker."""

import os
from typing import Any

import dramatiq
import msgspec
from dramatiq.brokers.redis import RedisBroker

from benchmarks.jobs.workers import URL_VARIABLE, cook


class _Encoder(dramatiq.JSONEncoder):
    def decode(self, data: bytes) -> Any:
        return msgspec.json.decode(data)


def set_up() -> None:
    """Create the broker and the task."""
    dramatiq.set_encoder(_Encoder())
    dramatiq.set_broker(RedisBroker(url=os.environ[URL_VARIABLE]))
    dramatiq.actor(cook)
