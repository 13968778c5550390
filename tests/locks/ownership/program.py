"""`python -m tests.locks.ownership.program WAY URL`: the scenarios of the test matrix that need a process.

One process holds all resources at the same time.

It reports in lines of JSON: the tokens, and then its findings for each resource.
"""

import asyncio
import atexit
import json
import multiprocessing
import os
import selectors
import signal
import sys
from contextlib import suppress
from functools import partial

import redpaxos
from tests.locks.ownership.things import ERRORS, LONG_SECONDS, ROWS, Leader, Row, finish, pause, run, step

SHORT_SECONDS = 1.5
_paused = []


def rows_of(way):
    return [row for row in ROWS if row.can_pause or way not in ("at_exit", "interpreters_end")]


def is_released(way, row):
    """Return whether the resource is free before its ttl.

    A leader's work is on a daemon thread, which may run until the very end.
    """
    return way != "frozen" and (way, row) != ("interpreters_end", Row(Leader, is_async=False))


class Program:
    def __init__(self, way, url):
        self.client = redpaxos.connect(url, cluster="test")
        # A fork would share the state of epoll with its parent.
        self.loop = asyncio.SelectorEventLoop(selectors.PollSelector())
        self.things = {
            str(row): row.make(self.client, way, ttl=LONG_SECONDS if is_released(way, row) else SHORT_SECONDS)
            for row in rows_of(way)
        }
        self.held = {}

    def hold_all(self, act, errors=()):
        """Call `act` inside the `with` of every resource. The asyncio ones are innermost."""

        async def enter(rows, is_in_task=False):
            if not rows:
                self.report_tokens()
                act()
                return
            thing = self.things[rows[0]]
            if thing.is_async and not is_in_task:
                task = self.loop.create_task(enter(rows, is_in_task=True))
                # In a fork, asyncio swallows the SystemExit of a task, and would run the loop forever.
                task.add_done_callback(lambda _: self.loop.stop())
                self.loop.run_until_complete(task)
                return

            async def body(held):
                self.held[rows[0]] = held
                await enter(rows[1:], is_in_task)

            with suppress(*errors):
                await thing.hold(body)

        finish(enter(list(self.things)))

    def pause_all(self):
        """Leave every resource held by a suspended generator, which the module references."""

        async def body(row, held):
            self.held[row] = held._replace(token=partial(lambda token: token, held.token()))
            await pause()

        for row, thing in self.things.items():
            _paused.append((thing, holder := thing.hold(partial(body, row))))
            run(thing, step(holder), self.loop)
        self.report_tokens()

    def report_tokens(self):
        report(tokens={row: held.token() for row, held in self.held.items()})

    def report_beliefs(self):
        report(believed=[row for row, held in self.held.items() if held.is_believed and held.is_believed()])

    def report_claims(self):
        report(claimed=[row for row, thing in self.things.items() if thing.claims(self.client)])

    def try_client(self):
        with self.client.lock(f"tried-{os.getpid()}") as lock:
            report(works=self.client.kv.txn([lock.guard], []).succeeded)


def report(**facts):
    os.write(1, f"{json.dumps(facts)}\n".encode())


def sys_exit(make):
    program = make()
    atexit.register(program.try_client)
    program.hold_all(sys.exit)


def at_exit(make):
    """An exit handler releases what the program has acquired."""
    program = make()
    program.pause_all()
    atexit.register(program.try_client)
    for thing, holder in _paused:
        atexit.register(run, thing, step(holder), program.loop)


def interpreters_end(make):
    """No code of the program ends the blocks."""
    program = make()
    atexit.register(program.try_client)
    program.pause_all()


def forked(make):
    """A fork leaves all blocks, and ends as a program does. Its parent still holds everything."""

    def fork():
        if (child := os.fork()) == 0:
            program.report_beliefs()
            sys.exit()
        assert os.waitpid(child, 0)[1] == 0
        program.report_claims()

    program = make()
    program.hold_all(fork)
    program.try_client()


def child_of_multiprocessing(make):
    """Such a process runs no exit handler."""

    def work():
        program = make()
        program.try_client()
        program.hold_all(sys.exit)

    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join()
    sys.exit(child.exitcode)


def frozen(make):
    def freeze():
        os.kill(os.getpid(), signal.SIGSTOP)
        program.report_beliefs()
        program.try_client()

    program = make()
    program.hold_all(freeze, ERRORS)


WAYS = {way.__name__: way for way in (sys_exit, at_exit, interpreters_end, forked, child_of_multiprocessing, frozen)}

if __name__ == "__main__":
    WAYS[sys.argv[1]](partial(Program, *sys.argv[1:]))
