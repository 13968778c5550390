"""Print a consumer's status for `redpaxos consumer ls`."""

from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from msgspec.structs import asdict

from redpaxos.cli.output import print_json, print_line, time_text
from redpaxos.client import Client
from redpaxos.consumers import Consumer, ConsumerStatus, ParkedStream, WaitingStream, advice
from redpaxos.consumers.status import error_type, kind_of, problems_of
from redpaxos.machines.kv.consumers import Kind
from redpaxos.support.queue_names import queue_stream

# The text lists at most this many parked streams of a consumer, and as many waiting ones. Only their entries are read.
_LISTED_COUNT = 100
_ERROR_TYPE_COUNT = 20

type _Origins = dict[int, dict[str, str]]
"""The `id` and the `time` of failed entries, by revision."""


def print_consumers(client: Client, timeout: float, *, as_json: bool) -> None:
    """Print all consumers."""
    statuses = client.consumers(timeout=timeout)
    has_queues = any(each.prefix == queue_stream(each.name) for each in statuses)
    lengths = _queue_lengths(client, timeout) if has_queues else {}
    for status in statuses:
        _print_consumer(client.consumer(status.name), status, lengths.get(status.name), timeout, as_json=as_json)


def _queue_lengths(client: Client, timeout: float) -> dict[str, int]:
    """Return the lengths of the task queues, as the leader counts them."""
    for report in client.reports(timeout=timeout):
        if "revision" in report and report.get("leader") == report["node"]:
            consumers = report.get("consumers", {})
            return {name: each["queue_length"] for name, each in consumers.items() if "queue_length" in each}
    return {}


def _print_consumer(
    consumer: Consumer, status: ConsumerStatus, queue_length: int | None, timeout: float, *, as_json: bool
) -> None:
    """Print a consumer, with the ids and times of its first failed entries."""
    revisions = [each.revision for each in status.parked[:_LISTED_COUNT]]
    revisions += [each.revision for each in status.waiting[:_LISTED_COUNT]]
    origins = {
        entry.revision: {"id": entry.id, "time": time_text(entry.time)}
        for entry in consumer._entries_at(revisions, timeout)  # noqa: SLF001
    }
    if as_json:
        print_json(_record_of(status, origins) | ({} if queue_length is None else {"queue_length": queue_length}))
        return
    print_line(_headline(status) + ("" if queue_length is None else f"  queue length {queue_length}"))
    problems = [f"{state}: {text}" for state, text in problems_of(status).items()]
    for line in (*problems, *_stream_lines(status, origins)):
        print_line(f"  {line}")


def _record_of(status: ConsumerStatus, origins: _Origins) -> dict[str, Any]:
    record = asdict(status)
    if not status.blocked:
        del record["blocked"]
    for field in ("parked", "waiting"):
        record[field] = [asdict(each) | origins.get(each.revision, {}) for each in record[field]]
    return record


def _headline(status: ConsumerStatus) -> str:
    parts = [status.name]
    if status.prefix:
        parts.append(f"prefix {status.prefix!r}")
    if (kind := kind_of(status)) is not Kind.ORDERED:
        parts.append(kind)
    is_parked = bool(status.parked) and status.parked[0].revision == status.next_revision
    parts.append(f"{'oldest parked' if is_parked else 'next'} revision {status.next_revision}")
    parts += f"lag {status.lag}", f"workers {len(status.workers)}"
    if status.backlog:
        parts.append(f"backlog {status.backlog}")
    return "  ".join(parts)


def _stream_lines(status: ConsumerStatus, origins: _Origins) -> Iterator[str]:
    """Describe the workers, and the streams that have a slow call, are parked, or wait."""
    now = datetime.now(UTC)
    kind = kind_of(status)
    yield from (f"worker {worker}" for worker in status.workers)
    for call in status.slow_calls:
        seconds = (now - call.since).total_seconds()
        yield f"the call for {call.stream!r} at revision {call.revision} has run for {seconds:.0f} s on {call.worker}"
    for parked in status.parked[:_LISTED_COUNT]:
        yield f"{_subject(parked, kind)} is parked at revision {parked.revision}: {parked.error}{_behind(parked)}"
        yield from _origin_lines(origins.get(parked.revision))
    if unlisted := status.parked[_LISTED_COUNT:]:
        yield f"parked {advice.plural_of(kind)} that only -o json lists: {len(unlisted)} ({_error_counts(unlisted)})"
    for each in status.waiting[:_LISTED_COUNT]:
        due = f"attempt {each.attempts + 1} is due in {max(0.0, (each.until - now).total_seconds()):.0f} s"
        yield f"{_subject(each, kind)} waits at revision {each.revision}: {due}{_behind(each)}"
        yield from _origin_lines(origins.get(each.revision))
    if status.waiting[_LISTED_COUNT:]:
        yield f"waiting {advice.plural_of(kind)} that only -o json lists: {len(status.waiting) - _LISTED_COUNT}"


def _subject(failed: ParkedStream | WaitingStream, kind: Kind) -> str:
    return f"an entry of {failed.stream!r}" if kind is Kind.UNORDERED else repr(failed.stream)


def _behind(failed: ParkedStream | WaitingStream) -> str:
    return f" (entries behind it: {failed.backlog})" if failed.backlog else ""


def _origin_lines(origin: dict[str, str] | None) -> Iterator[str]:
    """Describe a failed entry, unless it is trimmed. In a batch, only the first entry has the id."""
    if origin is not None:
        yield f"  appended at {origin['time']}" + (f" with the id {origin['id']!r}" if origin["id"] else "")


def _error_counts(parked: list[ParkedStream]) -> str:
    """Return how often each type of error occurs, so that a frequent one does not hide the others."""
    counts = Counter(error_type(each.error) for each in parked).most_common()
    if rare := counts[_ERROR_TYPE_COUNT:]:
        counts[_ERROR_TYPE_COUNT:] = [("other errors", sum(count for _, count in rare))]
    return ", ".join(f"{kind}: {count}" for kind, count in counts)
