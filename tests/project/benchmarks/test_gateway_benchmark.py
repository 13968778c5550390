"""The benchmark of the gateway runs, and counts every process."""

import json
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove]


def test_the_lock_through_the_gateway_is_measured_with_the_embedded_redis(tmp_path):
    """It starts three nodes and a gateway, and measures for five seconds."""
    command = [sys.executable, "-m", "benchmarks", "gateway", "--quick", "--json", tmp_path / "gateway.json"]
    tables = subprocess.check_output(command, text=True, timeout=280)
    outcome = json.loads((tmp_path / "gateway.json").read_text())
    native, through_gateway = (rounds[0]["cpu_seconds"] for rounds in outcome["rounds"].values())
    assert through_gateway.keys() - native.keys() == {"gateway", "embedded Redis"}
    assert min(through_gateway.values()) > 0
    assert min(polling["polls_per_second"] for polling in outcome["pollings"]) > 0
    assert outcome["resident_bytes"]["1000"] < 100e6
    assert len(tables.strip().split("\n\n")) == 4


def test_a_shared_connection_and_a_single_lock_are_compared_in_every_round(tmp_path):
    """It starts two clusters, each with a gateway."""
    options = ["--before", sys.executable, "--rounds", "2", "--seconds", "0.1", "--json", tmp_path / "result.json"]
    table = subprocess.check_output(
        [sys.executable, "-m", "benchmarks", "connections", *options], text=True, timeout=280
    )
    rows = json.loads((tmp_path / "result.json").read_text())["rows"]
    assert [len(side) for row in rows for side in row["rates"] if min(side) > 0] == [2] * 8
    assert all(row["comparison"] in table for row in rows)
