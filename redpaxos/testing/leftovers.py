"""End the actors that are left after a pytest session, because Python would wait forever for their threads.

This happens only when the process exits, so the actors of a program that has called pytest.main() keep running.
"""

import os
import sys
import threading
from time import monotonic
from traceback import walk_stack
from typing import Any

import pykka
import pytest

from redpaxos.actors.cleanup import stop_or_name, was_made_daemon
from redpaxos.support.actor_failures import actor_of

# How long the exit waits for the last calls and on_stop() hooks, after a session that has passed or failed.
_PASSED_SECONDS = 60.0
_FAILED_SECONDS = 2.0


def stop_actors_at_exit(request: pytest.FixtureRequest) -> None:
    """Have the exit after this session stop all remaining actors; idempotent."""
    plugins = request.config.pluginmanager
    if not plugins.has_plugin(__name__):
        plugins.register(_Leftovers(request.session), __name__)


class _Leftovers:
    def __init__(self, session: pytest.Session) -> None:
        self._session = session

    def pytest_unconfigure(self) -> None:
        if _remaining() or _actor_threads():
            # Python runs its exit handlers only after all such threads have ended.
            threading.Thread(target=self._stop_at_exit, name="redpaxos-leftovers", daemon=False).start()

    def _stop_at_exit(self) -> None:
        threading.main_thread().join()
        stopped: list[pykka.ActorRef[Any]] = []
        while actors := [each for each in _remaining() if each not in stopped]:  # A supervisor may start further ones.
            stopped += actors
            for problem in stop_or_name(actors):
                sys.stderr.write(f"redpaxos: {problem}\n")
        if _end_within(_actor_threads(), _FAILED_SECONDS if self._session.exitstatus else _PASSED_SECONDS):
            return
        # An actor hangs, so its on_stop() will never end the threads that it has started.
        if not _end_within(_awaited_threads(), _FAILED_SECONDS):
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(int(self._session.exitstatus))


def _end_within(threads: list[threading.Thread], seconds: float) -> bool:
    deadline = monotonic() + seconds
    for thread in threads:
        thread.join(max(0.0, deadline - monotonic()))
    return not any(each.is_alive() for each in threads)


def _awaited_threads() -> list[threading.Thread]:
    """Return the other threads that the exit waits for. gevent reads the flags of its greenlets only at the exit."""
    native_ids = sys._current_frames().keys()  # noqa: SLF001 - it is documented.
    others = set(threading.enumerate()) - {threading.main_thread(), threading.current_thread()}
    return [
        each
        for each in others
        if each.is_alive() and not (each.daemon or (was_made_daemon(each) and each.ident in native_ids))
    ]


def _remaining() -> list[pykka.ActorRef[Any]]:
    """Return the running actors, except those whose own classes ask for daemon threads."""
    return [each for each in pykka.ActorRegistry.get_all() if not _is_daemon(each.actor_class)]


def _actor_threads() -> list[threading.Thread]:
    """Return the threads of such actors. That includes those in on_stop(), which Pykka's registry no longer lists."""
    ids = {
        thread_id
        for thread_id, innermost in sys._current_frames().items()  # noqa: SLF001 - it is documented.
        for frame, _ in walk_stack(innermost)
        if not _is_daemon(type(actor_of(frame)))
    }
    return [each for each in threading.enumerate() if each.ident in ids or (was_made_daemon(each) and each.is_alive())]


def _is_daemon(actor_class: type) -> bool:
    """Return whether the exit need not wait for this class, as for any that is no ThreadingActor."""
    return bool(getattr(actor_class, "use_daemon_thread", True))
