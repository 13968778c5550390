"""Run the threads of the client library on the virtual time of a simulated run.

The library's threads wait only on a Bell (redpaxos/rpc/futures.py). Greenlets replace the threads, and this module
replaces the bells, clock and random numbers. The code of the library itself is unchanged.
"""

import math
import os
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from importlib import import_module
from pkgutil import iter_modules
from random import Random
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest.mock import patch

from greenlet import GreenletExit, getcurrent, greenlet

import redpaxos
from redpaxos.simulation.world.world import World

_LIBRARY = ("client", "kv", "locks", "once", "recipes", "rpc")
_BACKUP = tuple(f"redpaxos.admin.backup.{name}" for name in ("restore", "saving", "source"))


@cache
def _modules() -> list[ModuleType]:
    """Return the modules whose threads and clocks are replaced."""
    names = [f"redpaxos.{found.name}" for found in iter_modules(redpaxos.__path__) if found.name in _LIBRARY]
    for name in list(names):
        names += (found.name for found in iter_modules(getattr(import_module(name), "__path__", []), f"{name}."))
    return [import_module(name) for name in (*names, *_BACKUP, "redpaxos.support.threads", "tests.helpers.histories")]


class Process:
    """The threads of one client, and what the network delivers to it. They are stopped and continued together."""

    def __init__(self, threads: VirtualThreads) -> None:
        self.is_stopped = False
        self._threads = threads
        self._held: list[Callable[[], object]] = []

    def run(self, act: Callable[[], object]) -> None:
        """Call `act` as part of this process: now, or when the process is continued."""
        if self.is_stopped:
            self._held.append(act)
            return
        before, self._threads.process = self._threads.process, self
        act()
        self._threads.process = before

    def resume(self, rng: Random) -> None:
        """Continue the process. Its threads wake in any order."""
        self.is_stopped = False
        held, self._held = self._held, []
        rng.shuffle(held)
        for act in held:
            self._threads.world.after(0.0, partial(self.run, act))


class VirtualThreads:
    """Run the threads of one simulated run. The greenlet that makes this object must step the world."""

    def __init__(self, world: World, failed: Callable[[BaseException], None]) -> None:
        """`failed` is called with the exception that has ended a thread, or that a client's engine has not expected."""
        self.world, self.failed = world, failed
        self.hub = getcurrent()
        self.started: list[greenlet] = []
        # The process that runs now. A new thread belongs to it.
        self.process = Process(self)

    def start(self, act: Callable[[], object]) -> VirtualThread:
        """Run this function in a new thread, at the current virtual time."""
        thread = VirtualThread(self, act)
        thread.start()
        return thread

    def sleep(self, seconds: float) -> None:
        _Bell(self.world).sleep(seconds)

    def end(self) -> None:
        """End all threads."""
        for thread in self.started:
            # A thread may wait again while it cleans up.
            while not thread.dead:
                thread.throw(GreenletExit)

    @contextmanager
    def in_place(self) -> Iterator[None]:
        """Replace the threads, clock and random numbers of the library inside the `with`."""
        rng = self.world.stream("library")
        stands_for = {
            "time": SimpleNamespace(
                time=lambda: 1_800_000_000 + self.world.now,
                monotonic=lambda: self.world.now,
                monotonic_ns=lambda: int(self.world.now * 1e9) + self.world.moment(),
                sleep=self.sleep,
            ),
            "threading": SimpleNamespace(
                **vars(threading) | {"current_thread": getcurrent, "Thread": partial(VirtualThread, self)}
            ),
            "secrets": SimpleNamespace(
                token_hex=lambda size: f"{rng.getrandbits(8 * size):0{2 * size}x}", randbits=rng.getrandbits
            ),
            # The default name of a holder is in its messages.
            "os": SimpleNamespace(**vars(os) | {"getpid": lambda: 1}),
            "socket": SimpleNamespace(gethostname=lambda: "host"),
            "Bell": partial(_Bell, self.world),
            "SYSTEM_RANDOM": Random(rng.getrandbits(60)),
            "_log_failure": self.failed,
            "_open": set(),  # The clients that the end of the process concerns.
        }
        with ExitStack() as stack:
            for module in _modules():
                for known, stand_in in stands_for.items():
                    if hasattr(module, known):
                        stack.enter_context(patch.object(module, known, stand_in))
            yield
            self.end()


class VirtualThread(greenlet):
    """Replaces threading.Thread."""

    daemon = True

    def __init__(
        self,
        threads: VirtualThreads,
        target: Callable[..., object],
        args: tuple[Any, ...] = (),
        name: str = "",
        **_: object,
    ):
        super().__init__(parent=threads.hub)
        self.name = name
        self._threads, self._process = threads, threads.process
        self._act = partial(target, *args)
        self._ended = _Bell(threads.world)
        self._handlers: deque[Callable[[], object]] = deque()

    def start(self) -> None:
        self._threads.started.append(self)
        self.wake()

    def join(self) -> None:
        self._ended.sleep(None)
        self._ended.ring()

    def run(self) -> None:
        try:
            self._act()
        except Exception as error:
            self._threads.failed(error)
        finally:
            self._ended.ring()

    def signal(self, handler: Callable[[], object]) -> None:
        """Call `handler` on this thread where it waits, as Python calls a signal handler.

        It may raise, or keep the thread busy.
        """
        self._handlers.append(handler)
        self.wake()

    def wake(self) -> None:
        """Let this thread look again at what it waits for."""
        self._threads.world.after(0.0, partial(self._process.run, self._resume))

    def pause(self) -> None:
        """Suspend this thread until it is woken."""
        self.parent.switch()
        while self._handlers:
            self._handlers.popleft()()

    def _resume(self) -> None:
        if not self.dead:
            self.switch()


class VirtualQueue:
    """Replaces queue.SimpleQueue."""

    def __init__(self, world: World) -> None:
        self._items: deque[object] = deque()
        self._filled = _Bell(world)

    def put(self, item: object) -> None:
        self._items.append(item)
        self._filled.ring()

    def get(self) -> object:
        while not self._items:
            self._filled.sleep(None)
        if len(self._items) > 1:
            # A ring wakes only one thread.
            self._filled.ring()
        return self._items.popleft()


class _Bell:
    """Replaces Bell."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._has_rung = False
        self._waiting: dict[VirtualThread, None] = {}

    def ring(self) -> None:
        self._has_rung = True
        for thread in self._waiting:
            thread.wake()

    def sleep(self, timeout: float | None) -> bool:
        thread, deadline = getcurrent(), math.inf if timeout is None else self._world.now + max(0.0, timeout)
        is_waiting = [True]
        if not self._has_rung and timeout is not None:
            self._world.at(deadline, lambda: is_waiting and thread.wake())
        self._waiting[thread] = None
        try:
            while not self._has_rung:
                if self._world.now >= deadline:
                    return False
                thread.pause()
        finally:
            is_waiting.clear()
            self._waiting.pop(thread, None)
        self._has_rung = False
        return True
