"""Give both event stores the same work in interleaved rounds, and check what they return."""

import os
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.conditions import note, require_modules
from benchmarks.documents import note_compression, varied_orders
from benchmarks.events.stores import Event, EventStore, postgres_store, redpaxos_store
from benchmarks.peers.comparison import HEADINGS, compared
from benchmarks.report import markdown
from benchmarks.systems.processes import ProcessError

_STREAM_LENGTH = 20
# The log is filled by appends to this many streams at a time, so the events of one stream are far apart.
_FILL_COUNT = 16
_VALUE_BYTES = 1024


def compare_event_stores(round_count: int, command_count: int) -> Iterator[str]:
    """Yield the manual's row. Each command has a stream of its own."""
    from tests.helpers.needs import find_postgresql

    require_modules("psycopg_binary")  # The driver in pure Python is slow.
    programs = find_postgresql()
    if programs is None:
        raise ProcessError("PostgreSQL is not installed; run benchmarks/peers/install.sh")
    note_compression("1 KiB", varied_orders(_VALUE_BYTES))
    streams = [f"order/{number}" for number in range(round_count * command_count)]
    with (
        TemporaryDirectory(prefix="redpaxos-bench-") as our_directory,
        TemporaryDirectory(prefix="redpaxos-bench-") as their_directory,
        redpaxos_store(Path(our_directory).resolve()) as ours,
        postgres_store(Path(their_directory).resolve(), programs) as theirs,
    ):
        rates: dict[EventStore, list[float]] = {ours: [], theirs: []}
        for store in rates:
            note(store.name, store.about)
            _fill(store, streams)
        os.sync()
        for number in range(round_count):
            for store in reversed(rates) if number % 2 else rates:
                rates[store].append(_command_rate(store, streams[number::round_count]))
    yield markdown(HEADINGS, [compared("event-sourced command", "one host", rates[ours], theirs.name, rates[theirs])])


def _value_of(stream: str, version: int) -> object:
    orders = varied_orders(_VALUE_BYTES)
    return orders[(int(stream.removeprefix("order/")) * (_STREAM_LENGTH + 1) + version) % len(orders)]


def _append(store: EventStore, streams: list[str], version: int) -> None:
    store.append({stream: _value_of(stream, version) for stream in streams}, version)


def _fill(store: EventStore, streams: list[str]) -> None:
    for version in range(1, _STREAM_LENGTH + 1):
        for first in range(0, len(streams), _FILL_COUNT):
            _append(store, streams[first : first + _FILL_COUNT], version)


def _command_rate(store: EventStore, streams: list[str]) -> float:
    began = time.perf_counter()
    for stream in streams:
        _check_events(store.load(stream), stream)
        _append(store, [stream], _STREAM_LENGTH + 1)
    return len(streams) / (time.perf_counter() - began)


def _check_events(events: Iterable[Event], stream: str) -> None:
    """Raise ProcessError unless the events are all versions of the stream, in order.

    Only the first value is compared, because that costs about as much as decoding it.
    """
    found = list(events)
    expected = [(stream, version) for version in range(1, _STREAM_LENGTH + 1)]
    if [event[:2] for event in found] != expected or found[0][2] != _value_of(stream, 1):
        raise ProcessError(f"a read of {stream} has returned wrong events")
