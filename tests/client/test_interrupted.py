"""A signal handler may raise at any line of a call: Ctrl-C in a notebook, or a worker's time limit.

The client survives that.
"""

import concurrent.futures
import gc
import linecache
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Any

import pytest

from redpaxos.errors import NotDoneError, RedpaxosError
from redpaxos.rpc.futures import Bell, InterruptibleFuture
from tests.helpers.group import Group

_CLIENT_FILES = ("redpaxos/kv.py", "redpaxos/rpc/handles.py", "redpaxos/rpc/thread.py", "redpaxos/rpc/futures.py")


class TimeLimitError(Exception):
    """Raised by a worker's signal handler."""


class Limit:
    """Calls the handler and raises when the thread runs this many lines of the client."""

    def __init__(self, line_number: int, handler: Callable[[], None] = lambda: None) -> None:
        self._left = line_number
        self._handler = handler

    def __enter__(self) -> None:
        # The collector would run the finalizers of earlier clients in this thread, and they are not part of the call.
        gc.disable()
        sys.settrace(self._trace)

    def __exit__(self, *error: object) -> None:
        sys.settrace(None)
        gc.enable()

    def _trace(self, frame: FrameType, event: str, _: Any) -> Any:
        if not frame.f_code.co_filename.endswith(_CLIENT_FILES):
            return None
        # Python handles no signal between taking a lock and entering its block, nor before the lock is released.
        if event == "line" and not linecache.getline(frame.f_code.co_filename, frame.f_lineno).lstrip().startswith(
            "with "
        ):
            self._left -= 1
            if self._left == 0:
                sys.settrace(None)
                self._handler()
                raise TimeLimitError
        return self._trace


@pytest.mark.slow
def test_a_write_interrupted_at_any_line_does_not_block_later_ones(group: Group) -> None:
    interrupted_count = 0
    for line_number in range(1, 100):
        try:
            with Limit(line_number):
                group.kv.put("a", b"", timeout=20.0)
        except TimeLimitError:
            interrupted_count += 1
        assert group.kv.put("b", b"", timeout=20.0).revision, f"after an interruption at line {line_number}"
    assert interrupted_count > 20


def test_a_handler_may_close_the_client_at_any_line_of_a_call(group: Group) -> None:
    closed_count = 0
    for line_number in range(1, 70):
        client = group.connect()
        store = client.kv
        with suppress(TimeLimitError, RedpaxosError), Limit(line_number, client.close):
            store.put("a", b"", timeout=20.0)
        closed_count += store.session.thread.is_closed
        client.close()
        with pytest.raises(NotDoneError):
            store.put("a", b"")
    assert closed_count > 20


def test_threads_can_wait_for_a_future_after_an_interruption() -> None:
    reply: InterruptibleFuture[int] = InterruptibleFuture()
    found: list[int] = []
    others = [threading.Thread(target=lambda: found.append(reply.result(20.0))) for _ in range(2)]
    for other in others:
        other.start()
    for line_number in range(1, 8):
        with suppress(TimeLimitError, TimeoutError), Limit(line_number):
            reply.result(0.01)
    reply.set_result(7)
    for other in others:
        other.join()
    assert [*found, reply.result()] == [7, 7, 7]
    assert reply.exception() is None


def test_futures_work_with_the_functions_of_the_standard_library() -> None:
    done, failed, never = (InterruptibleFuture() for _ in range(3))
    called = []
    failed.add_done_callback(called.append)
    done.set_result(7)
    completed = concurrent.futures.as_completed([done, failed], timeout=20)
    assert next(completed).result() == 7
    failed.set_exception(NotDoneError("no"))
    assert [*completed] == called == [failed]
    with pytest.raises(NotDoneError):
        failed.result()
    with pytest.raises(concurrent.futures.InvalidStateError):
        done.set_result(8)
    assert concurrent.futures.wait([done, failed, never], timeout=0) == ({done, failed}, {never})
    assert (never.cancel(), never.running(), "running" in repr(never)) == (False, True, True)
    assert vars(concurrent.futures.Future()).keys() <= vars(never).keys()


def test_a_thread_that_times_out_as_the_result_is_set_does_not_keep_others_asleep(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reply: InterruptibleFuture[int] = InterruptibleFuture()
    found: list[int] = []
    impatient, patient = (threading.Thread(target=lambda: found.append(reply.result(20.0))) for _ in range(2))
    waits, wakes = threading.Semaphore(0), threading.Event()

    class RacingBell(Bell):
        """A bell with which the impatient thread times out just before the first thread is woken."""

        def sleep(self, timeout):
            waits.release()
            if threading.current_thread() is impatient:
                assert wakes.wait(20.0)
                return False
            return super().sleep(timeout)

        def ring(self):
            wakes.set()
            impatient.join(20.0)
            super().ring()

    monkeypatch.setattr("redpaxos.rpc.futures.Bell", RacingBell)
    for thread in (impatient, patient):
        thread.start()
        assert waits.acquire(timeout=20.0)
    reply.set_result(7)
    patient.join(10.0)
    assert found == [7, 7]


def test_a_client_needs_no_further_thread_for_its_calls(group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with group.connect() as client:
        monkeypatch.setattr(threading.Thread, "start", refuse)
        assert client.kv.put("b", b"").revision == 1
        with client.lock("job", ttl=7.0) as lock:
            assert lock.holds()
    monkeypatch.undo()
