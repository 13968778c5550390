"""A test matrix of every resource (things.py) against every scenario (ways.py, frameworks.py, program.py).

Each cell asserts that no two callers had the same token, the resource is free again, and the client still works.
"""

import gc
import json
import signal
import subprocess
import sys
from functools import cache

import pytest

from tests.helpers.cluster import eventually
from tests.helpers.processes import states_of
from tests.locks.ownership import frameworks, program, ways
from tests.locks.ownership.things import ROWS, Party, Tokens
from tests.locks.ownership.ways import Cell

# The rows to which each scenario applies.
WAYS = {
    ways.collected: lambda row: row.can_pause,
    ways.collected_on_the_clients_thread: lambda row: row.can_pause,
    ways.collected_while_waiting: lambda row: row.is_async and row.kind is not Party,
    ways.moved: lambda row: row.can_pause,
    ways.shared: lambda row: row.kind is not Party,  # One object is one member, for all its callers.
    ways.cancelled: lambda row: row.is_async,
    ways.cancelled_while_waiting: lambda row: row.is_async and row.kind is not Party,
    ways.stopped_loop: lambda row: row.is_async and row.kind.WAITS,
    ways.interrupted: lambda row: True,
    frameworks.cancelled_by_anyio: lambda row: row.is_async,
    frameworks.on_changing_greenlets: lambda row: row.is_async,
    frameworks.on_uvloop: lambda row: row.is_async,
    frameworks.through_sync_to_async: lambda row: True,
    frameworks.time_limit_while_holding: lambda row: not row.is_async,
    frameworks.time_limit_while_waiting: lambda row: not row.is_async and row.kind is not Party,
    frameworks.in_eager_tasks: lambda row: row.is_async,
}
# Ctrl-C is tried at many lines, which takes seconds for each row.
MARKS = {ways.interrupted: pytest.mark.slow}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("way", "row"),
    [
        pytest.param(way, row, id=f"{way.__name__}-{row}", marks=MARKS.get(way, ()))
        for way, applies in WAYS.items()
        for row in ROWS
        if applies(row)
    ],
)
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # Caused by Ctrl-C.
def test_in_a_running_program(clients, loop, monkeypatch, way, row):
    monkeypatch.setattr("redpaxos.locks.holding._PROMPT_SECONDS", 0.05)
    monkeypatch.setattr("redpaxos.rpc.futures.SLICE_SECONDS", 0.05)
    client, observer = clients
    cell = Cell(row.make(client, way.__name__), Tokens(), loop, observer)
    way(cell)
    cell.check()
    if way is ways.interrupted:
        gc.collect()  # An interrupted coroutine warns when it is collected, which must not happen in a later test.


@pytest.fixture(scope="module")
def observer(cluster):
    with cluster.client() as client:
        yield client


@pytest.fixture(scope="module")
def outcome_of(cluster, observer):
    """Return a function that runs the program once for each scenario, and returns its reports."""

    @cache
    def outcome_of(way):
        things = {row: row.kind(observer, f"{way}-{row}") for row in program.rows_of(way)}

        def await_ttls():
            eventually(
                lambda: (
                    not any(
                        thing.claims(observer) for row, thing in things.items() if not program.is_released(way, row)
                    )
                )
            )

        command = [sys.executable, "-m", program.__name__, way, cluster.url]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as child:
            try:
                if way == "frozen":
                    eventually(lambda: states_of(child.pid) <= {"T", "Z"}, 240)
                    await_ttls()
                    child.send_signal(signal.SIGCONT)
                output, errors = child.communicate(timeout=60)
            finally:
                child.kill()
        claims = {row: thing.claims(observer) for row, thing in things.items() if program.is_released(way, row)}
        await_ttls()
        reports = {name: fact for line in output.splitlines() for name, fact in json.loads(line).items()}
        return reports | {"claims": claims, "code": child.returncode, "errors": errors}

    return outcome_of


@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize(("way", "row"), [(way, row) for way in program.WAYS for row in program.rows_of(way)], ids=str)
@pytest.mark.slow
def test_in_a_program_that_ends_forks_or_freezes(outcome_of, observer, way, row):
    outcome = outcome_of(way)
    assert outcome["code"] == 0, outcome["errors"]
    if way in ("forked", "frozen"):
        assert str(row) not in outcome["believed"]
    if way == "forked":
        assert str(row) in outcome["claimed"]
    assert not outcome["claims"].get(row)
    assert outcome["works"]
    Cell(row.kind(observer, f"{way}-{row}"), Tokens([outcome["tokens"][str(row)]]), None, observer).check()
