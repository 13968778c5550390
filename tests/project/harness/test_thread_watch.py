"""The helper that finds leaked threads ignores only those of a monitor that was already running."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from redpaxos.node.monitor import Monitor
from redpaxos.support.threads import start_thread
from tests.helpers.inbox import DEADLINE_SECONDS
from tests.helpers.threads import watching_threads


def test_a_thread_counts_until_it_ends_even_if_an_earlier_thread_started_it():
    may_end = threading.Event()
    with ThreadPoolExecutor(1) as earlier:
        earlier.submit(int).result()
        with watching_threads() as threads:
            leaked = earlier.submit(start_thread, "leaked", may_end.wait).result()
        assert threads.running() == threads.running("leak") == [leaked]
        assert threads.running("other") == []
    may_end.set()
    leaked.join()
    assert (threads.started, threads.running()) == ([leaked], [])


@pytest.mark.parametrize(("is_earlier", "names"), [(True, set()), (False, {"redpaxos-monitor", "client", "dialer"})])
def test_the_threads_of_a_monitor_count_only_if_the_test_started_that_monitor(monkeypatch, is_earlier, names):
    is_watched, has_connected = threading.Event(), threading.Event()

    def connect():
        is_watched.wait()
        start_thread("client", lambda: start_thread("dialer", has_connected.set).join()).join()

    monkeypatch.setattr("redpaxos.node.monitor._CHECK_SECONDS", 0.001)
    monitor = Monitor("n1", "test", connect)
    monkeypatch.setattr(monitor, "look_at_others", connect)
    with ExitStack() as stack:
        if is_earlier:
            monitor.start()
        threads = stack.enter_context(watching_threads())
        stack.callback(monitor.stop)
        if not is_earlier:
            monitor.start()
        is_watched.set()
        assert has_connected.wait(DEADLINE_SECONDS)
    assert {thread.name for thread in threads.started} == names
