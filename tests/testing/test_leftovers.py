"""pytest exits on every fixture, even if actors are left running or hang."""

import sys

import pytest

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow

HEAD = """
import signal, threading, time, pykka, pytest, redpaxos
from redpaxos.actors import Acceptor, Learner, Proposer, cleanup
from redpaxos.testing import leftovers

cleanup._HUNG_SECONDS = 1

class Kitchen(pykka.ThreadingActor):
    use_daemon_thread = False

    def on_receive(self, message):
        if message != "tea":
            self.hang()

    def hang(self):
        if signal.getitimer(signal.ITIMER_REAL)[0]:
            signal.setitimer(signal.ITIMER_REAL, 0.1)  # Brings a test's timeout forward.
        threading.Event().wait()

    def on_stop(self):
        print("the kitchen closes")
"""
FIXTURES = ["redpaxos_cluster", "redpaxos_nodes", "redpaxos_network", "redpaxos_actor_errors", "simulate"]


def run(pytester, tests):
    pytester.makepyfile(HEAD + tests)
    result = pytester.runpytest_subprocess("-s", timeout=60)
    return result, result.stdout.str() + result.stderr.str()


@pytest.mark.parametrize("fixture", FIXTURES)
def test_running_actors_are_stopped_and_hung_ones_are_named(pytester, fixture):
    tests = f"""
def test_passes({fixture}):
    Kitchen.start().ask("tea")

def test_fails({fixture}):
    Kitchen.start().tell("soup")
    assert False
"""
    result, output = run(pytester, tests)
    result.assert_outcomes(passed=1, failed=1)
    assert (result.ret, output.count("the kitchen closes")) == (1, 1)
    assert "did not stop, because it is blocked or busy in Kitchen.hang" in output


@pytest.mark.parametrize("last_message", ["tea", "soup"])
def test_earlier_actors_run_until_the_session_ends(pytester, last_message):
    tests = f"""
leftovers._PASSED_SECONDS = 1

@pytest.fixture(scope="session")
def shared():
    return Kitchen.start()

kept = []

def test_first(shared, redpaxos_cluster):
    kept.append(Kitchen.start())

def test_second(shared, redpaxos_network):
    pass

def test_third(shared):
    for each in (shared, *kept):
        each.ask("tea")
    assert not Kitchen.use_daemon_thread and not pykka.ThreadingActor.use_daemon_thread
    shared.tell({last_message!r})
    plain = Kitchen.start()
    assert not plain.proxy().use_daemon_thread.get()
"""
    result, output = run(pytester, tests)
    result.assert_outcomes(passed=3)
    is_hung = last_message == "soup"
    assert (result.ret, output.count("the kitchen closes"), "did not stop" in output) == (0, 3 - is_hung, is_hung)


@pytest.mark.parametrize(
    "line",
    [
        "consumer.run(kitchen.ask)",
        "consumer.run(kitchen.ask, concurrency=2)",
        "consumer.run(kitchen.proxy().on_receive, concurrency=2)",
        "Learner.start(network, 1, [1]).consume('kitchen', kitchen); time.sleep(100)",
    ],
)
def test_a_timeout_ends_a_test_whose_actor_hangs(pytester, line):
    tests = f"""
@pytest.mark.timeout(50, method="signal")
def test_it(redpaxos_network):
    network = redpaxos_network
    Acceptor.start(network, 1, [1])
    Proposer.start(network, 1, [1]).append("soup", timeout=40)
    kitchen = Kitchen.start()
    with redpaxos.connect(transport=network, cluster=network.cluster, timeout=40) as cluster:
        consumer = cluster.consumer("kitchen")
        {line}
"""
    result, output = run(pytester, tests)
    result.assert_outcomes(failed=1)
    assert ("the actor Kitchen" in output, "the actor Learner" in output) == (True, False)


def test_a_slow_hook_and_a_long_queue_are_no_hang_even_after_a_failure(pytester):
    tests = """
class Slow(Kitchen):
    def on_receive(self, message):
        time.sleep(0.1)

    def on_stop(self):
        time.sleep(2)
        super().on_stop()

def test_it(redpaxos_network):
    slow = Slow.start()
    for _ in range(20):
        slow.tell("tea")
    assert False
"""
    result, output = run(pytester, tests)
    result.assert_outcomes(failed=1, warnings=0)
    assert "the kitchen closes" in output


@pytest.mark.parametrize("is_right", [True, False])
@pytest.mark.parametrize("line", ["slow.tell(1)", "slow.ask(1, block=False)", "learner.consume('kitchen', slow)"])
def test_a_long_call_during_the_teardown_decides_its_test(pytester, line, is_right):
    tests = f"""
cleanup._HUNG_SECONDS = cleanup._FURTHER_SECONDS = cleanup._BUSY_SECONDS = 0.1
called = threading.Event()

def test_it(redpaxos_network, redpaxos_actor_errors):
    class Slow(Kitchen):
        def on_receive(self, message):
            called.set()
            time.sleep(1.5)
            assert proposer.is_alive() and {is_right}, "the soup is cold"

    Acceptor.start(redpaxos_network, 1, [1])
    proposer = Proposer.start(redpaxos_network, 1, [1])
    proposer.append("soup", timeout=40)
    slow = Slow.start()
    learner = Learner.start(redpaxos_network, 1, [1])
    {line}
    assert called.wait(40)
"""
    result, output = run(pytester, tests)
    result.assert_outcomes(passed=1, errors=int(not is_right), warnings=0)
    assert ("AssertionError: the soup is cold" in output) == (not is_right)


def test_a_call_that_never_ends_fails_a_test_that_has_passed_so_far(pytester):
    tests = """
cleanup._STOP_SECONDS = 2

def test_it(redpaxos_network):
    Kitchen.start()
    for _ in range(2):
        Kitchen.start().tell("soup")
"""
    result, output = run(pytester, tests)
    result.assert_outcomes(passed=1, errors=1)
    assert (result.ret, output.count("the kitchen closes")) == (1, 1)
    result.stdout.fnmatch_lines(["E *the actor Kitchen * did not stop, * in Kitchen.hang*"] * 2)


def test_a_call_that_outlasts_its_failed_test_does_not_fail_the_next(pytester):
    tests = """
released = threading.Event()
kept = []

class Late(Kitchen):
    def on_receive(self, message):
        released.wait()
        raise KeyError(message)

def test_fails(redpaxos_network):
    kept.append(Late.start())
    kept[0].tell("soup")
    assert False

def test_passes(redpaxos_actor_errors):
    released.set()
    assert kept[0].actor_stopped.wait(30)
"""
    result, _ = run(pytester, tests)
    result.assert_outcomes(failed=1, passed=1)


@pytest.mark.parametrize("call_seconds", [0, 3])
def test_the_exit_awaits_an_actor_that_is_still_stopping(pytester, call_seconds):
    tests = f"""
class Slow(Kitchen):
    on_receive = staticmethod(time.sleep)

    def on_stop(self):
        time.sleep(2)
        super().on_stop()

def test_it(redpaxos_actor_errors):
    slow = Slow.start()
    slow.tell({call_seconds})
    slow.stop(block=False)
"""
    result, output = run(pytester, tests)
    assert (result.ret, "the kitchen closes" in output) == (0, True)


def test_an_earlier_actor_that_hangs_in_on_stop_does_not_prevent_the_exit(pytester):
    tests = """
leftovers._PASSED_SECONDS = 1

class Stuck(Kitchen):
    on_stop = Kitchen.hang

Stuck.start().stop(block=False)

def test_it(redpaxos_actor_errors):
    pass
"""
    result, _ = run(pytester, tests)
    assert result.ret == 0


@pytest.mark.parametrize("fixture", ["redpaxos_cluster", "redpaxos_network"])
def test_the_exit_waits_for_a_thread_that_an_actor_has_started(pytester, fixture):
    tests = f"""
def report():
    threading.main_thread().join()
    time.sleep(0.5)  # A daemon thread would not outlast this.
    print("the report is written")

class Reporter(pykka.ThreadingActor):
    def on_start(self):
        threading.Thread(target=report).start()

def test_passes({fixture}):
    Reporter.start().stop()
"""
    result, output = run(pytester, tests)
    assert (result.ret, "the report is written" in output) == (0, True)


@pytest.mark.parametrize("first_line", ["", "from gevent import monkey; monkey.patch_all()"], ids=["threads", "gevent"])
def test_the_exit_does_not_wait_for_a_thread_that_only_a_hung_actor_would_end(pytester, first_line):
    pytester.makepyfile(main=f"{first_line}\nimport pytest\nraise SystemExit(pytest.main(['-s']))")
    tests = """
class Polling(Kitchen):
    def on_start(self):
        self.closed = threading.Event()
        threading.Thread(target=self.closed.wait).start()

    def on_stop(self):
        self.closed.set()

def test_fails(redpaxos_cluster):
    Polling.start().tell("soup")
    assert False
"""
    pytester.makepyfile(HEAD + tests)
    result = pytester.run(sys.executable, "main.py", timeout=60)
    result.assert_outcomes(failed=1)
    assert (result.ret, "did not stop" in result.stderr.str()) == (1, True)
