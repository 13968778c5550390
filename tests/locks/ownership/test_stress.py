"""Acquire all resources repeatedly, with garbage collection or Ctrl-C at random points.

`--hypothesis-seed=N` repeats the draws.
"""

import gc
import signal
import time
from contextlib import contextmanager
from random import Random

import pytest

from tests.locks.ownership import ways
from tests.locks.ownership.things import ROWS, Tokens
from tests.locks.ownership.ways import PRODUCT, Cell

# The timer's signal is needed here, so a thread keeps the time limit.
pytestmark = [pytest.mark.prove, pytest.mark.server, pytest.mark.processes, pytest.mark.timeout(300, method="thread")]

SECONDS = 60


@pytest.fixture
def random(request):
    return Random(request.config.getoption("--hypothesis-seed") or "0")


@pytest.fixture
def cells(request, cluster, loop):
    """Return a cell for each row, on one client over Redis. Afterwards, assert of each what the table asserts."""
    with cluster.client() as client, cluster.client() as observer:
        cells = {row: Cell(row.make(client, request.node.name), Tokens(), loop, observer) for row in ROWS}
        yield cells
        for cell in cells.values():
            cell.check()
    gc.collect()  # An interrupted coroutine warns when it is collected, which must not happen in a later test.


def draws(random, cells):
    """Yield cells at random, until the time is over."""
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        yield random.choice(cells)


def test_garbage_is_collected_at_random_allocations(cells, random):
    """A paused holder is garbage while the next call runs, so its block ends in the middle of that call or on the
    client's thread.
    """
    thresholds, everything = gc.get_threshold(), list(cells.values())
    gc.collect()
    gc.freeze()  # Or each full collection would take long, and Python would make few.
    try:
        for cell in draws(random, [cell for row, cell in cells.items() if row.can_pause]):
            other = random.choice([other for other in everything if other is not cell])
            gc.set_threshold(0)
            cell.abandon()
            gc.set_threshold(gc.get_count()[0] + random.randint(1, 150), random.randint(0, 2), random.randint(0, 2))
            other.run(other.thing.hold(other.tokens.note))
            gc.collect()
            for used in (cell, other):
                used.await_claims(0)
                used.thing.supply()
    finally:
        gc.set_threshold(*thresholds)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_ctrl_c_comes_at_random_lines(cells, random):
    for cell in draws(random, list(cells.values())):
        is_due = iter([False] * int(2 ** random.uniform(4, 11)) + [True])
        ways.attempt(cell, ways.tracing(lambda _, is_due=is_due: next(is_due)))


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_real_signals_come_at_random_moments(cells, random):
    places = set()
    for cell in draws(random, list(cells.values())):
        places.add(ways.attempt(cell, signalling(10 ** random.uniform(-5, -2), random.uniform(2e-5, 1e-3))))
    assert len(places) > 50


@contextmanager
def signalling(first_seconds, interval_seconds):
    """Let a timer's signal raise KeyboardInterrupt, the first time that it finds redpaxos running.

    Yield a list that receives the location.
    """
    places = []

    def interrupt(number, frame):
        if not places and frame.f_code.co_filename.startswith(PRODUCT):
            places.append(f"{frame.f_code.co_filename}:{frame.f_lineno}")
            raise KeyboardInterrupt

    signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, first_seconds, interval_seconds)
    try:
        yield places
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        # Not the default action, because the timer's last signal may still be on its way to another thread.
        signal.signal(signal.SIGALRM, lambda *_: None)
