"""Each benchmark runs at a tiny size, and reports its results. No figure is judged.

Shorter pauses and fewer systems keep this quick. Debian's NATS stands in for the one that install.sh installs.
"""

import shutil
import sys

import pytest
from click.testing import CliRunner

from benchmarks import __main__ as commands
from benchmarks import bench, large_log, sharing, task_queues, transports, work_queue
from benchmarks.calls import CALLS
from benchmarks.events import comparison as events
from benchmarks.jobs import comparison as jobs
from benchmarks.jobs import footprint, publishers, systems
from benchmarks.systems import jetstream
from tests.helpers.releases import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("Linux", "nats-server")]

SHORT = "--rounds 1 --seconds 0.1"


@pytest.fixture
def constants(monkeypatch):
    def replace(module, **values):
        for name, value in values.items():
            monkeypatch.setattr(module, name, value)

    return replace


@pytest.fixture
def debians_nats(constants):
    for module in (jetstream, transports):
        constants(module, NATS_PROGRAM=shutil.which("nats-server"))


def output_of(words, command=commands.main):
    result = CliRunner().invoke(command, words.split(), catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def rows_of(words, command=commands.main):
    """Return the cells of each table's rows by their first cell. A later row replaces an earlier one."""
    lines = (line for line in output_of(words, command).splitlines() if line.startswith("| "))
    rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return {first: cells for first, *cells in rows}


def test_the_default_benchmark_measures_each_kind_of_cluster(constants, tmp_path):
    plan = bench.Plan(1, seconds=0.05, floor_seconds=0.1, outstanding=(2,), systems=("memory", "unix"), paired=())
    constants(commands, QUICK=plan, _RESULTS=tmp_path / "bench.json")
    output = output_of("--quick")
    assert "memory transport" in output
    assert "Unix socket" in output
    assert (tmp_path / "bench.json").exists()


@pytest.mark.usefixtures("debians_nats")
def test_jobs_report_each_system_and_orders_that_do_not_compress(constants):
    chosen = (systems.actors_system, systems.streams_system, systems.jetstream_system, systems.dramatiq_system)
    constants(jobs, _SYSTEMS=chosen, _SETTLE_SECONDS=0, _DELAY_COUNT=1)
    rows = rows_of("jobs --rounds 1 --orders 20")
    assert rows["burst"] == ["70 bytes", "1 KiB", "4 KiB", "1 KiB, random"]
    assert len(rows["compression with zstd"]) == len(rows["six actors, orders/s"]) == 4
    assert sum(name.startswith("ratio to") for name in rows) == 3


def test_the_footprint_has_memory_and_idle_traffic(constants):
    constants(footprint, _SYSTEMS=(systems.nodes_system,), _SMALL_COUNT=10, _SETTLE_SECONDS=0)
    constants(footprint, _WARM_UP_SECONDS=0, _IDLE_SECONDS=0.3)
    output = output_of("footprint --orders 20")
    assert output.count(" MiB") == output.count("| three nodes |") == 2


@pytest.mark.usefixtures("debians_nats")
def test_publishers_use_both_clients(constants):
    constants(publishers, _SYSTEMS=(systems.nodes_system, systems.jetstream_system), _PAUSE_SECONDS=0)
    assert rows_of(f"publishers {SHORT}").keys() >= {"`propose()` in a loop", "a producer"}


def test_calls_cover_each_call_through_both_clients():
    output = output_of(f"calls --callers many --size 100 --layout nodes --no-jetstream {SHORT}")
    assert [output.count(f"\n| {call} |") for call in CALLS] == [4] * len(CALLS)


def test_arrivals_compare_two_checkouts(tmp_path):
    (tmp_path / ".venv").symlink_to(sys.prefix)
    for name in ("redpaxos", "actors", "transport"):
        (tmp_path / name).symlink_to(ROOT / name)
    rows = rows_of(f"arrivals --against {tmp_path} --rate 200 --layout nodes {SHORT}")
    assert f"{tmp_path}, median" in rows["arrivals/s"]
    assert int(rows["200"][1]) > 0


def test_a_checkout_without_an_environment_is_refused(tmp_path):
    result = CliRunner().invoke(commands.main, ["calls", "--against", str(tmp_path)])
    assert result.exit_code == 2
    assert ".venv/bin/python does not exist" in result.stderr


def test_brokers_are_compared_in_speed(constants):
    constants(task_queues, _KINDS={"Dramatiq": ("dramatiq", {})})
    assert rows_of("brokers --rounds 1 --tasks 10").keys() >= {"backlog: Dramatiq", "sending: Dramatiq"}


def test_brokers_are_compared_under_a_fault(constants):
    constants(task_queues, _KINDS={"Dramatiq": ("dramatiq", {})}, _TASK_SECONDS=0.01, _SETTLE_SECONDS=0)
    assert rows_of("broker-faults leader")["`kill -9` of the leader"][0].startswith("0 / ")


def test_sharing_reports_the_waits_of_each_system(constants):
    constants(sharing, _SYSTEMS=sharing._SYSTEMS[:1], _WORKER_COUNT=2)  # noqa: SLF001
    assert len(rows_of("sharing --rounds 1 --seconds 0.5")["`consumer run --unordered`"]) == 3


@pytest.mark.needs("PostgreSQL")
def test_events_are_compared_with_postgresql(constants):
    constants(events, require_modules=lambda name: None)  # The driver in pure Python will do.
    assert rows_of("events --rounds 1 --commands 2")["event-sourced command"][2].startswith("PostgreSQL")


def test_failover_reports_its_pause():
    assert "Writes pause for" in output_of("failover --rounds 1")


@pytest.mark.usefixtures("debians_nats")
def test_transports_are_compared(monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())
    assert rows_of(f"transports {SHORT}").keys() >= {"one at a time", "1,000 in flight"}


def test_the_large_log_times_each_job():
    assert len(rows_of("--events 20", large_log.main)) == 6


def test_the_work_queue_handles_orders_and_measures_its_files():
    # Its two checks need a steady state, which takes minutes.
    with work_queue._running(None, name_count=5, window_seconds=60) as queue:  # noqa: SLF001
        queue.publish(20)
        queue.await_backlog(0)
        assert queue.handled_count == 20
        assert queue.sizes()["l1 log.sqlite3"] > 0


@pytest.mark.prove
@pytest.mark.needs("the benchmarks' peers")
def test_the_peers_that_ci_lacks_are_measured():
    assert rows_of(f"peers {SHORT}").keys() >= {"lock and release", "one put", "1,000 puts in flight"}
    rows = rows_of(f"calls --callers processes --client blocking --size 100 --layout nodes {SHORT}")
    assert rows["call"][-2].startswith("JetStream")
    assert [call for call in CALLS if rows[call][-1] == "–"] == ["lock"]
