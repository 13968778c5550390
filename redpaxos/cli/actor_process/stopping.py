"""Stop all Pykka actors and the process, even if some of them hang."""

import logging
import os
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import pykka

from redpaxos.support.threads import start_thread

_log = logging.getLogger("redpaxos")

# How long the background writer gets for the last lines of the log.
_OUTPUT_SECONDS = 0.2


def stop_actors(first: Sequence[pykka.ActorRef[Any]], deadline: float) -> None:
    """Stop the actors in `first` together, and then all other actors, the newest first. Return by the deadline.

    Each actor delays the next by at most half of the remaining time, so one that hangs costs no other its on_stop().
    """
    stopping: dict[str, tuple[pykka.ActorRef[Any], threading.Thread]] = {}
    waiting = [*([each] for each in pykka.ActorRegistry.get_all()), first]
    while waiting:
        group = [each for each in waiting.pop() if each.actor_urn not in stopping]
        for actor in group:
            # A subclass may extend stop(), which can then hang too. On a thread of the library it would not wait.
            thread = threading.Thread(target=_stop, args=(actor,), name="redpaxos-stop-actor", daemon=True)
            stopping[actor.actor_urn] = actor, thread
            thread.start()
        halfway = (time.monotonic() + deadline) / 2
        for actor in group:
            _, thread = stopping[actor.actor_urn]
            thread.join(halfway - time.monotonic())
        if not waiting and time.monotonic() < deadline:  # A supervisor may have started further actors.
            waiting = [[each] for each in pykka.ActorRegistry.get_all() if each.actor_urn not in stopping]
    for actor, thread in stopping.values():
        thread.join(deadline - time.monotonic())
        if thread.is_alive():
            line = "the actor %s has not stopped within --stop-timeout, so the process exits without waiting for it"
            _log.warning(line, actor.actor_class.__name__, extra={"event": "stop_timeout"})


def _stop(actor: pykka.ActorRef[Any]) -> None:
    with suppress(pykka.ActorDeadError):
        actor.stop()


def exit_after(seconds: float, code: int) -> None:
    """End the process after this time, if it is still running. Python itself would wait forever for a hung thread."""

    def warn() -> None:
        time.sleep(seconds)
        names = [each.name for each in threading.enumerate() if each.is_alive() and not each.daemon]
        line = "the process exits without waiting for %s"
        _log.warning(line, ", ".join(names) or "its exit handlers", extra={"event": "stop_timeout"})

    def force_exit() -> None:
        time.sleep(seconds + _OUTPUT_SECONDS)
        try:
            _kill_children()
        finally:
            os._exit(code)

    # These are two threads, because a hung thread may hold a lock that logging needs.
    start_thread("redpaxos-exit-warning", warn)
    start_thread("redpaxos-exit", force_exit)


def _kill_children() -> None:
    """End the processes of pools. A call there could otherwise finish after later entries of its stream."""
    if (multiprocessing := sys.modules.get("multiprocessing")) is not None:
        for child in multiprocessing.active_children():
            child.kill()
