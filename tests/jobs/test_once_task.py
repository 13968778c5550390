"""What a OnceTask does with its deliveries. Celery's tracer runs them in this process, as a worker would."""

from datetime import UTC, datetime

import pytest
from celery import Celery
from celery.app.trace import build_tracer

from redpaxos.celery import OnceTask
from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.once import WorkerDiedError, current_token


@pytest.fixture
def task(client):
    """Return a decorator that makes a OnceTask."""
    app = Celery("shop", broker="memory://", backend="cache+memory://")
    return lambda **options: app.task(base=OnceTask, shared=False, lazy=False, **{"once_cluster": lambda: client, **options})


def deliver(task, task_id, *arguments):
    """Return the state and the result of one delivery."""
    traced = build_tracer(task.name, task, app=task.app)(task_id, arguments, {}, {"id": task_id})
    return (traced.info.state, traced.info.retval) if traced.info else ("SUCCESS", traced.retval)


def test_a_message_that_is_delivered_twice_is_carried_out_once(task):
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

    assert [deliver(pay, "a", 7)[1], deliver(pay, "b", 7)[1], pay(number=7), pay.apply([7]).get(), pay(8)] == [1, 1, 1, 1, 2]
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


def test_a_delivery_that_cannot_begin_goes_back_into_the_queue(task, client):
    @task(once_key="job", once_wait=0)
    def pay():
        raise NotDoneError("an error of the task itself")

    with client.lock("once/job"):
        state, error = deliver(pay, "a")
        assert (state, error.requeue) == ("REJECTED", True)
    assert deliver(pay, "a")[0] == "FAILURE"


def test_a_worker_that_was_replaced_reports_no_failure(task, client):
    @task(once_key="job")
    def pay(is_paused):
        if is_paused:
            client.kv.delete_prefix("lock/once/job/")
            pay(is_paused=False)
        return is_paused

    assert deliver(pay, "a", True)[0] == "REJECTED"
    assert deliver(pay, "a", True) == ("SUCCESS", False)


@pytest.mark.parametrize("options", [{"once_key": "{nubmer}"}, {"once_if_died": "retry"}, {"once_cluster": "redis://"}], ids=str)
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
