"""A slow publisher, whose longest wait is the pause that users see during maintenance."""

import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from uuid import uuid4

from benchmarks.load.wire import Wire

_PUBLISH_SECONDS = 0.02
_REPEAT_SECONDS = 0.25
_TIMEOUT_SECONDS = 300


@contextmanager
def steady_publisher(url: str, cluster: str) -> Iterator[list[float]]:
    """Publish 0, 1, 2 and so on during the block. The list receives how long each took to be announced."""
    waits: list[float] = []
    stopping = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        publisher = pool.submit(_publish, url, cluster, stopping, waits)
        try:
            yield waits
        finally:
            stopping.set()
        publisher.result()


def _publish(url: str, cluster: str, stopping: threading.Event, waits: list[float]) -> None:
    with closing(Wire(url, f"redpaxos:{cluster}:chosen")) as wire:
        while not waits or not stopping.wait(_PUBLISH_SECONDS):
            name = str(uuid4())
            began = time.monotonic()
            while time.monotonic() < began + _TIMEOUT_SECONDS:
                wire.send([(f"redpaxos:{cluster}:propose", json.dumps({"id": name, "value": len(waits)}).encode())])
                if _is_announced(wire, name):
                    break
            waits.append(time.monotonic() - began)


def _is_announced(wire: Wire, name: str) -> bool:
    while frames := wire.receive(_REPEAT_SECONDS):
        if any(json.loads(payload).get("id") == name for _, payload in frames):
            return True
    return False
