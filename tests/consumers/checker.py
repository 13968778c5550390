"""Check what workers have done: no loss, order within a stream, no overlap, and no position that goes back."""

from collections import defaultdict
from itertools import pairwise
from time import monotonic
from typing import NamedTuple


class Call(NamedTuple):
    began: float
    ended: float
    worker: int
    stream: str
    version: int


class Letter(NamedTuple):
    """A successful call of `dead_letter`, which counts as the handling of its entry."""

    call: Call
    attempts_left: int


def calls_of(work, began, worker):
    """Return a call for each entry of an entry or batch that was handled just now, keeping the batch's order."""
    calls, streams = [], set()
    for entry in entries_of(work):
        ended = monotonic()
        calls.append(Call(ended if entry.stream in streams else began, ended, worker, entry.stream, entry.version))
        streams.add(entry.stream)
    return calls


def entries_of(work):
    return work if isinstance(work, list) else [work]


def problems_of(last_versions, calls, positions, freezes=(), *, letters=(), loss_count=0, running_count=0):
    """Return the first example of each kind of problem.

    `positions` are successive values of `next_revision`. `freezes` have a worker, a time at which it was frozen, and
    how many entries it can run at once: only those may overlap others. Each lost worker may repeat 1,000 entries, plus
    the `running_count` of its concurrent calls or batches.
    """
    problems = {}
    if early := [letter for letter in letters if letter.attempts_left > 0]:
        problems["attempts"] = early[0]
    calls = [*calls, *(letter.call for letter in letters)]
    frozen = {call for freeze in freezes for call in _current_calls(calls, *freeze)}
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
    if repeat_count > (1000 + running_count) * loss_count:
        problems["repeats"] = repeat_count
    return problems


def _current_calls(calls, worker, time, count):
    """A worker may freeze after it has checked its lease, and before the handler reads the clock."""
    return sorted(call for call in calls if call.worker == worker and call.ended >= time)[:count]


def check(*history, **faults):
    if problems := problems_of(*history, **faults):
        raise AssertionError(", ".join(f"violation of {kind}" for kind in problems) + f": {problems}")
