"""Execute a Celery task once, however often the broker delivers it.

A *delivery* is one handover of a message from the broker to a worker. A *job* is the work that is done once for a key,
and its *record* is the job's state in the cluster (redpaxos/once/).
"""

import inspect
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from functools import cached_property, partial
from logging import getLogger
from math import ceil
from typing import Any

from celery import Task
from celery.backends.base import DisabledBackend
from celery.exceptions import Ignore, Reject, Retry, SoftTimeLimitExceeded, TaskPredicate
from celery.result import ResultBase
from celery.states import READY_STATES
from kombu.exceptions import EncodeError
from kombu.serialization import registry
from kombu.utils import json

from redpaxos.client.shared import Cluster, checked_cluster
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.once.decorator import client_for_jobs
from redpaxos.once.exact import ExactJson, has_fields
from redpaxos.once.job import IfDied, Job, ResultNotStoredError, Rules, WorkerDiedError
from redpaxos.once.keys import Key, key_function, key_of_all_arguments
from redpaxos.once.record import JobRecord
from redpaxos.once.results import ResultCodec, result_classes
from redpaxos.rpc.futures import FOREVER_SECONDS
from redpaxos.support.durations import to_seconds
from redpaxos.support.text import printable

_PAUSE_SECONDS = 1.0
"""The minimum duration of a delivery that is requeued, because the broker redelivers it immediately."""
_WAITING_SHARE = 0.1
"""A delivery waits for at most this share of its time limit, so that the rest is left for the work."""
_POLL_SECONDS = 0.25
"""How often a delivery polls Celery's backend for the result of an earlier delivery."""

_log = getLogger(__name__)


class OnceTask(Task):  # type: ignore[misc] # Celery has no types.
    """A task that runs on one worker at a time. Every other delivery gets the stored result::

        @app.task(base=OnceTask, once_key="invoice/{number}", once_keep=86400)
        def pay(number):
            return bank.transfer(number)

    The options are the arguments of `redpaxos.once.once`, each prefixed with `once_`. Two defaults differ:

    - Without `once_key` the key is the task's id. Each message is then executed once, and each `delay()` creates a new
      job.
    - `once_keep` is seven days.

    With `once_keep=0` runs of the task never overlap, but a later call runs the task again. The default key is then the
    task's name and arguments.

    A live worker keeps its lock however long the task runs. `once_ttl` only limits the silence of a worker, unlike the
    `timeout` of celery-once and the `lock_expiry` of celery-singleton.

    The broker delivers the task again if its worker dies. A worker requeues the task if it cannot begin because the
    cluster is unreachable or `once_wait` has expired.

    Once the job is done, a problem with its result never fails the message that ran the job. If the result is lost, or
    Celery cannot serialize it, the task succeeds with `{"ResultNotStoredError": reason}`. The rest of the task's chain
    gets that dict, and no error callback runs. If the result is lost, another message with the same key fails with that
    error.

    A worker waits for another worker for at most a tenth of the task's time limit. With `once_keep=0`, a message that
    is still queued when a run ends starts a new run. With JSON results, a return annotation that Celery cannot
    serialize raises RejectedError before the task does any work. This applies to a dataclass, and to a model without
    `pydantic=True`.
    """

    acks_late = True
    reject_on_worker_lost = True

    once_cluster: Cluster = None
    once_key: Any = None
    once_if_died: IfDied = "repeat"
    once_keep: float | timedelta | None = 7 * 24 * 60 * 60
    once_wait: float | timedelta = FOREVER_SECONDS
    once_ttl: float | timedelta = 10.0

    def __init__(self) -> None:
        """Validate the options, so that a worker with an invalid option does not start."""
        super().__init__()
        options = type(self)  # Read from the class, because on the instance a function would become a bound method.
        self._cluster = checked_cluster(options.once_cluster)
        self._rules = Rules(
            self.once_if_died, to_seconds(self.once_keep), to_seconds(self.once_wait), to_seconds(self.once_ttl)
        )
        # Makes a job's key from the arguments. None means that the id of the message is the key.
        self._key_of: Callable[..., Key] | None = None
        if options.once_key is not None:
            self._key_of = key_function(options.once_key, self.run)
        elif self._rules.keep == 0:
            self._key_of = key_of_all_arguments(f"celery/{self.name}/", self.run)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Return the stored result, or run the task."""
        request = self.request
        # If the task calls itself as a function, the nested call sees the same request.
        is_delivered = not request.called_directly and not request.get("is_once_running")
        work = partial(super().__call__, *args, **kwargs)
        if self._key_of is None and not is_delivered:
            return work()  # A plain call has no message whose id could be its key.
        by_id = f"celery/{self.name}/{request.id}"
        key = Key(by_id, by_id) if self._key_of is None else self._key_of(*args, **kwargs)
        job_work = partial(_raising_retry, work)
        if not is_delivered:
            return Job(client_for_jobs(self._cluster), key, self._rules, self._codec).run(job_work)
        request.is_once_running = True  # From here on, a call with this request is the task calling itself.
        return self._deliver(key, job_work)

    @cached_property
    def _codec(self) -> ResultCodec:
        """Return the codec that stores this task's results.

        Raises RejectedError if the return annotation shows that Celery could not store the result, and so would fail
        the task after the work is done.
        """
        classes = result_classes(self.run, self._celery_can_serialize)
        # `records` are dataclasses, Structs, named tuples and models. `once` can store them, but Celery may not.
        records = list(filter(has_fields, classes))
        # One class that Celery can serialize is enough, because it may contain the others and convert them itself.
        is_unwritable = bool(records) and not any(map(self._celery_can_serialize, records))
        if is_unwritable and not _dumps_models(self.run):
            advice = "return a dict, or a pydantic model with the option pydantic=True"
            raise RejectedError(
                f"the result of {self.name} has the class {records[0].__name__}, which Celery cannot store: {advice}"
            )
        # A result without an exact form may come back changed by JSON, as it would from Celery's own backend.
        return ResultCodec(_encode, json.loads, ExactJson(classes), may_change=True)

    def _celery_can_serialize(self, kind: type) -> bool:
        """Return whether Celery can serialize a result of this class, or does not store results as JSON at all."""
        stores_no_results = self.ignore_result or isinstance(self.backend, DisabledBackend)
        if stores_no_results or _serializer_of(self.backend) != "json":
            return True
        # The types that kombu's JSON encoder or Celery's backend converts, plus those registered with kombu.
        known = (str, int, float, list, tuple, ResultBase, Retry, *json.textual_types, *getattr(json, "_encoders", ()))
        return hasattr(kind, "__json__") or issubclass(kind, known)

    def _deliver(self, key: Key, work: Callable[[], Any]) -> Any:
        """Run the job for a broker message, and return what Celery should store as the result.

        Celery sees a failure only if the job itself failed. After any other error the message is requeued.
        """
        request = self.request
        job = None
        began = time.monotonic()
        # Only an unacknowledged message can be requeued. An eager task runs in its caller, without a broker.
        can_requeue = self.acks_late and not request.is_eager
        rules = replace(self._rules, wait=self._within_time_limit(self._rules.wait)) if can_requeue else self._rules
        try:
            # The record stores the message id. The sender chose that id, so ascii() makes it safe for JSON.
            job = Job(client_for_jobs(self._cluster), key, rules, self._codec, ascii(request.id))
            result = job.run(work)
        except Exception as error:
            # `done` is the record of another caller that has done the job. Another message with the same key then fails
            # with ResultNotStoredError, as a caller of `once` does.
            done = job.done if job else None
            if done and isinstance(error, ResultNotStoredError):
                request.errbacks = None  # The work is done, so no error callback may undo it.
                if self._was_done_for_this_message(done):
                    return self._answer_without_result(error)
            elif can_requeue and _should_requeue(job, error):
                time.sleep(max(0.0, began + _PAUSE_SECONDS - time.monotonic()))
                raise Reject(error, requeue=True) from error
            raise
        request.errbacks = None  # Celery would call these error callbacks if its backend or broker failed now.
        return result if request.is_eager else self._writable(result)

    def _answer_without_result(self, error: ResultNotStoredError) -> dict[str, str]:
        """Handle a redelivered message whose result was available only to its first delivery.

        The first delivery may be about to store the result in Celery, so this delivery waits for that. If the first
        worker has died, this delivery succeeds with a placeholder result, so that the task does not stay pending
        forever.
        """
        if self._stores_result():
            try:
                is_pending = self._stays_pending()
            except Exception as backend_error:  # Each backend raises its own error types.
                time.sleep(_PAUSE_SECONDS)
                raise Reject(backend_error, requeue=True) from backend_error
            # If the backend has an outcome by now, this delivery must not replace it, and is ignored below.
            if is_pending:
                return self._placeholder_result(str(error))
        _log.warning("%s was redelivered and is ignored: %s", printable(f"{self.name}[{self.request.id}]"), error)
        raise Ignore from error

    def _stays_pending(self) -> bool:
        """Wait up to `once_ttl` for this task's outcome in Celery's backend, and return True if none appears."""
        for _ in range(ceil(self._within_time_limit(self._rules.ttl) / _POLL_SECONDS)):
            if self.backend.get_state(self.request.id) in READY_STATES:
                break
            time.sleep(_POLL_SECONDS)
        return self.backend.get_state(self.request.id) not in READY_STATES

    def _writable(self, result: Any) -> Any:
        """Return the result, or a placeholder if Celery cannot encode the result for storing or sending.

        Celery would otherwise fail the task.
        """
        request = self.request
        try:
            if self._stores_result() or request.chord:  # A chord collects its results in the backend in any case.
                _try_to_write(self.backend.prepare_value(result), _serializer_of(self.backend))
            next_in_chain = (request.chain or ())[-1:]  # Celery keeps the rest of a chain in reverse order.
            for following in (*(request.callbacks or ()), *next_in_chain):
                if not following.get("immutable"):  # An immutable task does not get the result.
                    _try_to_write(result, self._serializer_for_sending(following))
        except EncodeError as error:
            return self._placeholder_result(f"the task is done, but Celery cannot write its result: {error!a:.200}")
        return result

    def _serializer_for_sending(self, following: Any) -> Any:
        """Return the serializer that Celery will use to send a follow-up task, given its signature."""
        task = self.app.tasks.get(following["task"])
        default = getattr(task, "serializer", self.app.conf.task_serializer)
        return following.get("options", {}).get("serializer") or default

    def _placeholder_result(self, reason: str) -> dict[str, str]:
        """Log why the task has no result, and return the dict with which the task succeeds instead."""
        _log.error("%s succeeds without its result: %s", printable(f"{self.name}[{self.request.id}]"), reason)
        return {ResultNotStoredError.__name__: reason}

    def _stores_result(self) -> bool:
        """Return whether Celery stores the result of this delivery."""
        ignores_result = vars(self.request).get("ignore_result")  # The sender's setting overrides the task's.
        if ignores_result is None:
            ignores_result = self.ignore_result
        return not ignores_result and not isinstance(self.backend, DisabledBackend)

    def _within_time_limit(self, seconds: float) -> float:
        """Return how long this delivery may wait, which is `seconds` capped at a share of the task's time limit."""
        limits = (*(self.request.timelimit or ()), self.time_limit, self.soft_time_limit)
        return min([seconds, *(_WAITING_SHARE * float(limit) for limit in limits if limit)])

    def _was_done_for_this_message(self, done: JobRecord) -> bool:
        """Return whether the job was done by an earlier delivery of this message, rather than by another message."""
        if done.message:
            return done.message == ascii(self.request.id)
        # Release 3 of redpaxos did not record the message. The message is the same if the key is its id, and probably
        # if it is redelivered.
        return self._key_of is None or bool((self.request.delivery_info or {}).get("redelivered"))


def _should_requeue(job: Job | None, error: Exception) -> bool:
    """Return whether to requeue the message, because the error leaves the job's outcome unknown."""
    if job is None or not job.has_started:
        if isinstance(error, WorkerDiedError):
            return False  # With once_if_died="raise", this error is the outcome.
        return isinstance(error, NotDoneError | OutcomeUnknownError | SoftTimeLimitExceeded)
    if job.has_finished:
        return True  # The work has succeeded, and only storing its result has failed.
    # The work raised an error. If another worker took the job over, it may have succeeded, so requeue the message to
    # find out. A TaskPredicate is the exception, because a Retry has sent its own message.
    return job.was_replaced and not isinstance(error, TaskPredicate)


def _try_to_write(value: Any, serializer: Any) -> None:
    """Raise EncodeError if this kombu serializer cannot encode the value."""
    registry.dumps(value, serializer)  # type: ignore[no-untyped-call]


def _serializer_of(backend: Any) -> str:
    """Return the serializer that a backend uses for results.

    A serializer unknown to kombu is treated as pickle, which can encode nearly anything.
    """
    return str(backend.serializer) if backend.serializer in registry.name_to_type else "pickle"


def _dumps_models(run: Callable[..., Any]) -> bool:
    """Return whether the task has the option `pydantic=True`.

    Celery does not store that option, so this looks for the wrapper that the option adds to the function.
    """

    def is_celerys(function: Any) -> bool:
        return hasattr(function, "__code__") and function.__code__.co_qualname.startswith("pydantic_wrapper.")

    return is_celerys(inspect.unwrap(run, stop=is_celerys))


def _raising_retry(work: Callable[[], Any]) -> Any:
    """Run the task. If the task returns a Retry, raise it.

    The job is not done if the task ends with `return retry(throw=False)`.
    """
    result = work()
    if isinstance(result, Retry):
        raise result
    return result


def _encode(result: Any) -> bytes:
    """Encode the result with Celery's JSON encoder, which preserves dates, decimals and bytes."""
    text: str = json.dumps(result)  # type: ignore[no-untyped-call]
    return text.encode()
