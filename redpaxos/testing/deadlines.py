"""Make a test fail instead of hanging when a call blocks. A blocked thread does not keep the process from exiting."""

import os
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from threading import Event, Thread, current_thread, main_thread
from types import FrameType

_SHOWN_FRAME_COUNT = 6


class _Expired(BaseException):
    """Ends a blocked call, even if that call retries after every Exception."""


@contextmanager
def interrupted_after(timeout_seconds: float) -> Iterator[None]:
    """Raise AssertionError if the block takes too long. It stays on its thread, which a transport may depend on.

    Only the main thread can be interrupted, and not on Windows. pytest-timeout uses SIGALRM, so this does not.
    """
    if current_thread() is not main_thread() or not hasattr(signal, "SIGVTALRM"):
        yield
        return
    ended = Event()

    def watch() -> None:
        while not ended.wait(timeout_seconds):  # It repeats, because the block's cleanup may hang too.
            os.kill(os.getpid(), signal.SIGVTALRM)

    def interrupt(_number: int, frame: FrameType | None) -> None:
        is_entering_or_leaving = frame is not None and frame.f_globals.get("__name__") in ("contextlib", __name__)
        if is_armed and not is_entering_or_leaving:
            raise _Expired

    is_armed = False
    previous = signal.signal(signal.SIGVTALRM, interrupt)
    watcher = Thread(target=watch, daemon=True)
    watcher.start()
    try:
        is_armed = True
        yield
    except _Expired as error:
        raise AssertionError(f"a call has not returned after {timeout_seconds:g} s") from error
    finally:
        is_armed = False
        ended.set()
        watcher.join()
        signal.signal(signal.SIGVTALRM, previous or signal.SIG_DFL)


def run_within(timeout_seconds: float, calls: Iterable[Callable[[], object]]) -> None:
    """Run each call on its own thread. Raises the first error, or an AssertionError that shows a blocked call."""
    errors: list[BaseException] = []

    def run(call: Callable[[], object]) -> None:
        try:
            call()
        except BaseException as error:
            errors.append(error)

    deadline = time.monotonic() + timeout_seconds
    threads = [Thread(target=partial(run, call), daemon=True) for call in calls]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
        if thread.is_alive():
            frame = sys._current_frames().get(thread.ident or 0)  # noqa: SLF001 - it is documented.
            stack = "".join(traceback.format_stack(frame, _SHOWN_FRAME_COUNT)) if frame else ""
            raise AssertionError(f"a call has not returned after {timeout_seconds:g} s\n{stack}")
    if errors:
        raise errors[0]
