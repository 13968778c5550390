"""Smoke tests for the benchmarks. Use `make bench` for meaningful results."""

import json
import os

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from benchmarks.__main__ import main
from benchmarks.bench import QUICK
from benchmarks.classes import Case, Plan
from benchmarks.systems.checkout import THIS_CHECKOUT
from redpaxos.paxos.storage.formats import RELEASE

# The benchmarks read the CPU time of processes, and the description of the machine, from the kernel.
pytestmark = pytest.mark.needs("Linux")


@pytest.mark.slow
def test_a_short_run_in_one_process_measures_every_case(tmp_path, monkeypatch):
    monkeypatch.setattr("os.environ", os.environ.copy())
    monkeypatch.setattr("benchmarks.__main__.QUICK", replace(QUICK, systems=("memory",), seconds=0.5))

    ran = CliRunner().invoke(main, ["--quick", "--json", str(tmp_path / "run.json"), "--data-dir", str(tmp_path)])

    assert ran.exit_code == 0, ran.output
    results = json.loads((tmp_path / "run.json").read_text())["results"]
    assert {result["case"]["job"]["load"] for result in results} == {"log", "decree"}
    assert all(measured["total"] > 0 for result in results for measured in result["rounds"])


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_short_run_of_a_replicated_class_measures_changes_and_reads(tmp_path, monkeypatch):
    """Starts three nodes and a load as programs."""
    plan = Plan(round_count=1, seconds=0.05, cases=(Case("change", 10, caller_count=2), Case("read", 10)))
    monkeypatch.setattr("os.environ", os.environ.copy())
    monkeypatch.setattr("benchmarks.__main__.Classes", lambda: plan)

    ran = CliRunner().invoke(main, ["classes", "--json", str(tmp_path / "run.json"), "--data-dir", str(tmp_path)])

    assert ran.exit_code == 0, ran.output
    cases = json.loads((tmp_path / "run.json").read_text())["cases"]
    assert [case["kind"] for case, _ in cases] == ["change", "read"]
    assert all(rounds["this"][0]["calls_per_second"] > 0 for _, rounds in cases)


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_short_run_of_published_proposals_compares_every_row_with_the_baseline(tmp_path, monkeypatch):
    monkeypatch.setattr("os.environ", os.environ.copy())
    short = ["--rounds", "1", "--seconds", "0.1", "--entries", "2000", "--before", str(THIS_CHECKOUT.directory)]

    ran = CliRunner().invoke(
        main, ["published", *short, "--json", str(tmp_path / "run.json"), "--data-dir", str(tmp_path)]
    )

    assert ran.exit_code == 0, ran.output
    outcome = json.loads((tmp_path / "run.json").read_text())
    assert outcome["conditions"]["baseline runs as"] == f"release {RELEASE}"
    assert [len(rates["redpaxos"] + rates["baseline"]) for rates in outcome["rates"].values()] == [2] * 6
    assert [step["entry_count"] for step in outcome["growth"]["redpaxos"]] == list(range(200, 2001, 200))
