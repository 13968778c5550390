"""Describe each consumer and queue for the status page and for `status --watch`."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Literal, TypedDict

from redpaxos.admin.health import Health
from redpaxos.consumers import ConsumerStatus, advice
from redpaxos.consumers.status import error_type, kind_of, problems_of
from redpaxos.consumers.survey import LISTED_COUNT, Outline
from redpaxos.support.text import duration_text

NO_WORKER = "backlog, no worker"


class StreamRow(TypedDict):
    """A stream that has a slow call, is parked, or waits for its next attempt."""

    state: Literal["slow call", "parked", "waiting"]
    stream: str
    revision: int
    detail: str
    behind: int


class Card(TypedDict):
    """One consumer or queue. `handled` grows by one with each handled entry."""

    name: str
    kind: str
    prefix: str
    marks: list[str]
    workers: list[str]
    figures: dict[str, int]
    handled: int
    streams: list[StreamRow]
    unlisted: str


def cards_of(health: Health, outlines: list[Outline], *, shows_values: bool) -> list[Card]:
    """Return the cards. Those that need an operator come first, and then those with failed entries."""
    reported = health.nodes[health.leader].consumers
    now = datetime.now(UTC)
    cards = [
        _card(each, reported.get(each.status.name, {}).get("queue_length"), now, shows_values=shows_values)
        for each in outlines
    ]
    return sorted(cards, key=lambda card: (set(card["marks"]) <= {NO_WORKER}, not card["marks"], not card["streams"]))


def _card(outline: Outline, queue_length: int | None, now: datetime, *, shows_values: bool) -> Card:
    status = outline.status
    marks = list(problems_of(status))
    if status.slow_calls:
        marks.append("slow call")
    if not status.workers and (outline.has_backlog or queue_length):
        marks.append(NO_WORKER)
    return {
        "name": status.name,
        "kind": kind_of(status) if queue_length is None else "task queue",
        "prefix": status.prefix if queue_length is None else "",
        "marks": marks,
        "workers": status.workers,
        "figures": {
            "workers": len(status.workers),
            **({"lag": status.lag} if queue_length is None else {"queued": queue_length}),
            "waiting": outline.waiting_count,
            "parked": outline.parked_count,
            "behind them": status.backlog,
            "next revision": status.next_revision,
        },
        "handled": outline.handled_count,
        "streams": list(_rows(status, now, shows_values=shows_values)),
        "unlisted": _unlisted(outline),
    }


def _rows(status: ConsumerStatus, now: datetime, *, shows_values: bool) -> Iterator[StreamRow]:
    for call in sorted(status.slow_calls, key=lambda each: each.since)[:LISTED_COUNT]:
        detail = f"has run for {duration_text((now - call.since).total_seconds())} on {call.worker}"
        yield StreamRow(state="slow call", stream=call.stream, revision=call.revision, detail=detail, behind=0)
    for each in status.parked:
        detail = each.error if shows_values else error_type(each.error)
        yield StreamRow(state="parked", stream=each.stream, revision=each.revision, detail=detail, behind=each.backlog)
    for one in status.waiting:
        detail = f"attempt {one.attempts + 1} is due in {duration_text((one.until - now).total_seconds())}"
        yield StreamRow(state="waiting", stream=one.stream, revision=one.revision, detail=detail, behind=one.backlog)


def _unlisted(outline: Outline) -> str:
    """Count what has no row, or return an empty string."""
    status = outline.status
    counts = {
        "slow": len(status.slow_calls) - LISTED_COUNT,
        "parked": outline.parked_count - len(status.parked),
        "waiting": outline.waiting_count - len(status.waiting),
    }
    parts = [f"{count:,} more {state}" for state, count in counts.items() if count > 0]
    if not outline.is_complete:
        parts.append(f"still counting the waiting {advice.plural_of(kind_of(status))}")
    return ", ".join(parts)
