"""Make entries for the tests of a handler."""

from datetime import UTC, datetime
from typing import Any
from uuid import UUID

from msgspec.structs import replace

from redpaxos.decisions import EPOCH, MILLISECOND, Decision
from redpaxos.errors import RejectedError
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.headers import Headers
from redpaxos.protocol.values import Entry
from redpaxos.rpc.arguments import checked_id, checked_number, checked_stream, stored_values, to_json
from redpaxos.rpc.commands import to_decision


def make_entry(
    value: Any,
    *,
    stream: str | None = None,
    version: int | None = None,
    headers: Headers | None = None,
    revision: int = 1,
    id: str | UUID | None = None,
    time: datetime | None = None,
    attempt: int = 1,
) -> Decision:
    """Return an entry as a reader would get it, without a cluster.

    >>> entry = make_entry({"item": "tea"}, stream="customer/ann", version=2, headers={"type": "placed"})
    >>> entry.json, entry.version, entry.headers
    (b'{"item":"tea"}', 2, {'type': 'placed'})

    By default, the entry is the first of its stream, and has a random id and the current time. Raises RejectedError if
    the value, the stream, the headers, the id or the attempt are invalid.

    Entries with one revision can have the same `key`, so give each its own if the handler ignores repeats.
    """
    if version is not None and stream is None:
        raise RejectedError("a version needs a stream")
    (stored,) = stored_values([to_json(value)], headers)
    entry = Entry(
        revision=revision,
        slot=revision - 1,
        ballot=Ballot(1, "n1"),
        id=checked_id(id),
        value=stored,
        time=((time or datetime.now(UTC)).astimezone(UTC) - EPOCH) // MILLISECOND,
        stream="" if stream is None else checked_stream(stream),
        version=0 if stream is None else version or 1,
    )
    return replace(to_decision(entry, mine=False), attempt=checked_number("attempt", attempt, lowest=1) or 1)
