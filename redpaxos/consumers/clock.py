"""A worker's thread for all that depends on time: pauses, time limits, and the reports of slow and stuck calls.

It never waits for the cluster, so an outage delays none of these.
"""

from time import monotonic

from redpaxos.consumers.backlog import Call
from redpaxos.consumers.dispatcher import Dispatcher
from redpaxos.consumers.failures import log, place_of
from redpaxos.rpc.futures import Bell, Reply
from redpaxos.support.stacks import describe_stack
from redpaxos.support.text import printable

SLOW_CALL_SECONDS = 60.0
_OVERDUE_SECONDS = 10.0
_TICK_SECONDS = 0.5
_SLOW_COUNT = 10  # The most slow calls that a worker shows in the consumer's status.


def grace_seconds(limit_seconds: float) -> float:
    """Return how long after its time limit a call is overdue."""
    return max(limit_seconds, _OVERDUE_SECONDS)


class Clock:
    """The timers of one run."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self.actor_class: type = object  # Its packages count as the application's in a stack.
        self._dispatcher = dispatcher
        self._options = dispatcher.job.options
        self._slow: set[Call] = set()  # These are logged already.
        self._was_stuck = False

    def stuck_calls(self) -> list[Call]:
        """Return the overdue calls if they fill `max_calls`, and otherwise none. Any thread may call this."""
        limit_seconds = self._options.limit_seconds
        latest_start = monotonic() - limit_seconds - grace_seconds(limit_seconds)
        overdue = [call for call in self._dispatcher.schedule.abandoned.copy() if call.started_at <= latest_start]
        return overdue if 0 < self._options.max_calls <= len(overdue) else []

    def run(self, ended: Reply[None]) -> None:
        """Keep the time until the run has ended."""
        bell = Bell()
        ended.wakers[bell.ring] = None
        self._dispatcher.halted.wakers[bell.ring] = None
        try:
            while not ended.done():
                self._tick(bell)
        except BaseException as error:
            self._dispatcher.fail(error)

    def _tick(self, bell: Bell) -> None:
        dispatcher = self._dispatcher
        schedule = self._dispatcher.schedule
        with dispatcher.lock:
            now = monotonic()
            schedule.wake(now)
            running = list(schedule.running)
            slow = [call for call in running if now >= call.started_at + SLOW_CALL_SECONDS]
            dispatcher.slow_calls = slow[:_SLOW_COUNT]
            dispatcher.notify()
            until = min(now + _TICK_SECONDS, schedule.wake_time(now))
        if self._options.abandons:
            limit_seconds = self._options.limit_seconds
            until = min(until, now + limit_seconds)  # For a call that begins meanwhile.
            for call in running:
                if now >= call.started_at + limit_seconds:
                    dispatcher.abandon(call)
                until = min(until, call.started_at + limit_seconds)
        self._log_slow(slow)
        self._log_stuck()
        dispatcher.wait_until(lambda: schedule.wake_time(now) < until, bell, max(0.0, until - monotonic()))

    def _log_slow(self, calls: list[Call]) -> None:
        for call in calls:
            if call not in self._slow:
                line = "consumer %s: the call for %s has run for over a minute"
                log.warning(line, self._dispatcher.job.keys.name, place_of(call.entries[0]))
        self._slow = set(calls)

    def _log_stuck(self) -> None:
        """Log where each call is blocked if the worker has become stuck, and log when that has ended."""
        name = self._dispatcher.job.keys.name
        calls = self.stuck_calls()
        if self._was_stuck and not calls:
            log.info("consumer %s: a worker is no longer stuck", name, extra={"event": "warning_ended"})
        line = "consumer %s: a worker is stuck until a call returns or it restarts: the call for %s is blocked in %s"
        for call in () if self._was_stuck else calls:
            stack = printable(describe_stack(call.thread_id, self.actor_class))
            log.warning(line, name, place_of(call.entries[0]), stack, extra={"event": "worker_stuck"})
        self._was_stuck = bool(calls)
