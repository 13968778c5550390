"""What a OnceTask does with its deliveries. Celery's tracer runs them in this process, as a worker would."""

import math
from dataclasses import dataclass
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from celery import Celery
from celery.app.trace import build_tracer
from celery.exceptions import SoftTimeLimitExceeded
from celery.result import AsyncResult
from kombu.exceptions import OperationalError
from pydantic import BaseModel

from redpaxos.celery import OnceTask, once_task
from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.once import ResultNotStoredError, WorkerDiedError, current_token


@pytest.fixture
def task(client):
    """Return a decorator that makes a OnceTask."""
    app = Celery("shop", broker="memory://", backend="cache+memory://")
    return lambda **options: app.task(
        base=OnceTask, shared=False, lazy=False, **{"once_cluster": lambda: client, **options}
    )


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    """Return the pauses that deliveries make. Their clock is frozen."""
    pauses = []
    monkeypatch.setattr(once_task, "time", SimpleNamespace(monotonic=lambda: 0.0, sleep=pauses.append))
    return pauses


def deliver(task, task_id, *arguments, **request):
    """Return the state and the result of one delivery."""
    traced = build_tracer(task.name, task, app=task.app)(task_id, arguments, {}, {"id": task_id, **request})
    return (traced.info.state, traced.info.retval) if traced.info else ("SUCCESS", traced.retval)


@dataclass
class Receipt:
    cents: int


class Invoice(BaseModel):
    cents: int


def error_callbacks(app, refunds):
    @app.task(shared=False)
    def refund(request, error, traceback):
        refunds.append(type(error))

    return [refund.s()]


def never():
    pytest.fail("it ran")


def returning(result, annotation=object):
    def work() -> annotation:
        return result

    return work


def test_a_message_that_is_delivered_twice_is_executed_once(task):
    runs = []

    @task(bind=True)
    def pay(self):
        runs.append((self.request.id, current_token() > 0))
        return {"run": len(runs), "at": datetime(2026, 6, 1, tzinfo=UTC)}

    first = deliver(pay, "a")
    assert deliver(pay, "a") == first == ("SUCCESS", {"run": 1, "at": datetime(2026, 6, 1, tzinfo=UTC)})
    assert deliver(pay, "b")[1]["run"] == 2
    assert runs == [("a", True), ("b", True)]


@pytest.mark.parametrize("key", ["invoice/{number}", lambda number: f"invoice/{number}"])
def test_messages_and_calls_with_one_key_are_one_job(task, client, key):
    runs = []

    @task(bind=True, once_key=key)
    def pay(self, number):
        runs.append(number)
        return len(runs)

    assert [deliver(pay, "a", 7)[1], deliver(pay, "b", 7)[1], pay(number=7), pay.apply([7]).get(), pay(8)] == [
        1,
        1,
        1,
        1,
        2,
    ]
    assert client.kv.get("once/invoice/7")


def test_a_task_without_a_key_may_be_called_as_a_function(task):
    @task()
    def factorial(number):
        return number * factorial(number - 1) if number else 1

    assert (factorial(3), factorial(4), deliver(factorial, "a", 5)) == (6, 24, ("SUCCESS", 120))


def test_a_task_that_retries_runs_again(task):
    @task(bind=True, autoretry_for=[ZeroDivisionError], once_if_died="raise")
    def divide(self):
        return 6 // self.request.retries

    assert divide.apply().get() == 6


def test_a_task_whose_worker_died_may_fail_instead_of_running_again(task):
    @task(once_if_died="raise")
    def pay():
        raise SystemExit

    with pytest.raises(SystemExit):
        deliver(pay, "a")
    state, error = deliver(pay, "a")
    assert (state, type(error)) == ("FAILURE", WorkerDiedError)


def test_a_delivery_that_cannot_start_is_requeued_after_a_pause(task, client, pauses):
    @task(once_key="job", once_wait=0)
    def pay():
        raise NotDoneError("an error of the task itself")

    with client.lock("once/job"):
        state, error = deliver(pay, "a")
        assert (state, error.requeue, pauses) == ("REJECTED", True, [1.0])
    assert deliver(pay, "a")[0] == "FAILURE"


@pytest.mark.parametrize("ending", [lambda: True, lambda: 1 / 0], ids=["returns", "raises"])
def test_a_worker_that_was_replaced_reports_no_failure(task, client, ending):
    @task(once_key="job")
    def pay(is_paused):
        if is_paused:
            client.kv.delete_prefix("lock/once/job/")
            pay(is_paused=False)
            return ending()
        return is_paused

    assert deliver(pay, "a", True)[0] == "REJECTED"
    assert deliver(pay, "a", True) == ("SUCCESS", False)


@pytest.mark.parametrize(
    "options", [{"once_key": "{nubmer}"}, {"once_if_died": "retry"}, {"once_cluster": "redis://"}], ids=str
)
def test_a_wrong_option_is_refused_when_the_task_is_made(task, options):
    def pay(number):
        pytest.fail("it ran")

    with pytest.raises(RejectedError):
        task(**options)(pay)


def test_a_task_that_returns_its_retry_is_not_done(task):
    runs = []

    @task(bind=True)
    def pay(self):
        runs.append(self.request.retries)
        return self.retry(countdown=0, throw=False) if len(runs) == 1 else "paid"

    assert (pay.apply().result, runs) == ("paid", [0, 1])


@pytest.mark.parametrize("error", [NotDoneError("the cluster is away"), SoftTimeLimitExceeded()], ids=repr)
def test_a_delivery_that_cannot_connect_reports_no_failure(task, error):
    def connect():
        raise error

    assert deliver(task(once_cluster=connect)(never), "a")[0] == "REJECTED"


@pytest.mark.parametrize(("options", "sent"), [({"time_limit": 0.1}, {}), ({}, {"timelimit": [None, 0.1]})])
def test_a_delivery_does_not_spend_its_time_limit_on_waiting(task, client, options, sent):
    with client.lock("once/job"):
        assert deliver(task(once_key="job", **options)(never), "a", **sent)[0] == "REJECTED"


@pytest.mark.parametrize("key", [None, "export"])
def test_no_error_callback_runs_for_a_job_that_is_done_without_a_stored_result(task, key):
    refunds = []

    @task(once_key=key)
    def export(is_broken=False):
        return 1 / 0 if is_broken else "x" * 1_500_000

    errbacks = error_callbacks(export.app, refunds)
    assert deliver(export, "a", True, errbacks=errbacks)[0] == "FAILURE"
    assert [deliver(export, "b", errbacks=errbacks)[0] for _ in range(2)] == ["SUCCESS", "IGNORED"]
    assert export.AsyncResult("b").state == "SUCCESS"
    if key:
        state, error = deliver(export, "c", errbacks=errbacks)
        assert (state, type(error)) == ("FAILURE", ResultNotStoredError)
    assert refunds == [ZeroDivisionError]


@pytest.fixture
def export(task):
    """Return a task whose message "lost" is done without a stored result, by a worker that has not given Celery the
    result.
    """
    export = task(once_ttl=2)(returning("x" * 1_500_000))
    export.backend.forget("lost")
    deliver(export, "lost", ignore_result=True)
    return export


def test_a_task_whose_result_died_with_its_worker_succeeds_without_it(export, pauses):
    assert (deliver(export, "lost")[0], sum(pauses)) == ("SUCCESS", 2)
    assert "larger than 1 MiB" in export.AsyncResult("lost").get(timeout=0.1)["ResultNotStoredError"]


def test_another_delivery_leaves_a_living_worker_the_time_to_give_celery_its_result(export):
    once_task.time.sleep = lambda _: export.backend.mark_as_done("lost", "the result")
    assert (deliver(export, "lost")[0], export.AsyncResult("lost").result) == ("IGNORED", "the result")


def test_another_delivery_is_requeued_while_celerys_backend_is_down(export, monkeypatch):
    monkeypatch.setattr(export.backend, "get_state", lambda _: 1 / 0)
    assert deliver(export, "lost")[0] == "REJECTED"


@pytest.mark.parametrize(
    "result", [Receipt(1), {1, 2}, {(1, 2): 3}, object()], ids=lambda result: type(result).__name__
)
def test_a_task_whose_result_celery_cannot_store_succeeds_without_it(task, result):
    pay, refunds = task()(returning(result)), []
    pay.backend.forget("a")
    errbacks = error_callbacks(pay.app, refunds)
    assert {deliver(pay, "a", errbacks=errbacks)[0] for _ in range(2)} <= {"SUCCESS", "IGNORED"}
    assert "Celery cannot write its result" in pay.AsyncResult("a").get(timeout=0.1)["ResultNotStoredError"]
    assert (refunds, pay.apply().result) == ([], result)


@pytest.mark.parametrize("link", ["callbacks", "chain"])
def test_a_result_that_celery_cannot_send_on_fails_no_task(task, link):
    pay = task(ignore_result=True)(returning(Receipt(1)))
    state, result = deliver(pay, "a", **{link: [pay.app.signature("mail")]})
    assert (state, list(result)) == ("SUCCESS", ["ResultNotStoredError"])
    assert deliver(pay, "a", **{link: [pay.app.signature("mail", immutable=True)]}) == ("SUCCESS", Receipt(1))


@pytest.mark.filterwarnings("ignore:Exception raised outside body")
def test_no_error_callback_runs_if_celerys_backend_fails_after_the_work(task, monkeypatch):
    def store_only_failures(task_id, result, state, **_):
        if state == "SUCCESS":
            raise OperationalError

    pay, refunds = task()(returning("paid")), []
    monkeypatch.setattr(pay.backend, "store_result", store_only_failures)
    deliver(pay, "a", errbacks=error_callbacks(pay.app, refunds))
    assert refunds == []


@pytest.mark.parametrize(
    "result", [{"average": math.nan}, [math.inf, b"\xff"], "caf\udce9.txt", {1: (2, 3)}], ids=ascii
)
def test_each_delivery_gets_a_result_that_strict_json_lacks(task, result):
    report = task()(returning(result))
    assert deliver(report, "a", ignore_result=True)[1] is result
    assert repr(deliver(report, "a", ignore_result=True)) == repr(("SUCCESS", result))


def test_a_result_that_only_celery_can_write_comes_as_from_its_backend(task):
    report = task()(returning(SimpleNamespace(__json__=lambda: "text")))
    deliver(report, "a")
    assert deliver(report, "a") == ("SUCCESS", "text")


@pytest.mark.parametrize("options", [{}, {"bind": True, "autoretry_for": [RuntimeError]}], ids=["plain", "wrapped"])
@pytest.mark.parametrize("annotation", [SimpleNamespace | None, Receipt, list[Invoice]], ids=str)
def test_a_result_for_which_celery_would_fail_the_task_is_refused_before_any_work(task, options, annotation):
    @task(**options)
    def pay(*_) -> annotation:
        pytest.fail("it ran")

    state, error = deliver(pay, "a")
    assert (state, type(error)) == ("FAILURE", RejectedError)


def test_a_task_may_name_any_result_that_celery_ignores_or_can_write(task):
    class Order:
        def __json__(self):
            return "order"

    assert (
        deliver(task(name="ignored", ignore_result=True)(returning(SimpleNamespace(), SimpleNamespace)), "a")[0]
        == "SUCCESS"
    )
    assert deliver(task(name="written")(returning(Order(), Order | AsyncResult)), "b")[0] == "SUCCESS"
    dumped = task(name="dumped", pydantic=True, autoretry_for=[OSError])(returning(Invoice(cents=1), Invoice))
    assert deliver(dumped, "c") == ("SUCCESS", {"cents": 1})


def test_a_release_3_record_that_contains_nan_is_read(task, client):
    client.kv.put("once/job", '{"state":"done","token":7,"result":{"average": NaN}}')
    state, result = deliver(task(once_key="job")(never), "a")
    assert (state, repr(result)) == ("SUCCESS", "{'average': nan}")


def test_with_keep_0_a_task_runs_one_at_a_time_for_its_arguments_and_again_afterwards(task):
    meanwhile, runs = [], []

    @task(once_keep=0, once_wait=0)
    def sync(options, mode="fast"):
        runs.append(options)
        if len(runs) == 1:
            meanwhile.extend([deliver(sync, "b", {"y": 2, "x": 1}, "fast")[0], deliver(sync, "c", {"x": 2})[0]])
        return len(runs)

    assert [deliver(sync, message, {"x": 1, "y": 2})[1] for message in "aade"] == [2, 2, 3, 4]
    assert meanwhile == ["REJECTED", "SUCCESS"]


def test_with_keep_0_a_task_may_retry_and_takes_its_own_arguments(task):
    runs = []

    @task(bind=True, once_keep=0, autoretry_for=[ZeroDivisionError])
    def divide(self, number):
        runs.append(number)
        return number // self.request.retries

    assert ([divide.apply([6]).get(), divide.apply(kwargs={"number": 6}).get()], runs) == ([6, 6], [6] * 4)
