"""Handlers for `redpaxos consumer run --handler`. An entry's value says what its call does."""

import os
import signal
import sys
import threading
import time

import pykka

_together = threading.Barrier(3)


def note(text):
    os.write(1, f"{text}\n".encode())


def await_file(name):
    while not os.path.exists(name):
        time.sleep(0.02)


def cook(entry):
    match entry.value:
        case "bad":
            raise ValueError("no such dish")
        case "typo":
            note(entry.valeu + " à la carte")
        case "exit":
            sys.exit("no database")
        case "slow":
            note("waiting")
            await_file("go")
        case "together":
            _together.wait()
        case "asks":
            database = Database.start()
            database.stop()
            database.ask("tea")
        case "stop":
            pykka.ActorRegistry.get_by_class(Kitchen)[-1].stop(block=False)
    note(f"cooked {entry.value}")


def cook_all(entries):
    note([entry.value for entry in entries])


def bury(entry, error):
    note(f"buried {entry.value}: {error}")


class Database(pykka.ThreadingActor):
    def on_receive(self, message):
        note(message)


class Kitchen(pykka.ThreadingActor):
    def __init__(self):
        super().__init__()
        signal.signal(signal.SIGTERM, signal.SIG_IGN)

    def on_start(self):
        self._database = Database.start()

    def on_receive(self, entry):
        cook(entry)

    def on_stop(self):
        if self._database.is_alive():
            self._database.ask("closed")


class Late(Kitchen):
    def on_start(self):
        note("starting")
        await_file("go")
        super().on_start()


class Measured(Kitchen):
    def on_start(self):
        from prometheus_client import Gauge

        super().on_start()
        Gauge("shop_ovens", "Hot ovens.").set_function(lambda: os.path.getsize("ovens"))


class FailsToStart(Kitchen):
    def on_start(self):
        raise KeyError("DATABASE_URL")


class ExitsAtStart(Kitchen):
    def on_start(self):
        sys.exit("no database")


class FailsToConstruct(Kitchen):
    def __init__(self):
        raise KeyError("DATABASE_URL")


class HungConstructor(Kitchen):
    def __init__(self):
        note("starting")
        await_file("go")


class NeedsMore(Kitchen):
    def __init__(self, database):
        super().__init__()


class Deaf(pykka.ThreadingActor):
    pass


class Awaits(Kitchen):
    async def on_receive(self, entry):
        cook(entry)


class NoActor:
    def on_receive(self, entry):
        cook(entry)


async def awaits(entry):
    cook(entry)


def hides_a_coroutine(entry):
    return awaits(entry)


def generates(entry):
    yield cook(entry)
