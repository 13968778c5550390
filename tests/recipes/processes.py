"""Stop, kill and cut off real processes that use the recipes, and check that no late write gets through.

    python -m tests.recipes.processes 200 [FILE]     # this many rounds of each fault; stopped, it continues from FILE

In a round one process, the victim, holds every recipe under a name of its own. It keeps writing with its guards,
even after a loss. The fault lasts twice the time to live, and until successors hold everything and have written.
Then the victim resumes.
"""

import logging
import multiprocessing
import os
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import redpaxos
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError
from redpaxos.kv import Append, Condition, Subject, Transaction, appended_key
from redpaxos.once import current_token, once
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.parts import Ended, work_off
from tests.helpers.proxy import Proxy
from tests.helpers.servers import RedisServer, freeze

FAULTS = ("stopped", "killed", "cut off")
TTL_SECONDS = 0.5
_TIMEOUT_SECONDS = 60.0
_WRITE_SECONDS = 0.1
_PART_COUNT = 20
_THREAD_COUNT = 2
_FORKS = multiprocessing.get_context("forkserver")


# ---- how a process holds each recipe ---------------------------------------------------------------------------------


def _lock(client, name, ttl, work, *, is_victim):
    with client.lock(name, ttl=ttl) as lock:
        work(lock)


def _leader(client, name, ttl, work, *, is_victim):
    """The victim has to lead again, after its successor."""
    terms = []

    def lead(term):
        terms.append(term)
        if len(terms) == 1:
            work(SimpleNamespace(guard=term.guard, lost=term.stop))

    with client.lead(name, lead, ttl=ttl) as leader:
        leader.wait()
    assert len(terms) > 1 or not is_victim


def _semaphore(client, name, ttl, work, *, is_victim):
    """The successor takes both permits, so it needs that of the victim."""
    with ExitStack() as permits:
        work([permits.enter_context(client.semaphore(name, 2, ttl=ttl)) for _ in range(1 if is_victim else 2)][-1])


def _reader(client, name, ttl, work, *, is_victim):
    lock = client.read_write_lock(name, ttl=ttl)
    with lock.read if is_victim else lock.write as side:
        work(side)


def _writer(client, name, ttl, work, *, is_victim):
    _reader(client, name, ttl, work, is_victim=not is_victim)


def _once(client, name, ttl, work, *, is_victim):
    @once(client, key=name, ttl=ttl)
    def job():
        token = current_token()
        work(SimpleNamespace(guard=Condition(appended_key(f"lock/once/{name}/#", token), Subject.REVISION, "=", token)))
        return is_victim

    assert job() is False, "the result of the victim counts"


def _queue(client, name, ttl, work, *, is_victim):
    if is_victim:
        client.queue(name).put("the item")
    item = None
    while item is None:
        # On a busy machine the victim's short session may end while it claims the item.
        with suppress(NotDoneError):
            item = client.queue(name, ttl=ttl).get()
    with item:
        work(item)


def _party(client, name, ttl, work, *, is_victim):
    party = client.party(name, ttl=ttl)
    next(members for members in party.observe() if not members)
    with party:
        work(party)


HELD = {
    hold.__name__.strip("_"): hold for hold in (_lock, _leader, _semaphore, _reader, _writer, _once, _queue, _party)
}


def _write(client, name, guard):
    """Write the token with its guard, and return whether that got through."""
    return client.kv.txn([guard], [Append(f"written/{name}/", b"%d" % guard.operand)]).succeeded


def _draw(client, round_name):
    return client.counter(round_name).add(), client.ids(round_name).next()


# ---- the victim ------------------------------------------------------------------------------------------------------


class _Victim:
    """Runs in a process of its own, and reports pairs of a subject and a fact."""

    def __init__(self, url, round_name, pipe):
        logging.disable(logging.WARNING)
        self._round_name, self._pipe = round_name, pipe
        self._sending, self._is_late = threading.Lock(), threading.Event()
        with redpaxos.connect(url, cluster="test", timeout=_TIMEOUT_SECONDS) as self._client:
            for act in (*(partial(self._hold, recipe) for recipe in HELD), self._wait_at_barrier, self._count):
                threading.Thread(target=act, daemon=True).start()
            with suppress(EOFError):
                pipe.recv()
                self._is_late.set()
                pipe.recv()

    def _report(self, *fact):
        with self._sending:
            self._pipe.send(fact)

    def _report_end(self, subject, act):
        try:
            act()
        except Exception as error:
            self._report(("ended", subject), type(error).__name__)
        else:
            self._report(("ended", subject), "returned")

    def _hold(self, recipe):
        name = f"{self._round_name}-{recipe}"
        self._report_end(
            recipe,
            partial(HELD[recipe], self._client, name, TTL_SECONDS, partial(self._work, recipe, name), is_victim=True),
        )

    def _work(self, recipe, name, held):
        guard, lost = held.guard, getattr(held, "lost", None)
        if lost is not None:
            threading.Thread(
                target=lambda: lost.wait() and self._report(("told", recipe), time.monotonic()), daemon=True
            ).start()
        self._report(("holds", recipe), guard)
        # These writes do not wait for responses, so that some are in flight when the fault begins and ends.
        while not self._is_late.wait(_WRITE_SECONDS):
            self._client.kv.submit(Transaction((guard,), (Append(f"written/{name}/", b"%d" % guard.operand),), ()))
        self._report(("wrote", recipe), _write(self._client, name, guard))

    def _wait_at_barrier(self):
        self._report_end("barrier", self._client.barrier(self._round_name, 2, ttl=TTL_SECONDS).wait)

    def _count(self):
        while True:
            with suppress(RedpaxosError):
                self._report("drawn", _draw(self._client, self._round_name))
            if self._is_late.wait(_WRITE_SECONDS):
                return self._report(("ended", "counting"), "returned")


# ---- a round ---------------------------------------------------------------------------------------------------------


class Round:
    """One victim under one fault. `play` raises AssertionError if a recipe has failed, and returns counts otherwise."""

    def __init__(self, cluster, client, name, fault):
        self._cluster, self._client, self._name, self._fault = cluster, client, name, fault
        self._pipe, self._their_pipe = _FORKS.Pipe()
        self._facts, self._drawn = {}, []
        self._is_over = threading.Event()

    def play(self):
        with Proxy(self._cluster.server) as proxy, self._pipe, ThreadPoolExecutor(len(HELD)) as threads:
            victim = _FORKS.Process(target=_Victim, args=(proxy.url, self._name, self._their_pipe), daemon=True)
            victim.start()
            self._their_pipe.close()
            try:
                return self._play(victim, proxy, threads)
            finally:
                self._is_over.set()
                victim.kill()
                victim.join()

    def _play(self, victim, proxy, threads):
        guards = {recipe: self._fact("holds", recipe) for recipe in HELD}
        # On a busy machine the victim may have lost its place already.
        eventually(lambda: self._has_place() or self._has_reported("ended", "barrier"), _TIMEOUT_SECONDS)
        took_over = {recipe: Future() for recipe in HELD}
        successors = [threads.submit(self._succeed, recipe, took_over[recipe]) for recipe in HELD]
        {"stopped": partial(freeze, victim.pid), "killed": victim.kill, "cut off": proxy.cut}[self._fault]()
        self._is_over.wait(2 * TTL_SECONDS)
        times = {recipe: future.result(_TIMEOUT_SECONDS) for recipe, future in took_over.items()}
        self._drawn.append(_draw(self._client, self._name))
        self._check_barrier()
        if self._fault == "killed":
            # A child of the victim may still have its guards.
            late = {recipe: _write(self._client, f"{self._name}-{recipe}", guard) for recipe, guard in guards.items()}
        else:
            os.kill(victim.pid, signal.SIGCONT)
            proxy.heal()
            self._pipe.send("go on")
            late = {recipe: self._fact("wrote", recipe) for recipe in HELD}
        assert not any(late.values()), f"a late write got through: {late}"
        self._is_over.set()
        for successor in successors:
            successor.result(_TIMEOUT_SECONDS)
        counts = Counter() if self._fault == "killed" else self._check_endings(times)
        return counts + self._check_store() + Counter({self._fault: 1, "late writes refused": len(late)})

    def _succeed(self, recipe, took_over):
        name = f"{self._name}-{recipe}"

        def work(held):
            began = time.monotonic()
            assert _write(self._client, name, held.guard)
            took_over.set_result(began)
            self._is_over.wait()

        HELD[recipe](self._client, name, _TIMEOUT_SECONDS, work, is_victim=False)

    def _has_place(self):
        return bool(self._client.kv.ls(f"barrier/{self._name}/#place/").items)

    def _check_barrier(self):
        eventually(lambda: not self._has_place(), _TIMEOUT_SECONDS)
        with suppress(NotDoneError):
            self._client.barrier(self._name, 2).wait(0)
            raise AssertionError("the barrier has counted a caller that is gone")

    def _check_endings(self, times):
        """Check that the victim detected each loss, and return how often it did so before its successor began."""
        for recipe in ("lock", "semaphore", "reader", "writer", "once", "queue"):
            assert self._fact("ended", recipe) in ("LockLostError", "OutcomeUnknownError"), (recipe, self._facts)
        assert self._fact("ended", "barrier") == OutcomeUnknownError.__name__
        assert self._fact("ended", "leader") == self._fact("ended", "counting") == "returned"
        is_first = [self._fact("told", recipe) < times[recipe] for recipe in HELD if recipe != "once"]
        return Counter({f"{self._fault} and told": len(is_first), f"{self._fault} and told first": sum(is_first)})

    def _check_store(self):
        write_count = 0
        for recipe in HELD:
            tokens = [int(item.value) for item in self._client.kv.items(f"written/{self._name}-{recipe}/")]
            assert tokens == sorted(tokens), f"{recipe}: a late write got through: {tokens}"
            assert tokens[-1] > self._fact("holds", recipe).operand, f"{recipe}: the successor has no higher token"
            write_count += len(tokens)
        assert self._client.queue(f"{self._name}-queue").size() == 0
        self._has_reported()
        for numbers in zip(*self._drawn, strict=True):
            assert len(set(numbers)) == len(numbers), f"a number was given twice: {numbers}"
        assert self._client.counter(self._name).value() >= len(self._drawn)
        return Counter({"writes in time": write_count})

    def _fact(self, *subject):
        """Wait until the victim has reported this, and return it."""
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        while subject not in self._facts:
            left = deadline - time.monotonic()
            assert left > 0 and self._pipe.poll(left), f"the victim says nothing of {subject}: {self._facts}"  # noqa: PT018
            self._receive()
        return self._facts[subject]

    def _has_reported(self, *subject):
        with suppress(EOFError):
            while self._pipe.poll():
                self._receive()
        return subject in self._facts

    def _receive(self):
        subject, fact = self._pipe.recv()
        if subject == "drawn":
            self._drawn.append(fact)
        else:
            self._facts[subject] = fact


def play(directory, round_count, thread_count):
    """Play `round_count` rounds of each fault on three new nodes, `thread_count` at a time, and return the counts."""
    with (
        RedisServer() as server,
        Cluster(server, directory) as cluster,
        ThreadPoolExecutor(thread_count) as threads,
        redpaxos.connect(server.unix_url, cluster=cluster.name, timeout=_TIMEOUT_SECONDS) as client,
    ):
        cluster.start_and_settle(client)
        rounds = enumerate(FAULTS * round_count)
        return sum(threads.map(lambda one: Round(cluster, client, f"round-{one[0]}", one[1]).play(), rounds), Counter())


def _play_part(round_count):
    logging.disable(logging.WARNING)
    with tempfile.TemporaryDirectory() as directory:
        try:
            return Ended(str(dict(sorted(play(Path(directory), round_count, _THREAD_COUNT).items()))))
        except AssertionError, RedpaxosError, TimeoutError:
            return Ended(traceback.format_exc(), is_wrong=True)


def main():
    count, kept = int(sys.argv[1]), Path(sys.argv[2]) if len(sys.argv) > 2 else None
    ends = {first: min(first + _PART_COUNT, count) for first in range(0, count, _PART_COUNT)}
    return int(
        work_off(
            {f"rounds {first} to {end - 1}": partial(_play_part, end - first) for first, end in ends.items()}, kept
        )
        > 0
    )


if __name__ == "__main__":
    sys.exit(main())
