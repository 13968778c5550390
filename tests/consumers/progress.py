"""Check that workers make progress while calls hang, and that a crash costs little.

delay    With a free call, no entry waits for more than a few seconds, apart from the exceptions in _excuses().
recency  A success is repeated only if it was among the last of a lost worker.
overlap  One worker never has two calls for a stream, even after it has joined again.
deaths   A killer costs few deaths, and no entry is parked as one without that much evidence.
status   Every entry below a reported position is done.
"""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import pairwise

from redpaxos.paxos.machines.kv.consumers import shard_of

DELAY_SECONDS = 3.5
RECENT_SECONDS = 3.0
# The documented time alone, and the commit that ends it.
ALONE_SECONDS = 6.5
# A slow suspect keeps apart from other slow ones for this long.
APART_SECONDS = 61.5


@dataclass(eq=False)
class Attempt:
    """One entry in one call. The call of a dead worker ends with it."""

    worker: int
    stream: str
    revision: int
    began: float
    ended: float = math.inf
    is_success: bool = False


@dataclass
class Loss:
    """A worker has died or fallen silent, and others can take over by `replaced_at`."""

    worker: int
    time: float
    replaced_at: float
    stopped_at: float = math.inf  # When it was told to stop.
    cause: int = 0  # The revision of the entry that has killed it or ended its actor.
    is_outage: bool = False  # Whether any entry would have ended its actor.


@dataclass
class History:
    attempts: list[Attempt] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    streams: dict[int, str] = field(default_factory=dict)  # By revision.
    # By revision: from when on the entry can succeed. It is absent if an operator must act first.
    due_at: dict[int, float] = field(default_factory=dict)
    skipped_at: dict[int, float] = field(default_factory=dict)
    # A time, and the position that the status has reported by then: for each parked stream, and for all others.
    statuses: list[tuple[float, dict[str, int], int]] = field(default_factory=list)

    def running_at(self, loss):
        own = (each for each in self.attempts if each.worker == loss.worker)
        return [each for each in own if each.began <= loss.time <= each.ended]


def problems_of(history, now, *, attempts, parked_killers):
    """Return the first example of each kind of problem. Hanging calls must still be running."""
    found = {
        "delay": _delays(history, now),
        "recency": _old_repeats(history),
        "overlap": _overlaps(history),
        "deaths": _wrong_deaths(history, attempts, parked_killers),
        "status": _early_positions(history),
    }
    return {kind: example for kind, examples in found.items() if (example := next(examples, None))}


def _delays(history, now):
    calls = defaultdict(list)
    for each in history.attempts:
        calls[each.revision].append(each)
    free_at = defaultdict(float)  # By stream: when its earlier entries were done.
    for revision, stream in sorted(history.streams.items()):
        start = max(history.due_at.get(revision, math.inf), free_at[stream])
        own = calls[revision]
        end = min((each.began for each in own if each.began >= start), default=now)
        done_at = min((each.ended for each in own if each.is_success), default=math.inf)
        free_at[stream] = min(done_at, history.skipped_at.get(revision, math.inf))
        end = min(end, free_at[stream])
        if end - start > DELAY_SECONDS:
            seconds = _longest_gap(start, end, _excuses(history, stream, now))
            if seconds > DELAY_SECONDS:
                yield f"revision {revision} of {stream!r} has waited for {seconds:.1f} s after {start:.1f}"


def _excuses(history, stream, now):
    """Yield the times during which a stream may wait."""
    for each in history.attempts:
        if each.stream == stream:
            yield each.began, each.ended
    for loss in history.losses:
        running = history.running_at(loss)
        yield loss.time, loss.replaced_at
        if loss.stopped_at < loss.time:
            if shard_of(stream) in {shard_of(each.stream) for each in running}:
                yield loss.stopped_at, loss.time
            if not loss.cause:
                continue
        for suspect in running:
            later = (each for each in history.attempts if each.revision == suspect.revision and each.began > loss.time)
            call = next(later, None)
            began = now if call is None else call.began
            if suspect.stream == stream:
                yield loss.time, min(began, loss.replaced_at + APART_SECONDS)
    # A deploy may come between a death and its search, so any later call of a suspect can be its time alone.
    for each in history.attempts:
        if _was_running_at_death(history, each):
            yield each.began - ALONE_SECONDS, min(each.ended, each.began + ALONE_SECONDS)


def _was_running_at_death(history, call):
    deaths = (loss for loss in history.losses if loss.time < call.began and (loss.cause or loss.time < loss.stopped_at))
    return any(each.revision == call.revision for loss in deaths for each in history.running_at(loss))


def _longest_gap(start, end, intervals):
    """Return the longest time between `start` and `end` that no interval covers."""
    longest = 0.0
    for first, last in sorted(intervals):
        longest = max(longest, min(first, end) - start)
        start = max(start, last)
    return max(longest, end - start)


def _old_repeats(history):
    successes = {}
    for each in history.attempts:
        if (first := successes.pop(each.revision, None)) is not None:
            times = [loss.time for loss in history.losses if loss.worker == first.worker]
            if not any(time <= first.ended + RECENT_SECONDS and first.began <= time + 1 for time in times):
                yield f"{first} is repeated at {each.began:.1f}, and its worker was lost at {times}"
        if each.is_success:
            successes[each.revision] = each


def _overlaps(history):
    calls = defaultdict(dict)
    for each in history.attempts:
        calls[each.worker, each.stream][each.began] = each  # The entries of a batch begin together.
    for own in calls.values():
        yield from (
            f"{later} has begun during {each}" for each, later in pairwise(own.values()) if later.began < each.ended
        )


def _early_positions(history):
    done_at = dict(history.skipped_at)
    for each in history.attempts:
        if each.is_success:
            done_at.setdefault(each.revision, each.ended)
    for time, parked, position in history.statuses:
        for revision, stream in history.streams.items():
            if revision < parked.get(stream, position) and done_at.get(revision, math.inf) > time:
                yield f"revision {revision} is not done at {time:.1f}, but the status has passed it"


def _wrong_deaths(history, attempts, parked_killers):
    # A death during a stop or an outage is no evidence, so it does not count towards the limit.
    deaths = [loss for loss in history.losses if loss.time < loss.stopped_at and not loss.is_outage]
    for revision, count in Counter(loss.cause for loss in deaths if loss.cause).items():
        if count > min(attempts + 2, 4):
            yield f"revision {revision} has killed {count} workers"
    for revision in parked_killers:
        count = sum(any(each.revision == revision for each in history.running_at(loss)) for loss in deaths)
        if count < min(attempts, 2):
            yield f"revision {revision} is parked after {count} deaths during its calls"
