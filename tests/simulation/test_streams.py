"""Simulated clusters keep the promises of streams and of entry times."""

from collections import Counter
from collections.abc import Iterable

import msgspec
import pytest

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import ROW_FLIPPED, ROW_REPAIRED, WALL_CLOCK_SET
from redpaxos.simulation.scenarios.plan import Fault, Plan, Request
from redpaxos.simulation.scenarios.swarm import draw
from tests.simulation.stream_plans import plan_of, plan_on_disk
from tests.simulation.streams import coverage, plan_with_streams

_DAY_SECONDS = 24 * 60 * 60


def counts_of(plans: Iterable[Plan]) -> Counter[str]:
    """Run the plans, require that they keep all invariants, and return what happened in them."""
    counts: Counter[str] = Counter()
    for plan in plans:
        result = run(plan=plan)
        assert result.violation is None, result.report()
        counts += coverage(result)
    return counts


@pytest.mark.slow
def test_every_kind_of_append_and_read_gets_a_correct_response() -> None:
    counts = counts_of(map(plan_of, range(12)))
    appends = {"with several parts", "with if_version", "conditional without id", "conflicts", "raised times"}
    reads = {"select answered", "select-waiting answered", "select-confirmed answered"}
    assert appends | reads <= set(counts)


@pytest.mark.slow
@pytest.mark.parametrize("window_seconds", [0.1, 1000], ids=["ids expire", "ids stay"])
def test_a_node_that_has_missed_trimmed_slots_gets_every_last_version(window_seconds: float) -> None:
    settings = {"snapshot_bytes": 1, "kept_log_bytes": 1, "retention_entries": 4, "page_bytes": 200}
    window_days = window_seconds / _DAY_SECONDS
    absence = Fault(0.3, "crash", ("n3",), seconds=2.2)
    counts = counts_of(plan_of(seed, absence, duplicate_window_days=window_days, **settings) for seed in range(10))
    assert min(counts["state lacked"], counts["streams trimmed in part"]) > 0
    assert bool(counts["streams whose ids all expired"]) == (window_seconds < 1)


@pytest.mark.slow
@pytest.mark.timeout(120)  # Mutants get 30 seconds by default, which a busy machine exceeds.
def test_reads_span_the_buffer_and_the_database_during_trims_and_crashes() -> None:
    # In few plans does a read by prefix begin in the database and end in the buffer. It does in the last three.
    counts = counts_of(map(plan_on_disk, (*range(5), 14, 21, 22)))
    assert min(counts["select answered"], counts["streams trimmed in part"]) > 0


@pytest.mark.slow
def test_a_repaired_row_has_its_versions_and_times() -> None:
    flips = [Fault(at / 10, ROW_FLIPPED, ("n3",)) for at in range(15, 29, 2)]
    counts = counts_of(plan_of(seed, *flips, scrub_seconds=0.4) for seed in range(4))
    assert counts[ROW_REPAIRED]


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_streams_keep_their_promises_in_each_kind_of_cluster() -> None:
    counts = counts_of(map(plan_with_streams, range(5)))
    assert min(counts["appends"], counts["conflicts"], counts[WALL_CLOCK_SET]) > 0


def test_the_general_search_draws_streams_too() -> None:
    requests = [request for plan in map(draw, range(100)) for client in plan.clients for request in client.requests]
    assert any(request.parts for request in requests)
    assert {"select", "door-select"} <= {request.verb for request in requests}


def test_a_plan_with_streams_can_be_saved_and_a_request_without_their_fields_loads() -> None:
    plan = plan_with_streams(0)
    assert msgspec.json.decode(msgspec.json.encode(plan), type=Plan) == plan
    assert msgspec.json.decode(b'{"at": 1, "verb": "append"}', type=Request) == Request(1.0, "append")
