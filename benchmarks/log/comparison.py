"""Measure the logs in interleaved rounds, and print the ratios.

Each round starts every system from scratch, so that none inherits a long log. The exception is one log that shows the
cost of many ids. The systems alternate for each load, and a ratio is taken within a round. After each load, a system
must have stored exactly the values that it has acknowledged.
"""

import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from msgspec import Struct

from benchmarks.conditions import gather, is_memory
from benchmarks.log.base import Limit, Load, Log
from benchmarks.log.documents import order_document
from benchmarks.log.jetstream import JetStreamLog, find_nats
from benchmarks.log.redpaxos_log import RedpaxosLog, SubscribedLog
from benchmarks.log.streams import StreamsLog, find_streams_servers
from benchmarks.peers.roster import OURS
from benchmarks.published import compared
from benchmarks.report import markdown
from benchmarks.systems.checkout import THIS_CHECKOUT, Checkout
from benchmarks.systems.processes import ProcessError
from tests.helpers.cluster import ACTORS, NODES

BASELINE, JETSTREAM, STREAMS, VALKEY = "baseline", "NATS JetStream", "Redis Streams", "Valkey Streams"
FILLED = "redpaxos with many ids"
SINGLES, BATCHES, READS = "1,000 single proposals in flight", "ten batches of 100 in flight", "JSON read of a long log"
LETTERS, DOCUMENTS = "200 values of 4 KiB in flight, one repeated letter", "200 documents of 4 KiB in flight"
IN_STREAMS = "1,000 proposals to 4,096 streams in flight"
SUBSCRIBED = "actors with a subscriber"

_LOADS = {
    SINGLES: Load(1000),
    BATCHES: Load(10, 100),
    IN_STREAMS: Load(1000, has_streams=True),
    LETTERS: Load(200, value=b'"%b"' % (b"v" * 4094)),
    DOCUMENTS: Load(200, value=order_document(4096)),
}
_ACTOR_LOADS = {
    "one proposal": Load(1),
    "1,000 proposals": Load(1000),
    "1,000 documents of 1 KiB": Load(1000, value=order_document(1024)),
}
# Debian's JetStream has no atomic batches. The filled log runs only one load.
_LEFT_OUT = {JETSTREAM: (BATCHES, IN_STREAMS), FILLED: tuple(_LOADS.keys() - {SINGLES})}
_WARM_UP_SECONDS = 0.2
# A system keeps working for a moment after its load.
_PAUSE_SECONDS = 0.15

MakeLog = Callable[[Path], Log]
Rates = Iterator[tuple[str, str, float]]
"""The names of a load and of a system, and the entries per second."""


class Plan(Struct, frozen=True):
    """How much to measure."""

    round_count: int
    seconds: float
    read_count: int = 0
    # The ids in a further log of redpaxos, which is filled once. With 0 there is no such log.
    id_count: int = 0


class Outcome(Struct, frozen=True):
    """The results of a run."""

    conditions: dict[str, str]
    rates: dict[str, dict[str, list[float]]] = {}  # Entries per second by load and system, for each round.


def run_log(
    plan: Plan, baseline: Checkout, report_progress: Callable[[str], None], data_directory: Path | None
) -> Outcome:
    """Measure all loads."""
    with tempfile.TemporaryDirectory(prefix="redpaxos-bench-", dir=data_directory) as temporary, ExitStack() as stack:
        directory = Path(temporary)
        outcome = _new_outcome(plan, directory)
        conditions = outcome.conditions
        conditions["rounds"] += f"; {plan.read_count:,} entries are read"
        conditions["baseline from"] = str(baseline.directory)
        makers: dict[str, MakeLog] = {
            OURS: partial(RedpaxosLog, checkout=THIS_CHECKOUT),
            BASELINE: partial(RedpaxosLog, checkout=baseline),
            **_find_peers(conditions),
        }
        lasting: dict[str, Log] = {}
        if plan.id_count:
            report_progress(f"filling a log with {plan.id_count:,} ids")
            conditions[FILLED] = f"{plan.id_count:,} before the first round"
            lasting[FILLED] = RedpaxosLog(directory / "filled", THIS_CHECKOUT)
            stack.callback(lasting[FILLED].close)
            lasting[FILLED].open()
            lasting[FILLED].append(_LOADS[SINGLES], lambda sent_count: sent_count < plan.id_count)
        for in_order in _rounds(plan, makers, report_progress):
            _run_round(in_order, lambda logs: _rates(plan, logs | lasting), directory, outcome)
        return outcome


def run_actors(plan: Plan, report_progress: Callable[[str], None], data_directory: Path | None) -> Outcome:
    """Measure actor processes, with and without a subscriber, beside nodes and the peers."""
    with tempfile.TemporaryDirectory(prefix="redpaxos-bench-", dir=data_directory) as temporary:
        directory = Path(temporary)
        outcome = _new_outcome(plan, directory)
        makers: dict[str, MakeLog] = {
            ACTORS: partial(RedpaxosLog, checkout=THIS_CHECKOUT, layout=ACTORS),
            SUBSCRIBED: partial(SubscribedLog, checkout=THIS_CHECKOUT),
            NODES: partial(RedpaxosLog, checkout=THIS_CHECKOUT),
            **_find_peers(outcome.conditions),
        }
        for in_order in _rounds(plan, makers, report_progress):
            _run_round(in_order, partial(_append_rates, plan, _ACTOR_LOADS), directory, outcome)
        return outcome


def _new_outcome(plan: Plan, directory: Path) -> Outcome:
    conditions = gather(directory)
    conditions["rounds"] = f"{plan.round_count} of {plan.seconds} s a case"
    if is_memory(directory):
        conditions["WARNING"] = "the data is in memory: name a directory on a disk with --data-dir"
    return Outcome(conditions)


def _find_peers(conditions: dict[str, str]) -> dict[str, MakeLog]:
    """Return the installed peers, and note the missing ones in `conditions`."""
    makers: dict[str, MakeLog] = {}
    servers = find_streams_servers()
    for name, kind, program, needed in (
        (JETSTREAM, JetStreamLog, find_nats(), "nats-server"),
        (STREAMS, StreamsLog, servers.get("Redis"), "Redis 7.2 or later"),
        (VALKEY, StreamsLog, servers.get("Valkey"), "Valkey"),
    ):
        if program is None:
            conditions[name] = f"left out: no {needed}; see benchmarks/peers/install.sh"
        else:
            makers[name] = partial(kind, program=program)
    return makers


def _rounds(
    plan: Plan, makers: dict[str, MakeLog], report_progress: Callable[[str], None]
) -> Iterator[dict[str, MakeLog]]:
    """Yield the systems for each round, in alternating order."""
    for number in range(plan.round_count):
        report_progress(f"round {number + 1} of {plan.round_count}")
        yield dict(reversed(makers.items())) if number % 2 else makers


def _run_round(
    makers: dict[str, MakeLog], measure: Callable[[dict[str, Log]], Rates], directory: Path, outcome: Outcome
) -> None:
    with ExitStack() as stack:
        own_directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)))
        logs: dict[str, Log] = {}
        for number, (name, make) in enumerate(makers.items()):
            log = make(own_directory / str(number))
            stack.callback(log.close)
            log.open()
            log.append(_LOADS[SINGLES], _for_seconds(_WARM_UP_SECONDS))
            outcome.conditions[name] = ", ".join(log.about().values())
            logs[name] = log
        for label, name, rate in measure(logs):
            outcome.rates.setdefault(label, {}).setdefault(name, []).append(rate)


def _append_rates(plan: Plan, loads: dict[str, Load], logs: dict[str, Log]) -> Rates:
    """Measure each load on each system that supports it."""
    for label, load in loads.items():
        for name, log in logs.items():
            if label not in _LEFT_OUT.get(name, ()):
                yield label, name, _append_rate(name, log, load, plan.seconds)


def _rates(plan: Plan, logs: dict[str, Log]) -> Rates:
    """Measure the appends, and then the reads."""
    yield from _append_rates(plan, _LOADS, logs)
    readable = {name: log for name, log in logs.items() if isinstance(log, RedpaxosLog) and name != FILLED}
    # Both read entries of single proposals, and both are filled first, so that the reads are close in time.
    first_revisions = {name: log.last_revision() + 1 for name, log in readable.items()}
    for log in readable.values():
        log.append(_LOADS[SINGLES], lambda sent_count: sent_count < plan.read_count)
    for name, log in readable.items():
        _settle()
        began = time.perf_counter()
        count = log.read(first_revisions[name], plan.read_count)
        yield READS, name, count / (time.perf_counter() - began)


def _append_rate(name: str, log: Log, load: Load, seconds: float) -> float:
    count_before = log.entry_count()
    _settle()
    began = time.perf_counter()
    count = log.append(load, _for_seconds(seconds))
    rate = count / (time.perf_counter() - began)
    stored_count = log.entry_count() - count_before
    if stored_count != count:
        raise ProcessError(f"{name} has acknowledged {count} values, but stored {stored_count}")
    return rate


def _for_seconds(seconds: float) -> Limit:
    """Return a limit that expires after `seconds`, but always allows the first requests."""
    end = time.perf_counter() + seconds
    return lambda sent_count: not sent_count or time.perf_counter() < end


def _settle() -> None:
    """Wait for the previous load to settle, so that the next one does not pay for its writes."""
    time.sleep(_PAUSE_SECONDS)
    os.sync()


def log_table(outcome: Outcome) -> str:
    """Return the results as a Markdown table."""
    rows = []
    for label, rates in outcome.rates.items():
        others = {name: theirs for name, theirs in rates.items() if name != OURS}
        rows += [[label, name, *compared(rates[OURS], theirs)] for name, theirs in others.items()]
    return markdown(["load", "beside", "our entries a second", "theirs", "median ratio", "lowest to highest"], rows)


def actors_table(outcome: Outcome) -> str:
    """Return the manual's table. Each row compares with the faster of Redis and Valkey."""
    rows = []
    for label, rates in outcome.rates.items():
        streams = max((rates[name] for name in (STREAMS, VALKEY) if name in rates), key=median, default=None)
        for name, subscriber in ((ACTORS, "no"), (SUBSCRIBED, "yes")):
            ratios = [_ratio(rates[name], theirs) for theirs in (rates[NODES], streams, rates.get(JETSTREAM))]
            rounded_rate = float(f"{median(rates[name]):.2g}")
            rows.append([label, subscriber, f"{rounded_rate:,.0f}", *ratios])
    others = [f"\N{MULTIPLICATION SIGN} {name}" for name in (NODES, STREAMS, JETSTREAM)]
    return markdown(["in flight", "subscriber", "entries/s", *others], rows)


def _ratio(ours: list[float], theirs: list[float] | None) -> str:
    if theirs is None:
        return ""
    *_, ratio, spread = compared(ours, theirs)
    return f"{ratio} ({spread})"
