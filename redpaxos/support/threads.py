"""Create all of the library's threads, and ensure that none of them keeps running in a forked child.

Normally only the forking thread exists in the child. But gevent and eventlet turn threads into greenlets, which the
child inherits. The child would then run a second copy of a node on the same files, read its parent's sockets, and renew
its parent's locks. The child therefore suspends the inherited greenlets permanently.
"""

import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from types import FrameType
from typing import Any, NoReturn

OWN_FLAG = "is_of_redpaxos"
"""The attribute that distinguishes the library's threads from a program's threads, which may have any name."""

_SCHEDULERS = ("gevent", "eventlet")
_TOOL_COUNT = 6  # The number of tool ids in sys.monitoring.
_greenlets: set[Any] = set()  # The running threads that are greenlets.


def make_thread(name: str, run: Callable[[], object]) -> threading.Thread:
    """Return a daemon thread with a new context.

    A thread that inherited the context of an asyncio task would try to wait by yielding to that task's event loop.
    """
    thread = threading.Thread(target=Context().run, args=(_run, run, os.getpid()), name=name, daemon=True)
    setattr(thread, OWN_FLAG, True)
    return thread


def start_thread(name: str, run: Callable[[], object]) -> threading.Thread:
    """Create a thread, start it, and return it. Raises RuntimeError during interpreter shutdown."""
    thread = make_thread(name, run)
    thread.start()
    return thread


class AdoptedThread:
    """Extends the guarantees of make_thread() to a thread that another library starts.

    Create this object before that thread starts.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._context = Context()
        self._process = os.getpid()

    def run(self, step: Callable[[], object]) -> None:
        """Run a step on the calling thread, which is the adopted one. In a forked child, skip it."""
        thread = threading.current_thread()
        thread.name = self._name
        setattr(thread, OWN_FLAG, True)
        self._context.run(_run, step, self._process)


def _run(run: Callable[[], object], process: int) -> None:
    """Run the body of a thread. If the thread is a greenlet, register it, so that a forked child can suspend it."""
    has_scheduler = any(name in sys.modules for name in _SCHEDULERS)
    # Another thread may be importing the scheduler right now, so greenlet may be missing or uninitialized.
    get_current = getattr(sys.modules.get("greenlet"), "getcurrent", None)
    current = get_current() if has_scheduler and get_current else None
    # A greenlet without a parent is the main one of a real thread, which a fork does not copy.
    if current is not None and current.parent is not None:
        _greenlets.add(current)
    try:
        if os.getpid() == process:  # The fork may have come between start() and this line.
            run()
    finally:
        _greenlets.discard(current)


def _suspend_inherited() -> None:
    while _greenlets:
        _suspend(_greenlets.pop())


def _suspend(inherited: Any) -> None:
    """Interrupt a greenlet's wait, and suspend it permanently as soon as the exception leaves the scheduler's code.

    The scheduler, gevent or eventlet, then stops watching the greenlet's sockets and timers. But no `finally` block in
    the library or in a leader's work runs, so nothing is closed or unlocked. This uses sys.monitoring, because
    nothing else can run between an exception and its handlers. sys.settrace() can crash a suspended greenlet.
    """
    import greenlet

    forking = greenlet.getcurrent()

    def stay_away() -> NoReturn:
        """Switch from the inherited greenlet back to the forking one, and never return to its code."""
        # Python never unwinds a greenlet that its own stack refers to.
        # A late wake-up or timeout goes back to the scheduler.
        successor = forking
        while True:
            # Whatever is thrown into this greenlet is swallowed, because it would unwind the parent's work.
            with suppress(BaseException):
                greenlet.greenlet.switch(successor)
            successor = inherited.parent

    def on_event(*_: object) -> None:
        if greenlet.getcurrent() is inherited:
            sys.call_tracing(stay_away, ())

    frame: FrameType | None = inherited.gr_frame
    if frame is None:  # This is the forking greenlet.
        return
    monitoring = sys.monitoring
    events = monitoring.events
    tool = next(number for number in range(_TOOL_COUNT) if monitoring.get_tool(number) is None)
    monitoring.use_tool_id(tool, "redpaxos")
    monitoring.register_callback(tool, events.RAISE, on_event)
    monitoring.register_callback(tool, events.LINE, on_event)
    # Every frame outside the scheduler calls stay_away() as soon as it runs again.
    while frame is not None:
        if frame.f_globals.get("__name__", "").partition(".")[0] not in _SCHEDULERS:
            monitoring.set_local_events(tool, frame.f_code, events.RAISE | events.LINE)
        frame = frame.f_back
    # The exception wakes the greenlet, and the first event sends it back here.
    with suppress(greenlet.error):  # It belongs to a real thread, which did not survive the fork.
        greenlet.greenlet.throw(inherited)
    monitoring.free_tool_id(tool)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_suspend_inherited)
