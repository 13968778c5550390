"""Wait with a deadline for what a transport delivers or counts."""

import threading

from redpaxos.testing.inbox import DEADLINE_SECONDS
from redpaxos.testing.inbox import Inbox as Inbox  # noqa: PLC0414
from redpaxos.transport.base import TransportError


def wait_until(holds, what, deadline_seconds=DEADLINE_SECONDS):
    """Wait for a condition that cannot notify this thread, such as a counter's value."""
    never = threading.Event()
    for _ in range(int(deadline_seconds * 100)):
        if holds():
            return
        never.wait(0.01)
    raise AssertionError(f"not within {deadline_seconds} s: {what}")


def publish_until_received(transport, channel, inbox, deadline_seconds=DEADLINE_SECONDS):
    """Publish until a payload arrives, which proves that the transport works again."""
    seen = len(inbox.deliveries)

    def is_received():
        try:
            transport.publish(channel, b"again")
        except TransportError:
            return False
        return len(inbox.deliveries) > seen

    wait_until(is_received, f"a payload arrives on {channel}", deadline_seconds)
