"""Warn of the consumers' states that the nodes' reports lack: trimmed entries, slow calls and pauses of over a day."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from redpaxos.admin.health import Health, NodeWarning
from redpaxos.client import Client
from redpaxos.consumers import advice
from redpaxos.consumers.status import problems_of
from redpaxos.consumers.survey import Outline, outlines_with_all_pauses
from redpaxos.errors import RedpaxosError


def read_consumer_warnings(client: Client, health: Health, timeout: float) -> list[NodeWarning]:
    """Read the consumers, and return these warnings."""
    outlines: list[Outline] = []
    if health.healthy and health.has_consumers:
        with suppress(RedpaxosError):  # The cluster has failed since its reports, which must still be shown.
            outlines = outlines_with_all_pauses(client.kv, client._log_reader, timeout)  # noqa: SLF001
    return list(consumer_warnings(health, outlines))


def consumer_warnings(health: Health, outlines: Iterable[Outline]) -> Iterator[NodeWarning]:
    """Yield at most one warning of each kind for each consumer."""
    for outline in outlines:
        status = outline.status
        subject = f"consumer {status.name}"
        if problem := problems_of(status).get("overtaken"):
            yield NodeWarning(health.leader, "consumer_overtaken", f"{subject} is overtaken: {problem}")
        if status.slow_calls:
            call = min(status.slow_calls, key=lambda each: each.since)
            more = f", and {len(status.slow_calls) - 1} more" if status.slow_calls[1:] else ""
            text = f"has a call that has run for over a minute, at revision {call.revision} on {call.worker}{more}"
            remedy = "if it hangs, restart that worker, and give it a time limit"
            yield NodeWarning(health.leader, "consumer_call_slow", f"{subject} {text}: {remedy}")
        if outline.long_pauses:
            first = outline.long_pauses[0]
            # The reader's terminal or page escapes the name.
            place = f"revision {first.revision} of stream '{first.stream}'"
            other_count = outline.long_pause_count - 1
            more = f", and has {other_count} more pauses of over a day" if other_count else ""
            text = f"waits at {place} until {first.until:%Y-%m-%d %H:%M} UTC{more}"
            remedy = advice.for_entry(status.name, first.revision)
            yield NodeWarning(health.leader, "consumer_paused", f"{subject} {text}: {remedy}")
