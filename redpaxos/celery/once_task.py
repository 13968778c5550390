"""Carry out a Celery task once, however often the broker delivers it."""

import inspect
import time
from collections.abc import Callable
from dataclasses import replace
from functools import cached_property, partial
from logging import getLogger
from math import ceil
from typing import Any

from celery import VERSION, Task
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
from redpaxos.once.note import Note
from redpaxos.once.results import ResultCodec, result_classes
from redpaxos.rpc.futures import FOREVER_SECONDS
from redpaxos.text import printable

_PAUSE_SECONDS = 1.0
"""A delivery that goes back into its queue takes at least this long, because the broker delivers it again at once."""
_WAITING_SHARE = 0.1
"""A delivery waits for at most this share of its time limit, so that the rest is left for the work."""
_POLL_SECONDS = 0.25
"""How often a delivery asks Celery's backend for the result of an earlier delivery."""

_log = getLogger(__name__)


class OnceTask(Task):  # type: ignore[misc] # Celery has no types.
    """A task that one worker at a time carries out. Every other delivery gets the stored result::

        @app.task(base=OnceTask, once_key="invoice/{number}", once_if_died="raise")
        def pay(number):
            return bank.transfer(number)

    The options are the arguments of `redpaxos.once.once`, with `once_` before each. Two defaults differ:

    - Without `once_key` the task's id is its key. So a message counts once, and each `delay()` is another job.
    - `once_keep` is seven days.

    With `once_keep=0` a task runs one at a time, and again afterwards. Its default key is then its name with its arguments.

    The broker delivers the task again if its worker dies. A worker that cannot begin, because the cluster is away or `once_wait` is over,
    puts the task back into its queue. A message whose job is done never fails because of its result: if that is lost, or Celery
    cannot write it, the task succeeds with `{"ResultNotStoredError": reason}`.
    """

    acks_late = True
    reject_on_worker_lost = True

    once_cluster: Cluster = None
    once_key: Any = None
    once_if_died: IfDied = "repeat"
    once_keep: float | None = 7 * 24 * 60 * 60
    once_wait: float = FOREVER_SECONDS
    once_ttl: float = 10.0

    def __init__(self) -> None:
        """Check the options, so that a worker with a wrong one does not start."""
        super().__init__()
        options = type(self)  # On the instance, a function would be a method.
        self._cluster = checked_cluster(options.once_cluster)
        self._rules = Rules(self.once_if_died, self.once_keep, self.once_wait, self.once_ttl)
        self._key_of: Callable[..., Key] | None = None
        if options.once_key is not None:
            self._key_of = key_function(options.once_key, self.run)
        elif self.once_keep == 0:
            self._key_of = key_of_all_arguments(f"celery/{self.name}/", self.run)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Return the stored result, or run the task."""
        request = self.request
        # If the task calls itself as a function, Celery shows that call the same request.
        is_delivered = not request.called_directly and not request.get("is_once_running")
        work = partial(super().__call__, *args, **kwargs)
        if self._key_of is None and not is_delivered:
            return work()
        by_id = f"celery/{self.name}/{request.id}"
        key = Key(by_id, by_id) if self._key_of is None else self._key_of(*args, **kwargs)
        if not is_delivered:
            return Job(client_for_jobs(self._cluster), key, self._rules, self._codec).run(partial(_raising_retry, work))
        request.is_once_running = True
        return self._deliver(key, partial(_raising_retry, work))

    @cached_property
    def _codec(self) -> ResultCodec:
        """Return how results are stored. Raises RejectedError if the annotation shows that Celery would fail the task after its work."""
        classes = result_classes(self.run, self._is_fine_for_celery)
        records = list(filter(has_fields, classes))  # If Celery can write one of them, that one may convert the others.
        if records and not any(map(self._is_fine_for_celery, records)) and not _dumps_models(self.run):
            advice = "return a dict, or a model of pydantic with the option pydantic=True"
            raise RejectedError(
                f"the result of {self.name} has the class {records[0].__name__}, which Celery cannot store: {advice}"
            )
        # Celery's own backend would change a result in the same way.
        return ResultCodec(_encode, json.loads, ExactJson(classes), may_change=True)

    def _is_fine_for_celery(self, kind: type) -> bool:
        """Return whether Celery can write a result of this class, or writes no results as JSON."""
        if self.ignore_result or isinstance(self.backend, DisabledBackend) or _serializer_of(self.backend) != "json":
            return True
        known = (str, int, float, list, tuple, ResultBase, Retry, *json.textual_types, *getattr(json, "_encoders", ()))
        return hasattr(kind, "__json__") or issubclass(kind, known)

    def _deliver(self, key: Key, work: Callable[[], Any]) -> Any:
        """Run the job for a message. Only a failure of the job itself is reported as one."""
        request, job, began = self.request, None, time.monotonic()
        can_go_back = self.acks_late and not request.is_eager
        rules = replace(self._rules, wait=self._within_time_limit(self._rules.wait)) if can_go_back else self._rules
        try:
            job = Job(client_for_jobs(self._cluster), key, rules, self._codec, ascii(request.id))
            result = job.run(work)
        except Exception as error:
            if job and job.done and isinstance(error, ResultNotStoredError):
                request.errbacks = None  # The work must not be undone.
                if self._was_done_for_this_message(job.done):
                    return self._answer_without_result(error)
            elif can_go_back and _comes_again(job, error):
                time.sleep(max(0.0, began + _PAUSE_SECONDS - time.monotonic()))
                raise Reject(error, requeue=True) from error
            raise
        request.errbacks = None  # Celery would call them if it cannot reach its backend or its broker now.
        return result if request.is_eager else self._writable(result)

    def _answer_without_result(self, error: ResultNotStoredError) -> dict[str, str]:
        """Answer a message that comes again although only its first delivery had the result.

        That delivery may be about to give Celery the result, so wait for it. If its worker has died, succeed in its place, or the task
        would be pending for ever.
        """
        if self._stores_result():
            try:
                for _ in range(ceil(self._within_time_limit(self._rules.ttl) / _POLL_SECONDS)):
                    if self.backend.get_state(self.request.id) in READY_STATES:
                        break
                    time.sleep(_POLL_SECONDS)
                is_pending = self.backend.get_state(self.request.id) not in READY_STATES
            except Exception as backend_error:  # Each backend has errors of its own.
                time.sleep(_PAUSE_SECONDS)
                raise Reject(backend_error, requeue=True) from backend_error
            if is_pending:
                return self._stand_in(str(error))
        _log.warning("%s came again and is ignored: %s", printable(f"{self.name}[{self.request.id}]"), error)
        raise Ignore from error

    def _writable(self, result: Any) -> Any:
        """Return the result, or a stand-in if Celery would fail the task because it cannot store the result or send it on."""
        request = self.request
        try:
            if self._stores_result() or request.chord:
                registry.dumps(self.backend.prepare_value(result), _serializer_of(self.backend))  # type: ignore[no-untyped-call]
            for following in (*(request.callbacks or ()), *(request.chain or ())[-1:]):
                if not following.get("immutable"):
                    default = getattr(
                        self.app.tasks.get(following["task"]), "serializer", self.app.conf.task_serializer
                    )
                    registry.dumps(result, following.get("options", {}).get("serializer") or default)  # type: ignore[no-untyped-call]
        except EncodeError as error:
            return self._stand_in(f"the task is done, but Celery cannot write its result: {error!a:.200}")
        return result

    def _stand_in(self, reason: str) -> dict[str, str]:
        _log.error("%s succeeds without its result: %s", printable(f"{self.name}[{self.request.id}]"), reason)
        return {ResultNotStoredError.__name__: reason}

    def _stores_result(self) -> bool:
        """Return whether Celery stores the result of this delivery."""
        ignores_result = vars(self.request).get("ignore_result")  # The sender's choice comes before the task's.
        return not (self.ignore_result if ignores_result is None else ignores_result) and not isinstance(
            self.backend, DisabledBackend
        )

    def _within_time_limit(self, seconds: float) -> float:
        """Return how long this delivery may wait: these seconds, or less if it has a time limit."""
        limits = (*(self.request.timelimit or ()), self.time_limit, self.soft_time_limit)
        return min([seconds, *(_WAITING_SHARE * float(limit) for limit in limits if limit)])

    def _was_done_for_this_message(self, done: Note) -> bool:
        if done.message:
            return done.message == ascii(self.request.id)
        # Release 3 did not note the message.
        return self._key_of is None or bool((self.request.delivery_info or {}).get("redelivered"))


def _comes_again(job: Job | None, error: Exception) -> bool:
    """Return whether the error says nothing about the job's outcome, so that the next delivery has to find it out."""
    if job is None or not job.has_started:
        return isinstance(error, NotDoneError | OutcomeUnknownError | SoftTimeLimitExceeded) and not isinstance(
            error, WorkerDiedError
        )
    # The successor of a worker that was replaced may have succeeded. A retry has sent its own message.
    return job.has_finished or (job.was_replaced and not isinstance(error, TaskPredicate))


def _serializer_of(backend: Any) -> str:
    """Return the serializer by which a backend stores results, or pickle, which writes nearly anything, if that is not one of kombu's."""
    # Before Celery 5.7 the backend for SQLAlchemy pickles results, whatever its setting says. Importing it would need SQLAlchemy.
    is_database = VERSION < (5, 7) and any(
        kind.__module__ == "celery.backends.database" for kind in type(backend).__mro__
    )
    return "pickle" if is_database or backend.serializer not in registry.name_to_type else str(backend.serializer)


def _dumps_models(run: Callable[..., Any]) -> bool:
    """Return whether the task has the option `pydantic=True`. Its only trace is a wrapper around the task's function."""

    def is_celerys(function: Any) -> bool:
        return hasattr(function, "__code__") and function.__code__.co_qualname.startswith("pydantic_wrapper.")

    return is_celerys(inspect.unwrap(run, stop=is_celerys))


def _raising_retry(work: Callable[[], Any]) -> Any:
    """Run the task. One that returns `retry(throw=False)` is not done, as one that raises it."""
    if isinstance(result := work(), Retry):
        raise result
    return result


def _encode(result: Any) -> bytes:
    """Return the result in the JSON of Celery, which keeps dates, decimals and bytes."""
    text: str = json.dumps(result)  # type: ignore[no-untyped-call]
    return text.encode()
