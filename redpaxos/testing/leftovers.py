"""End the actors that are left after a pytest session, because Python would wait forever for their threads.

This happens only when the process exits, so the actors of a program that has called pytest.main() keep running.
"""

import os
import sys
import threading
from typing import Any

import pykka
import pytest

from redpaxos.actors.cleanup import stop_or_name
from redpaxos.support.actor_failures import thread_of_actor


def stop_actors_at_exit(request: pytest.FixtureRequest) -> None:
    """Have the exit after this session stop all remaining actors; idempotent."""
    plugins = request.config.pluginmanager
    if not plugins.has_plugin(__name__):
        plugins.register(_Leftovers(request.session), __name__)


class _Leftovers:
    def __init__(self, session: pytest.Session) -> None:
        self._session = session

    def pytest_unconfigure(self) -> None:
        if _remaining():
            # Python runs its exit handlers only after all such threads have ended.
            threading.Thread(target=self._stop_at_exit, name="redpaxos-leftovers", daemon=False).start()

    def _stop_at_exit(self) -> None:
        threading.main_thread().join()
        stopped: list[pykka.ActorRef[Any]] = []
        while actors := [each for each in _remaining() if each not in stopped]:  # A supervisor may start further ones.
            stopped += actors
            for problem in stop_or_name(actors):
                sys.stderr.write(f"redpaxos: {problem}\n")
        blocking = {each.ident for each in threading.enumerate() if not each.daemon}
        if any(each.is_alive() and thread_of_actor(each) in blocking for each in stopped):
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(int(self._session.exitstatus))


def _remaining() -> list["pykka.ActorRef[Any]"]:
    """Return the running actors, except those whose own classes ask for daemon threads."""
    return [each for each in pykka.ActorRegistry.get_all() if not getattr(each.actor_class, "use_daemon_thread", True)]
