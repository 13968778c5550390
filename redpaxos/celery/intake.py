"""Hand the cluster's tasks to a worker of Celery, each when its pool has room.

The intake is a step of the worker's consumer, so it outlasts the connections to Redis. A task's *delivery* is

1. *held*, while Celery keeps it for its rate limit or the rest of its `eta`,
2. *waiting*, until the pool has room, which it usually has,
3. *confirming*, until its acknowledgement is committed, unless the task has `acks_late`, and
4. *in the pool*, until Celery acknowledges or rejects it.

When Celery stops or reconnects, it silently drops the tasks that have not begun. The intake gives those back.
"""

import logging
import math
import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any

from billiard.einfo import ExceptionWithTraceback
from celery import bootsteps
from celery.exceptions import OperationalError, Reject
from celery.worker import state
from kombu.transport import virtual
from kombu.utils.json import loads
from kombu.utils.scheduling import cycle_by_name

from redpaxos.consumers.backlog import Call
from redpaxos.consumers.puller import Puller
from redpaxos.errors import GiveUp, RedpaxosError
from redpaxos.rpc.futures import Reply, wait_for
from redpaxos.support.threads import start_thread
from redpaxos.task_queue import STOP_SECONDS, TaskQueue, message_of

log = logging.getLogger("redpaxos.celery")
_LOOK_SECONDS = 0.5  # For the changes that wake nobody, such as a new queue or a larger pool.


class RequeuedError(Exception):
    """Celery has rejected a task with `requeue`."""


class _Delivery(virtual.Message):
    """A message whose outcome goes to the intake, instead of a channel."""

    def __init__(self, intake: Intake, channel: Any, queue: TaskQueue, puller: Puller, call: Call) -> None:
        super().__init__(loads(message_of(call.entries[0].value)), channel=channel)
        self.delivery_info["redelivered"] = call.attempt > 1 or call.is_recorded
        self.intake = intake
        self.queue = queue
        self.puller = puller
        self.call = call
        self.receipt: Reply[bool] | None = None  # That of an early acknowledgement.
        self.request: Any = None  # Set once the pool has it.
        self.job: Any = None  # What the pool has returned for it.

    def ack(self, multiple: bool = False) -> None:
        self.intake.settle(self, None)

    def reject(self, requeue: bool = False) -> None:
        self.intake.settle(self, RequeuedError(f"{self.headers.get('task')} was requeued") if requeue else None)


class Intake(bootsteps.StartStopStep):  # type: ignore[misc]
    """The workers of all queues of one Celery worker."""

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self.enabled = hasattr(getattr(consumer.conninfo.transport, "Channel", None), "task_queue")
        self._consumer = consumer
        self._options = consumer.conninfo.transport_options
        self._lock = threading.Lock()  # For a turn. With gevent, each runs in a greenlet of its own.
        self._timer: Any = None  # Set while Celery is connected.
        self._is_woken = False
        self._pullers: dict[str, tuple[TaskQueue, Puller] | None] = {}  # None for a queue that stays in Redis.
        self._stopped: list[Puller] = []
        self._order = cycle_by_name(self._options.get("queue_order_strategy", "round_robin"))()
        self._open: dict[_Delivery, bool] = {}  # Whoever removes a delivery reports its outcome.
        self._held: dict[_Delivery, bool] = {}  # Whether it has a rate limit. The others keep room in the pool.
        self._waiting: deque[Any] = deque()
        self._confirming: list[Any] = []
        self._last_steps: list[Callable[[], object]] = []
        if self.enabled:
            self._process = consumer.on_task_request
            consumer.on_task_request = self._on_request
            consumer.pool.apply_async = partial(self._apply, consumer.pool.apply_async)
            if hasattr(getattr(consumer.pool, "Pool", None), "flush") and consumer.hub is not None:
                consumer.on_close = partial(self._close_prefork, consumer.on_close)
                consumer.blueprint.on_close = consumer.on_close
                consumer.pool.stop = partial(self._close_prefork, consumer.pool.stop)

    def start(self, consumer: Any) -> None:
        self._timer = consumer.timer.call_repeatedly(_LOOK_SECONDS, self._wake)
        self._is_woken = False
        self._wake()

    def stop(self, consumer: Any) -> None:
        """Celery stops, or has lost its connection."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        with self._lock:
            if consumer.blueprint.state != bootsteps.RUN:
                self._leave(list(self._pullers))
            for each in list(self._open):
                if each.request is None or each.request._already_cancelled:  # noqa: SLF001
                    self._give_back(each)
            for dropped in (self._held, self._waiting, self._confirming):
                dropped.clear()

    def shutdown(self, consumer: Any) -> None:
        """The pool has ended. Give back what it has not finished, and wait for the last commits."""
        self.stop(consumer)
        for each in [each for each in self._open if each.receipt is None]:
            self._give_back(each)
        for step in self._last_steps:
            step()
        deadline = monotonic() + STOP_SECONDS
        if not all(each.wait(max(0.0, deadline - monotonic())) for each in self._stopped):
            log.warning("the worker stops without its last commit, so tasks with acks_late may repeat")

    def settle(self, delivery: _Delivery, error: Exception | None) -> None:
        """Report an outcome from any thread. A cold shutdown runs in a signal handler, which must take no lock."""
        if self._held.pop(delivery, None) is not None:  # Celery has discarded it, as it does an expired task.
            self._wake()
        if self._open.pop(delivery, False) and delivery.receipt is None:
            report = partial(delivery.puller.end, delivery.call, error)
            if _is_set(state.should_terminate):
                self._last_steps.append(report)
            else:
                report()

    # ---- turns, on Celery's event loop -------------------------------------------------------------------------------

    def _wake(self) -> None:
        """Have a turn soon. Any thread may call this."""
        hub = self._consumer.hub
        if self._is_woken or self._timer is None:
            return
        self._is_woken = True
        if hub is None:
            self._consumer.timer.call_after(0, self._turn)
            return
        hub.call_soon(self._turn)
        if waker := hub._waker:  # noqa: SLF001 - the loop may be about to sleep, even if this is its own thread.
            waker.wake()

    def _turn(self) -> None:
        self._is_woken = False
        if _is_set(state.should_stop) or _is_set(state.should_terminate):
            return
        with self._lock:
            if self._timer is None or not self._consumer.task_consumer.on_message:  # It may not be consuming yet.
                return
            try:
                self._follow_queues()
                if all(self._advance() for _ in range(self._consumer.pool.num_processes + 1)):
                    self._wake()
            except RedpaxosError as error:
                log.critical("the worker stops, because it cannot get tasks from the cluster: %s", error)
                state.should_stop = 1

    def _follow_queues(self) -> None:
        tasks = self._consumer.task_consumer
        names = [each.name for each in tasks.queues if tasks.consuming_from(each) and each.exchange.type != "fanout"]
        if self._pullers.keys() == set(names):
            return
        self._leave([name for name in self._pullers if name not in names])
        for name in names:
            if name not in self._pullers:
                queue = tasks.channel.task_queue(name)
                self._pullers[name] = queue and (queue, queue.join(self._options.get("ttl", 10.0), self._wake))
        self._order.update(names)

    def _leave(self, names: list[str]) -> None:
        for _, puller in filter(None, map(self._pullers.pop, names)):
            puller.stop()
            self._stopped = [puller, *(each for each in self._stopped if not each.wait(0))]

    def _advance(self) -> bool:
        """Start the tasks that can start. Then deliver another if the pool has room, and return whether it has done."""
        consumer = self._consumer
        size = consumer.pool.num_processes
        for request in [each for each in self._confirming if each.message.receipt.done()]:
            self._confirming.remove(request)
            if request.message.receipt.take():
                self._process(request)
            else:  # Another worker gets it.
                self._open.pop(request.message, None)
                state.task_ready(request)
        while self._waiting and len(state.reserved_requests) - len(self._waiting) < size:
            self._begin(self._waiting.popleft())
        limit = consumer.controller.max_concurrency or size  # Waiting tasks make the autoscaler grow the pool.
        taken_count = len(state.reserved_requests) + list(self._held.values()).count(False)
        has_room = taken_count < limit and len(self._held) < (limit * consumer.prefetch_multiplier or math.inf)
        return has_room and any(map(self._deliver, self._order.consume(len(self._pullers))))

    def _deliver(self, name: str) -> bool:
        tasks = self._consumer.task_consumer
        source = self._pullers.get(name)
        call = None if source is None else source[1].pull()
        if source is None or call is None:
            return False
        self._order.rotate(name)
        try:
            delivery = _Delivery(self, tasks.channel, *source, call)
            has_rate_limit = self._consumer.task_buckets.get(delivery.headers["task"]) is not None
        except (ValueError, TypeError, KeyError) as error:
            source[1].end(call, GiveUp(f"this is no task of Celery: {error!r}"))
            return True
        self._open[delivery] = True
        self._held[delivery] = has_rate_limit and not self._consumer.disable_rate_limits
        try:
            tasks._receive_callback(delivery)  # noqa: SLF001 - Kombu's channels deliver so.
        except Exception as error:
            self.settle(delivery, error)
        if self._held.get(delivery):
            delivery.puller.excuse(call)
        return True

    def _on_request(self, request: Any) -> None:
        """Celery would pass this task to the pool now."""
        if not isinstance(request.message, _Delivery):
            self._process(request)
            return
        # Celery defers these to its event loop, which does not run while it reconnects or stops.
        request._on_ack = request.message.ack_log_error  # noqa: SLF001
        request.on_reject = request.message.reject_log_error
        self._held.pop(request.message, None)
        self._waiting.append(request)
        self._wake()

    def _begin(self, request: Any) -> None:
        delivery = request.message
        if delivery not in self._open:  # It was revoked, or given back.
            state.task_ready(request)
        elif request.task.acks_late:
            self._process(request)
        else:
            delivery.receipt = delivery.puller.confirm(delivery.call)
            self._confirming.append(request)

    # ---- the pool ----------------------------------------------------------------------------------------------------

    def _apply(self, apply_async: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """Pass a task to the pool, and have a turn when it ends."""
        request: Any = getattr(options.get("accept_callback"), "__self__", None)
        for name in options.keys() & {"callback", "error_callback", "timeout_callback"}:
            options[name] = partial(self._call_and_wake, options[name])
        if not isinstance(delivery := getattr(request, "message", None), _Delivery):
            return apply_async(*arguments, **options)
        delivery.request = request
        if delivery.receipt is None:
            options["callback"] = partial(_requeue_if_unsent, options["callback"])
        delivery.job = apply_async(*arguments, **options)
        if delivery.job is None:  # The pool is closed, or has run the task already.
            delivery.request = None
        elif hasattr(delivery.job, "f"):  # A pool of threads that stops cancels the futures that have not begun.
            delivery.job.f.add_done_callback(lambda future: self._give_back(delivery) if future.cancelled() else None)
        return delivery.job

    def _call_and_wake(self, callback: Callable[..., object], *arguments: Any, **options: Any) -> None:
        try:
            callback(*arguments, **options)
        finally:
            self._wake()

    def _close_prefork(self, close: Callable[[], object]) -> None:
        """Celery forgets each job that no child has accepted yet, or in a cold shutdown waits for it forever.

        One that is written to a child will run, so its outcome must arrive. stop() gives the others back.
        """
        pool = self._consumer.pool._pool  # noqa: SLF001
        deliveries = [each for each in self._open if pool and each.job and not each.job.ready()]
        for each in deliveries:
            if each.job in pool.outbound_buffer:
                pool.outbound_buffer.remove(each.job)
                each.job.discard()
                each.request = None
        close()
        for each in deliveries:
            if each.request is not None and not each.job.ready():
                pool._cache[each.job._job] = each.job  # noqa: SLF001

    def _give_back(self, delivery: _Delivery) -> None:
        """Let another worker have a task that has not begun. If it is acknowledged, that takes a new entry."""
        if not self._open.pop(delivery, False):
            return
        if delivery.receipt is None:
            delivery.puller.release(delivery.call)
            return
        sending = start_thread("redpaxos-celery", partial(_send_again, delivery, delivery.receipt))
        self._last_steps.append(lambda: sending.join(STOP_SECONDS if _is_set(state.should_terminate) else None))


def _requeue_if_unsent(report: Callable[[Any], object], outcome: tuple[bool, Any, float]) -> None:
    """Report a task's outcome, but requeue the task if it could not send its retry or its successor.

    Celery would acknowledge it, which fails on its own broker during such an outage, but succeeds here.
    """
    has_failed, failure, _ = outcome
    error = failure.exception if has_failed else None
    error = error.exc if isinstance(error, ExceptionWithTraceback) else error
    if isinstance(error.reason if isinstance(error, Reject) else error, OperationalError):
        failure.exception = Reject(error, requeue=True)
    report(outcome)


def _send_again(delivery: _Delivery, receipt: Reply[bool]) -> None:
    if wait_for(receipt) and receipt.take():
        delivery.queue.send(message_of(delivery.call.entries[0].value), timeout=math.inf)


def _is_set(exit_code: object) -> bool:
    return exit_code is not None and exit_code is not False


def add_intake(sender: Any, **_: object) -> None:
    """Add the step to a worker that is being created."""
    sender.app.steps["consumer"].add(Intake)
