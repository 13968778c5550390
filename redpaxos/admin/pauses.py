"""Warn of the consumers' pauses of over a day, which neither the lag nor the parked streams show."""

from contextlib import suppress

from redpaxos.admin.health import Health, NodeWarning
from redpaxos.client import Client
from redpaxos.errors import RedpaxosError
lazy from redpaxos.consumers import WaitingStream, advice
lazy from redpaxos.consumers.status import longest_pauses


def pause_warnings(client: Client, health: Health, timeout: float) -> list[NodeWarning]:
    """Return a warning for each consumer that has such a pause. The nodes' reports do not have the pauses."""
    pauses: dict[str, list[WaitingStream]] = {}
    if health.healthy and any(report.consumers for report in health.reports):
        with suppress(RedpaxosError):  # The cluster has failed since its reports, which must still be shown.
            pauses = longest_pauses(client.kv, timeout)
    return [NodeWarning(health.leader, "consumer_paused", _describe(*each)) for each in pauses.items()]


def _describe(name: str, waiting: list[WaitingStream]) -> str:
    first, *others = waiting
    pause = f"waits at revision {first.revision} of stream {first.stream!r} until {first.until:%Y-%m-%d %H:%M} UTC"
    more = f", and has {len(others)} more pauses of over a day" if others else ""
    return f"consumer {name} {pause}{more}: {advice.for_entry(name, first.revision)}"
