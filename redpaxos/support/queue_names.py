"""Name the consumer and the stream of a task queue. Stores hold these names, so they never change."""

import hashlib
import re


def consumer_name(queue: str) -> str:
    """Return the name of a queue's consumer. A name that does not fit ends in a digest."""
    plain = re.sub(r"[^A-Za-z0-9_.-]", "_", queue)
    if plain == queue and len(queue) <= 64:
        return queue
    return f"{plain[:47]}.{hashlib.sha256(queue.encode()).hexdigest()[:16]}"


def queue_stream(consumer: str) -> str:
    """Return a queue's only stream, which is also its consumer's prefix. So it begins no other queue's stream."""
    return f"task-queue/{consumer}/"
