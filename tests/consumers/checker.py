"""Check what workers have done: no loss, order within a stream, no overlap, and no position that goes back."""

from collections import defaultdict
from itertools import pairwise
from typing import NamedTuple


class Call(NamedTuple):
    began: float
    ended: float
    worker: int
    stream: str
    version: int


def problems_of(last_versions, calls, positions, freezes=(), loss_count=0):
    """Return the first example of each kind of problem.

    `positions` are successive values of `next_revision`. `freezes` are pairs of a worker and a time at which it was
    frozen: only its call at that time may overlap others. Each lost worker may repeat 1,000 entries.
    """
    problems = {}
    frozen = {_current_call(calls, *freeze) for freeze in freezes}
    by_stream = defaultdict(list)
    for call in sorted(calls):
        by_stream[call.stream].append(call)
    for stream, last in last_versions.items():
        own = by_stream[stream]
        if missing := set(range(1, last + 1)) - {call.version for call in own}:
            problems.setdefault("loss", (stream, min(missing)))
        highest = 0
        for call in own:
            if call.version > highest + 1:
                problems.setdefault("order", call)
            highest = max(highest, call.version)
        awake = [call for call in own if call not in frozen]
        for earlier, later in pairwise(awake):
            if later.began < earlier.ended:
                problems.setdefault("overlap", (earlier, later))
    for earlier, later in pairwise(positions):
        if later < earlier:
            problems.setdefault("position", (earlier, later))
    repeat_count = len(calls) - len({(call.stream, call.version) for call in calls})
    if repeat_count > 1000 * loss_count:
        problems["repeats"] = repeat_count
    return problems


def _current_call(calls, worker, time):
    """A worker may freeze after it has checked its lease, and before the handler reads the clock."""
    return min((call for call in calls if call.worker == worker and call.ended >= time), default=None)


def check(*history, **faults):
    if problems := problems_of(*history, **faults):
        raise AssertionError(", ".join(f"violation of {kind}" for kind in problems) + f": {problems}")
