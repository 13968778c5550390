"""The module for Dramatiq's worker."""

import os
from importlib import import_module

from benchmarks.jobs.workers import URL_VARIABLE, cook


def set_up() -> None:
    """Create the broker and the task. Only benchmarks/peers/install.sh installs Dramatiq."""
    dramatiq = import_module("dramatiq")
    dramatiq.set_broker(import_module("dramatiq.brokers.redis").RedisBroker(url=os.environ[URL_VARIABLE]))
    dramatiq.actor(cook)
