"""The benchmark of the path from a published order to its handler."""

import json
import os

import pytest
from click.testing import CliRunner

from benchmarks.__main__ import main
from benchmarks.jobs.comparison import BURST, COMMAND, LEARNER, STREAMS, Call, Outcome, check_calls, jobs_table
from benchmarks.systems.processes import ProcessError


@pytest.mark.parametrize("numbers", [[5, 6], [5, 6, 6], [4, 5, 6], [5, 6, 7, 7]])
def test_a_lost_or_repeated_order_fails_the_run(numbers):
    check_calls([Call(each, 0, 1) for each in (7, 5, 6)], range(5, 8))
    with pytest.raises(ProcessError, match="orders 5 to 7"):
        check_calls([Call(each, 0, 1) for each in numbers], range(5, 8))


def test_each_ratio_compares_figures_of_the_same_round():
    table = jobs_table(Outcome({}, {BURST: {COMMAND: [40, 60], STREAMS: [40, 30]}}))
    assert table.splitlines()[2:] == [f"| {BURST} | Redis Streams | 50 | 35 | 1.50 | 1.00 to 2.00 |"]


@pytest.mark.prove
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.timeout(600)
def test_a_short_run_measures_every_load(tmp_path, monkeypatch):
    monkeypatch.setattr("os.environ", os.environ.copy())

    ran = CliRunner().invoke(main, ["jobs", "--rounds", "1", "--orders", "500", "--json", str(tmp_path / "run.json")])

    assert ran.exit_code == 0, ran.output
    loads = json.loads((tmp_path / "run.json").read_text())["figures"]
    assert len(loads) == 7
    assert all(figures[name][0] > 0 for figures in loads.values() for name in (COMMAND, LEARNER, STREAMS))
