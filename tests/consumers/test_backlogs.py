"""Random schedules of calls, and the bounds of what backlogs hold."""

import math
from random import Random

import pytest

from redpaxos.consumers.backlogs import WAITING_BYTES, Backlogs
from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.values import Entry


def backlogs_for(streams, value=b"0", *, keeps_log_order=False):
    backlogs = Backlogs(keeps_log_order=keeps_log_order)
    backlogs.capacity = 1000
    backlogs.fresh.extend(
        Entry(number, 0, Ballot(1, "n1"), "", value, stream=name) for number, name in enumerate(streams, 1)
    )
    return backlogs


@pytest.mark.parametrize("size", [1, 3, 20])
@pytest.mark.parametrize("concurrency", [None, 1, 4])
def test_each_call_has_the_oldest_unhandled_entries_of_idle_streams(size, concurrency):
    for chance in map(Random, range(10)):
        backlogs = backlogs_for(chance.choices("aaabbcdef", k=60), keeps_log_order=not concurrency)
        backlogs.capacity = chance.choice([0, 3, 1000])
        left, running = list(backlogs.fresh), []
        for now in range(2000):
            backlogs.wake(now)
            if len(running) < (concurrency or 1) and (first := backlogs.peek()):
                call = backlogs.start(first, size)
                assert call[0] is first
                assert len(call) <= size
                assert concurrency or call == left[: len(call)]
                for stream in {entry.stream for entry in call}:
                    own = [entry for entry in call if entry.stream == stream]
                    assert own == [entry for entry in left if entry.stream == stream][: len(own)]
                    assert not any(entry.stream == stream for other in running for entry in other)
                running.append(call)
            elif running:
                call = running.pop(chance.randrange(len(running)))
                if chance.random() < 0.8:
                    backlogs.finish(call)
                    left = [entry for entry in left if entry not in call]
                elif len(call) > 1:
                    backlogs.split(call)
                else:
                    backlogs.pause(call[0], now + chance.randrange(20))
        assert not left
        assert not backlogs.open


@pytest.mark.parametrize("count", [500, 5000])
def test_a_stuck_stream_holds_the_same_memory_with_ten_times_the_backlog(count):
    backlogs = backlogs_for("a" * count, bytes(100_000))
    backlogs.start(backlogs.peek(), 1)
    assert backlogs.peek() is None
    assert count - len(backlogs.fresh) == pytest.approx(WAITING_BYTES / 100_000, abs=2)


def test_no_new_stream_starts_while_100_are_paused():
    backlogs = backlogs_for(map(str, range(200)))
    while first := backlogs.peek():
        backlogs.pause(*backlogs.start(first, 1), math.inf)
    assert len(backlogs.open) == 100
