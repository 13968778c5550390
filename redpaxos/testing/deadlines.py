"""Make a test fail instead of hanging when a call blocks. A blocked thread does not keep the process from exiting."""

import sys
import time
import traceback
from collections.abc import Callable, Iterable
from functools import partial
from threading import Thread

_SHOWN_FRAME_COUNT = 6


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
