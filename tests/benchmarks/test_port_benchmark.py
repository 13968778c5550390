"""The benchmark of the port runs, and counts every process."""

import json
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove]


def test_the_lock_through_the_port_is_measured_with_the_calculators_cpu(tmp_path):
    """It starts three nodes and a port, and measures for five seconds."""
    command = [sys.executable, "-m", "benchmarks", "port", "--quick", "--json", tmp_path / "port.json"]
    tables = subprocess.check_output(command, text=True, timeout=280)
    outcome = json.loads((tmp_path / "port.json").read_text())
    native, through_port = (rounds[0]["cpu_seconds"] for rounds in outcome["rounds"].values())
    assert through_port.keys() - native.keys() == {"port", "calculator"}
    assert min(through_port.values()) > 0
    assert min(polling["polls_per_second"] for polling in outcome["pollings"]) > 0
    assert outcome["resident_bytes"]["1000"] < 100e6
    assert len(tables.strip().split("\n\n")) == 4
