"""Coroutines for `redpaxos consumer run --handler`. An entry's value says what its call does."""

import asyncio
import os
import signal
import sys
import threading
from contextlib import suppress
from contextvars import ContextVar
from functools import partial, wraps

from tests.cli.own_handlers import await_file, note

_together = asyncio.Barrier(200)
_loops = set()
_call_count = ContextVar("call_count", default=0)


async def _file(name):
    while not os.path.exists(name):
        await asyncio.sleep(0.02)


async def _exit():
    sys.exit("no database")


async def cook(entry):
    match entry.value:
        case "bad":
            raise ValueError("no such dish")
        case "cancelled":
            raise asyncio.CancelledError
        case "exit":
            await _exit()
        case "exit in a task":
            await asyncio.gather(_exit())
        case "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        case "slow":
            note("waiting")
            await _file("go")
        case "blocks":
            note("waiting")
            await_file("go")
        case "blocks a thread":
            note("waiting")
            await asyncio.to_thread(await_file, "go")
        case "stubborn":
            note("waiting")
            while not os.path.exists("go"):
                with suppress(asyncio.CancelledError):
                    await _file("go")
        case "together":
            await _together.wait()
            _loops.add(asyncio.get_running_loop())
            note(f"loops {len(_loops)} threads {threading.active_count()}")
    assert threading.current_thread() is not threading.main_thread()
    note(f"cooked {entry.value}")


async def cook_all(entries):
    note([entry.value for entry in entries])


async def bury(entry, error):
    if entry.stream.endswith("hangs"):
        await _file("go")
    note(f"buried {entry.value}: {error}")


def bury_slowly(entry, error):
    await_file("go")
    note(f"buried {entry.value}")


async def _cook_with(spice, entry):
    await cook(entry)


class _Cook:
    async def __call__(self, entry):
        await cook(entry)


@wraps(cook)
def decorated(entry):
    return cook(entry)


@wraps(cook)
def runs_its_own_loop(entry):
    return asyncio.run(cook(entry))


@wraps(cook)
def counts_in_its_context(entry):
    _call_count.set(_call_count.get() + 1)
    note(f"call {_call_count.get()}")
    return asyncio.run(cook(entry))


@wraps(cook)
def shielded(entry):
    return asyncio.shield(cook(entry))


async def _delegates(entry):
    return cook(entry)


@wraps(_delegates)
def delegating(entry):
    return _delegates(entry)


partially = partial(_cook_with, "salt")
instance = _Cook()


class Kitchen:
    async def on_start(self):
        note("starting")
        await _file("go")
        self._loop = asyncio.get_running_loop()
        self._count = 0

    async def on_receive(self, entry):
        assert self._loop is asyncio.get_running_loop()
        self._count += 1

    async def on_stop(self):
        note(f"closed after {self._count}")


class FailsToStart(Kitchen):
    async def on_start(self):
        raise KeyError("DATABASE_URL")


async def bury_on_a_thread(entry, error):
    await asyncio.to_thread(bury_slowly, entry, error)
