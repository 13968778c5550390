"""`redpaxos consumer run --handler` with an `async def`, which must behave as any other handler does."""

import re
import signal

import pytest

from tests.cli.shops import OWN
from tests.helpers.cluster import eventually

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

ASYNC = "tests.cli.async_handlers"
COOK = f"{ASYNC}:cook"


@pytest.fixture
def short_grace(tmp_path):
    """Return a handler whose calls are overdue soon after their time limit."""
    source = f"""
from redpaxos.consumers import clock
from {ASYNC} import cook, runs_its_own_loop

clock._OVERDUE_SECONDS = 0
"""
    (tmp_path / "hurried.py").write_text(source)
    return "hurried:cook"


def errors_of(shop):
    return [each.error for each in shop.status().parked]


def test_200_calls_are_tasks_on_one_event_loop(shop):
    shop.client.append_to_streams({f"{shop.name}/{number}": ["together"] for number in range(200)})
    worker = shop.run(COOK, "--concurrency", "200")
    eventually(lambda: worker.metrics()["calls_total"] == 200)
    assert worker.probes() == (200, 200)
    assert worker.end(signal.SIGTERM) == 0
    counts = re.findall(r"loops 1 threads (\d+)", worker.out.read_text())
    assert (len(counts), max(map(int, counts)) < 20) == (200, True)
    assert (shop.status().lag, shop.status().workers) == (0, [])
    assert "entries may repeat" not in worker.log.read_text()


@pytest.mark.parametrize("name", ["decorated", "partially", "instance", "runs_its_own_loop", "shielded", "delegating"])
def test_a_coroutine_function_may_be_wrapped(shop, name):
    shop.order("tea", "soup")
    worker = shop.run(f"{ASYNC}:{name}", "--no-follow")
    assert (worker.await_end(), worker.lines()[1:]) == (0, ["cooked tea", "cooked soup"])


def test_a_decorator_that_runs_its_own_loop_keeps_its_context_variables_between_calls(shop):
    shop.order("tea", "soup")
    worker = shop.run(f"{ASYNC}:counts_in_its_context", "--no-follow")
    assert (worker.await_end(), worker.lines()[1:]) == (0, ["call 1", "cooked tea", "call 2", "cooked soup"])


def test_a_batch_may_have_a_time_limit(shop):
    shop.order("tea", "soup")
    worker = shop.run(f"{ASYNC}:cook_all", "--batch", "9", "--time-limit", "60", "--no-follow")
    assert (worker.await_end(), worker.lines()[1:]) == (0, ["['tea', 'soup']"])


def test_an_exception_a_cancellation_and_the_time_limit_are_ordinary_failures(shop):
    shop.order("bad", "cancelled", "slow", "tea")
    worker = shop.run(COOK, "--attempts", "1", "--time-limit", "1")
    eventually(lambda: len(errors_of(shop)) == 3 and "cooked tea" in worker.lines())
    limit = "TimeoutError: the call exceeded its time limit of 1 s"
    assert errors_of(shop) == ["ValueError: no such dish", "CancelledError", limit]
    eventually(lambda: {"calls_total": 4, "failures_total": 3}.items() <= worker.metrics().items())
    assert worker.end(signal.SIGTERM) == 0


@pytest.mark.parametrize("handler", [COOK, f"{OWN}:cook"])
@pytest.mark.parametrize("dead_letter", [f"{ASYNC}:bury", f"{OWN}:bury"])
def test_either_kind_of_dead_letter_fits_either_handler_and_is_counted(shop, handler, dead_letter):
    shop.client.stream(shop.name).append("bad", "tea")
    worker = shop.run(handler, "--attempts", "1", "--dead-letter", dead_letter)
    expected = {"calls_total": 2, "failures_total": 1, "dead_letters_total": 1, "dead_letter_failures_total": 0}
    eventually(lambda: expected.items() <= worker.metrics().items())
    assert (worker.end(signal.SIGTERM), worker.lines()[1:]) == (0, ["buried bad: no such dish", "cooked tea"])


@pytest.mark.parametrize("handler", [COOK, f"{OWN}:cook"])
def test_the_time_limit_cancels_an_async_dead_letter(shop, handler):
    shop.client.stream(f"{shop.name}/hangs").append("bad")
    worker = shop.run(handler, "--attempts", "1", "--dead-letter", f"{ASYNC}:bury", "--time-limit", "2.5")
    eventually(lambda: worker.metrics()["dead_letter_failures_total"] == 1 and errors_of(shop))
    assert worker.end(signal.SIGTERM) == 0


def test_a_plain_dead_letter_does_not_block_the_event_loop(shop, tmp_path):
    shop.order("bad")
    worker = shop.run(COOK, "--attempts", "1", "--concurrency", "2", "--dead-letter", f"{ASYNC}:bury_slowly")
    worker.log.await_text("attempt 1 failed")
    shop.order("tea")
    worker.out.await_text("cooked tea")
    (tmp_path / "go").touch()
    worker.out.await_text("buried bad")


def test_a_single_long_call_delays_no_commit_and_sigterm_lets_it_finish(shop, tmp_path):
    _, (slow,) = shop.order("tea", "slow")
    worker = shop.run(COOK)
    eventually(lambda: "waiting" in worker.lines() and shop.status().next_revision == slow.revision)
    worker.process.terminate()
    eventually(lambda: worker.probes() == (200, 503))
    (tmp_path / "go").touch()
    assert (worker.await_end(), worker.lines()[-1], shop.status().lag) == (0, "cooked slow", 0)


@pytest.mark.parametrize("value", ["slow", "blocks", "stubborn"])
def test_a_hung_call_delays_the_exit_only_by_the_stop_timeout_and_keeps_its_streams(shop, value):
    shop.order("tea", value)
    worker = shop.run(COOK, "--concurrency", "2", "--stop-timeout", "0.1", "--ttl", "60")
    eventually(lambda: {"cooked tea", "waiting"} <= set(worker.lines()))
    assert worker.end(signal.SIGTERM) == 0
    assert "entries may repeat" in worker.log.read_text()
    assert (shop.status().lag > 0, len(shop.status().workers)) == (True, 1)


@pytest.mark.parametrize(("value", "place"), [("blocks", "await_file"), ("stubborn", "_file")])
def test_it_is_not_live_while_a_call_defeats_the_time_limit(shop, tmp_path, short_grace, value, place):
    shop.order(value)
    worker = shop.run(short_grace, "--time-limit", "0.5")
    eventually(lambda: worker.probes() == (503, 503))
    assert ("stuck" in worker.get("/live")[1], worker.metrics()["stuck"]) == (True, 1)
    worker.log.await_text(f" in {place} (")
    (tmp_path / "go").touch()
    eventually(lambda: worker.probes() == (200, 200))


def test_a_call_that_ignores_its_cancellation_is_abandoned_and_the_others_continue(shop, short_grace):
    shop.order("stubborn")
    worker = shop.run(short_grace, "--time-limit", "0.5", "--concurrency", "2", "--stop-timeout", "1")
    worker.await_ready()
    eventually(lambda: errors_of(shop))
    assert errors_of(shop)[0].startswith("AbandonedCallError")
    shop.order("tea")
    worker.out.await_text("cooked tea")
    assert (worker.probes(), worker.end(signal.SIGTERM)) == ((200, 200), 0)


def test_a_cancelled_call_gets_no_second_attempt_while_its_thread_runs(shop, tmp_path, short_grace):
    shop.order("blocks a thread")
    worker = shop.run(short_grace, "--time-limit", "0.5", "--concurrency", "2")
    worker.await_ready()
    eventually(lambda: errors_of(shop) != [])
    assert (errors_of(shop)[0].partition(":")[0], worker.lines().count("waiting")) == ("AbandonedCallError", 1)
    (tmp_path / "go").touch()
    worker.log.await_text("the abandoned call for")


@pytest.mark.usefixtures("short_grace")
def test_a_decorator_that_runs_its_own_loop_can_be_stuck_like_any_function(shop, tmp_path):
    shop.order("blocks")
    worker = shop.run("hurried:runs_its_own_loop", "--time-limit", "0.5", "--retry-parked", "60")
    eventually(lambda: worker.probes() == (503, 503))
    worker.log.await_text(" in await_file (")
    (tmp_path / "go").touch()
    eventually(lambda: (errors_of(shop), shop.status().lag) == ([], 0))


def test_restarts_park_an_entry_that_blocks_the_event_loop(shop, short_grace):
    shop.order("blocks", "tea")
    for _ in range(4):
        worker = shop.run(short_grace, "--time-limit", "0.5", "--attempts", "1", "--ttl", "1", "--stop-timeout", "1")
        eventually(lambda: worker.probes()[0] == 503 or "cooked tea" in worker.lines())  # noqa: B023
        assert worker.end(signal.SIGTERM) == 0
    assert [each.partition(":")[0] for each in errors_of(shop)] == ["workers lost while handling this entry"]


@pytest.mark.parametrize("value", ["exit", "exit in a task"])
def test_a_first_exit_ends_the_process_with_1_and_the_next_is_only_a_failure(shop, value):
    shop.order(value)
    worker = shop.run(COOK, "--concurrency", "2")
    assert (worker.await_end(), "has failed with SystemExit: no database" in worker.last_line) == (1, True)
    assert worker.log.read_text().count('sys.exit("no database")') == 1
    shop.order("tea")
    worker = shop.run(COOK, "--concurrency", "2", "--attempts", "2", "--no-follow")
    assert (worker.await_end(), "cooked tea" in worker.lines()) == (3, True)
    assert errors_of(shop) == ["SystemExit: no database"]


@pytest.mark.parametrize("is_released", [False, True])
def test_after_an_exit_the_other_calls_get_the_stop_timeout(shop, tmp_path, is_released):
    shop.order("slow", "exit")
    worker = shop.run(COOK, "--concurrency", "2", "--stop-timeout", "60" if is_released else "0.1")
    worker.log.await_text("SystemExit")
    if is_released:
        (tmp_path / "go").touch()
    assert (worker.await_end(), "cooked slow" in worker.lines()) == (1, is_released)


@pytest.mark.parametrize("value", ["slow", "blocks"])
def test_a_kill_during_a_deploy_is_no_evidence(shop, value):
    shop.order(value)
    for _ in range(3):
        worker = shop.run(COOK, "--concurrency", "2", "--attempts", "1", "--ttl", "1")
        worker.out.await_text("waiting")
        worker.process.terminate()
        eventually(lambda: max(each.owner for each in shop.record().shards) in shop.record().marks)
        worker.end(signal.SIGKILL)
    assert (errors_of(shop), any(each.suspects for each in shop.record().shards)) == ([], False)


def test_an_entry_that_kills_its_workers_is_parked(shop):
    shop.order("tea", "kill", "soup")
    codes = []
    while len(codes) < 5 and 3 not in codes:
        codes.append(shop.run(COOK, "--concurrency", "3", "--ttl", "1", "--no-follow").await_end())
    assert (codes[-1], shop.status().lag, len(errors_of(shop))) == (3, 0, 1)


def test_it_is_not_ready_after_a_lost_claim(shop, tmp_path):
    shop.order("slow")
    worker = shop.run(COOK, "--ttl", "1")
    worker.out.await_text("waiting")
    worker.process.send_signal(signal.SIGSTOP)
    eventually(lambda: not shop.status().workers)
    worker.process.send_signal(signal.SIGCONT)
    eventually(lambda: "has yet to join again" in worker.get("/ready")[1])
    (tmp_path / "go").touch()
    eventually(lambda: worker.probes() == (200, 200))


def test_an_async_handler_needs_no_extra(shop, tmp_path):
    (tmp_path / "bare.py").write_text(f"import sys\nsys.modules['greenlet'] = None\nfrom {ASYNC} import *")
    shop.order("bad", "tea")
    worker = shop.run("bare:cook", "--dead-letter", "bare:bury", "--attempts", "1", "--no-follow", is_fork=False)
    assert (worker.await_end(), sorted(worker.lines()[1:])) == (0, ["buried bad: no such dish", "cooked tea"])


def test_one_instance_of_a_class_starts_before_the_worker_is_ready_and_stops_after_it(shop, tmp_path):
    shop.order("tea", "soup")
    worker = shop.run(f"{ASYNC}:Kitchen", "--concurrency", "2")
    worker.out.await_text("starting")
    assert (worker.probes(), shop.exists()) == ((200, 503), False)
    (tmp_path / "go").touch()
    eventually(lambda: worker.metrics()["calls_total"] == 2)
    assert (worker.end(signal.SIGTERM), worker.lines()[-1]) == (0, "closed after 2")


def test_a_class_whose_start_fails_creates_no_consumer(shop):
    worker = shop.run(f"{ASYNC}:FailsToStart")
    assert (worker.await_end(), "KeyError: 'DATABASE_URL'" in worker.last_line, shop.exists()) == (1, True, False)


def test_the_thread_of_an_actors_async_dead_letter_holds_its_stream(shop, tmp_path):
    shop.order("bad")
    shop.run(f"{OWN}:cook", "--attempts", "1", "--dead-letter", f"{ASYNC}:bury_on_a_thread", "--time-limit", "2.5")
    eventually(lambda: shop.exists() and errors_of(shop))
    assert errors_of(shop)[0].startswith("AbandonedCallError")
    (tmp_path / "go").touch()
