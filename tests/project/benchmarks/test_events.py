"""The comparison with PostgreSQL notices wrong reads, and still runs."""

import json

import pytest
from click.testing import CliRunner

from benchmarks.__main__ import main
from benchmarks.events.comparison import COMMANDS, POSTGRES, WHOLE_LOG, check_events
from benchmarks.log.documents import order_document
from benchmarks.systems.processes import ProcessError

pytestmark = pytest.mark.needs("Linux")
VALUE = json.loads(order_document(1024))


@pytest.mark.parametrize(("versions", "value"), [([1], VALUE), ([2], VALUE), ([1, 1, 2], VALUE), ([1, 2], {})])
def test_a_wrong_read_aborts_the_run(versions, value):
    with pytest.raises(ProcessError, match="a read has"):
        check_events([("a", version, value) for version in versions], {"a": 2})


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.needs("PostgreSQL")
def test_both_loads_run_on_both_systems(tmp_path):
    path = tmp_path / "events.json"
    arguments = ["events", "--rounds", "2", "--commands", "2", "--json", str(path)]
    result = CliRunner().invoke(main, arguments, catch_exceptions=False)
    assert WHOLE_LOG in result.stdout
    rates = json.loads(path.read_text())["rates"]
    assert {label: len(rates[label][POSTGRES]) for label in rates} == {COMMANDS: 2, WHOLE_LOG: 2}
