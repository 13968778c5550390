"""The real ioredis, which sends all commands of a program over one connection, with redis-semaphore."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.helpers.needs import NODE_PATH

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.needs("redis-semaphore")]


def test_a_mutex_stays_held_while_its_client_takes_1000_locks_concurrently(start_gateway, python):
    """It runs for longer than the mutex's TTL."""
    first_slot = python.end_slot()
    gateway = start_gateway(deadline_seconds=None)
    command = ["node", Path(__file__).with_name("burst.js"), str(gateway.number)]
    result = json.loads(subprocess.check_output(command, env=os.environ | {"NODE_PATH": NODE_PATH}, timeout=120))
    lock_count = 1000 * result.pop("bursts")
    assert result == {"acquired": lock_count, "isHeld": True, "isLost": False, "isStolen": False}
    assert gateway.redis().keys("mutex:job-*") == []
    # A fast machine could keep the mutex even with one commit round for each command.
    assert python.end_slot() - first_slot < lock_count / 4
