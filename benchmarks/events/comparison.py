"""Give both event stores the same work in interleaved rounds, and check what they return."""

import json
import os
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.conditions import gather, is_memory
from benchmarks.events.stores import Event, EventStore, postgres_store, redpaxos_store
from benchmarks.log.comparison import Outcome
from benchmarks.log.documents import order_document
from benchmarks.peers.roster import OURS
from benchmarks.published import compared
from benchmarks.report import markdown
from benchmarks.systems.processes import ProcessError

POSTGRES = "PostgreSQL"
COMMANDS = "commands: load 20 events, then append one"
WHOLE_LOG = "events in a read of the whole log"

_STREAM_LENGTH = 20
# The log is filled by appends to this many streams at a time, so the events of one stream are far apart.
_FILL_COUNT = 16
_VALUE = json.loads(order_document(1024))


def run_events(
    round_count: int,
    command_count: int,
    postgres_programs: Path,
    report_progress: Callable[[str], None],
    data_directory: Path | None,
) -> Outcome:
    """Measure both loads. Each command has a stream of its own."""
    streams = [f"order/{number}" for number in range(round_count * command_count)]
    versions = dict.fromkeys(streams, _STREAM_LENGTH)
    with ExitStack() as stack:

        def new_directory() -> Path:
            return Path(stack.enter_context(TemporaryDirectory(prefix="redpaxos-bench-", dir=data_directory))).resolve()

        directory = new_directory()
        outcome = Outcome(gather(directory))
        outcome.conditions["rounds"] = f"{round_count} of {command_count} commands; an event has 1 KiB"
        if is_memory(directory):
            outcome.conditions["WARNING"] = "the data is in memory: name a directory on a disk with --data-dir"
        stores = [
            (OURS, stack.enter_context(redpaxos_store(directory))),
            (POSTGRES, stack.enter_context(postgres_store(new_directory(), postgres_programs))),
        ]
        for name, store in stores:
            report_progress(f"filling {name}")
            outcome.conditions[name] = store.about
            _fill(store, streams)
        os.sync()
        for number in range(round_count):
            report_progress(f"round {number + 1} of {round_count}")
            own = streams[number::round_count]
            versions |= dict.fromkeys(own, _STREAM_LENGTH + 1)
            rates = [(COMMANDS, name, _command_rate(store, own)) for name, store in stores]
            rates += [(WHOLE_LOG, name, _read_rate(store, versions)) for name, store in stores]
            for label, name, rate in rates:
                outcome.rates.setdefault(label, {}).setdefault(name, []).append(rate)
            stores.reverse()
        return outcome


def _fill(store: EventStore, streams: list[str]) -> None:
    for version in range(1, _STREAM_LENGTH + 1):
        for first in range(0, len(streams), _FILL_COUNT):
            store.append(streams[first : first + _FILL_COUNT], version, _VALUE)


def _command_rate(store: EventStore, streams: list[str]) -> float:
    began = time.perf_counter()
    for stream in streams:
        check_events(store.load(stream), {stream: _STREAM_LENGTH})
        store.append([stream], _STREAM_LENGTH + 1, _VALUE)
    return len(streams) / (time.perf_counter() - began)


def _read_rate(store: EventStore, versions: dict[str, int]) -> float:
    began = time.perf_counter()
    check_events(store.log(), versions)
    return sum(versions.values()) / (time.perf_counter() - began)


def check_events(events: Iterable[Event], last_versions: dict[str, int]) -> None:
    """Raise ProcessError unless the events are all versions of these streams, in order.

    Only each stream's first value is compared, because that costs about as much as decoding it.
    """
    found: dict[str, int] = {}
    for stream, version, value in events:
        if version != found.get(stream, 0) + 1 or (version == 1 and value != _VALUE):
            raise ProcessError(f"a read has returned a wrong event as version {version} of {stream}")
        found[stream] = version
    if found != last_versions:
        raise ProcessError("a read has not ended at the last version of each stream")


def events_table(outcome: Outcome) -> str:
    """Return the results as a Markdown table."""
    rows = [[label, *compared(rates[OURS], rates[POSTGRES])] for label, rates in outcome.rates.items()]
    return markdown(["each second", OURS, POSTGRES, "median ratio", "lowest to highest"], rows)
