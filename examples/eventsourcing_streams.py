"""The recorder of eventsourcing_module.py for aggregates: each aggregate is a stream."""

import math
from contextlib import suppress
from itertools import islice, pairwise, takewhile, tee

from eventsourcing.persistence import AggregateRecorder, IntegrityError, StoredEvent
from eventsourcing_types import library_errors, to_fields, to_value

import redpaxos


def unless_erased(entries):
    """Yield the entries, or nothing if all are erased. Erase an aggregate's snapshots together with its events.

    If only some are erased, reading their values fails, because skipping them would give a wrong state.
    """
    ahead, entries = tee(entries)
    if not all(entry.is_erased for entry in ahead):
        yield from entries


class StreamRecorder(AggregateRecorder):
    """Keeps the events or the snapshots of each aggregate in the stream `APPLICATION/PURPOSE/ID`."""

    def __init__(self, cluster, application, purpose="events"):
        self.cluster = cluster
        self.prefix = f"{application}/{purpose}/"

    def insert_events(self, stored_events, **_):
        self.record(stored_events, {})

    @library_errors()
    def select_events(self, originator_id, *, gt=None, lte=None, desc=False, limit=None):
        stream = self.cluster.stream(f"{self.prefix}{originator_id}")
        # To take a snapshot, save() reads up to a version after its commit. That read must outlast an outage.
        options = {"limit": limit if desc else None} if lte is None else {"timeout": math.inf}
        entries = stream.read(backwards=True, **options)
        newer = takewhile(lambda entry: gt is None or entry.value["number"] > gt, unless_erased(entries))
        values = (entry.value for entry in newer if lte is None or entry.value["number"] <= lte)
        return [StoredEvent(*to_fields(value)) for value in islice(values if desc else reversed([*values]), limit)]

    @library_errors()
    def last_entry(self, stream):
        return next(self.cluster.stream(stream).read(backwards=True, limit=1), None)

    @library_errors()
    def record(self, events, other_values):
        """Append the events, and the values of other streams, atomically. Return the revisions of the events."""
        streams = [f"{self.prefix}{event.originator_id}" for event in events]
        values = {stream: [] for stream in streams} | other_values
        for stream, event in zip(streams, events, strict=True):
            values[stream].append(to_value(event))
        while values:
            if_versions = {stream: self.check_order(stream, own) for stream, own in values.items()}
            with suppress(redpaxos.ConflictError):  # Another writer came first, so check again.
                # After a timeout the events might be committed, and a retry would save them twice.
                entries = self.cluster.append_to_streams(values, if_versions=if_versions, timeout=math.inf)
                return [entries[stream].pop(0).revision for stream in streams]
        return []

    def check_order(self, stream, values):
        """Return the stream's last version if these values may follow it.

        The library's numbers must increase. They cannot be the stream's versions, because they may start at 0 and,
        for snapshots and positions, have gaps.
        """
        last = self.last_entry(stream)
        numbers = [value["number"] for value in ([last.value, *values] if last else values)]
        if any(first >= second for first, second in pairwise(numbers)):
            raise IntegrityError(f"the numbers in stream {stream} would not increase: {numbers}")
        return last.version if last else 0
