"""The workers, which all call cook(). Each is a module of its own, so that its start imports only its own library.

actor      the class for `redpaxos consumer run --handler`
learner    an ephemeral learner that feeds the same class
streams    a consumer group of Redis Streams
tasks      a task of Dramatiq
jetstream  a pull consumer of NATS JetStream
"""

import json
import os
import time
from typing import Any

URL_VARIABLE = "BENCHMARK_URL"
REPORT_PREFIX = "cooked "

_calls: list[tuple[int, float, float]] = []


def cook(order: dict[str, Any]) -> None:
    """Record an order's number, and when it was sent and handled. Print the records after the last order of a load."""
    _calls.append((order["number"], order["sent_at"], time.monotonic()))
    if len(_calls) == order["load_count"]:
        with open(os.dup(1), "w") as output:  # Dramatiq redirects sys.stdout to its log.
            output.write(f"{REPORT_PREFIX}{json.dumps(_calls)}\n")
        _calls.clear()
