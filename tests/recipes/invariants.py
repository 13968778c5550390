"""How the processes of a simulated run use each recipe, and what must be true of it after each step.

A holder counts by the log's time: from when it believes that it holds, for as long as its guard is true after the last
chosen slot.
"""

import math
from collections import Counter, defaultdict
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from types import SimpleNamespace

from redpaxos.errors import NotDoneError, RedpaxosError
from redpaxos.kv import Append, Condition, Get, Put, Range, Subject, appended_key
from redpaxos.machines.kv.conditions import holds
from redpaxos.once import WorkerDiedError, current_token, once
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import AMOUNT_LIMIT, KEY_VALUE, decode_result, encode
from redpaxos.recipes import EmptyError
from redpaxos.simulation.scenarios.plan import shortest_second_of

_WORK_SECONDS = 0.03


class Interrupt(BaseException):
    """Simulates Ctrl-C, after which the process continues."""


@dataclass(eq=False)
class Holder:
    """A process that believes that it holds `name`, and allows a given number of holders at a time."""

    user: object
    name: str
    guard: Condition
    allowed: float
    # Whether it stops when it is notified of the loss.
    listens: bool


class Recipe:
    """The invariants of everything that is held. `use` returns whether the user was served."""

    def __init__(self, simulation):
        self.simulation, self.world, self.chance, self.ttl = (
            simulation,
            simulation.world,
            simulation.chance,
            simulation.ttl,
        )
        self.store = simulation.invariants.groups[LOG].reference.machines[KEY_VALUE]
        self.holders = []
        # By name: the highest token of any holder, of one that was alone, and in the store.
        self._tokens, self._exclusive_tokens, self._written = Counter(), Counter(), Counter()
        self._revision = 0
        self._is_true_at = cache(self._evaluate)
        # Every run begins with these holder faults, each with whether the holder reacts to the loss.
        self._first_faults = [("cut off", True), ("stopped", False), ("killed", False)]
        # A leader whose clock is far too fast ends a session before its holder can know.
        self._has_clocks = shortest_second_of(simulation.plan) > 0.75

    def require(self, is_true, invariant, text):
        if not is_true:
            self.simulation.invariants.fail(f"{invariant} (of the recipe)", text)

    def read(self, question):
        """Return the items that the store has after the last chosen slot."""
        return decode_result(self.store.query(encode(question))).items

    def is_true(self, guard):
        return self._is_true_at(guard, self.store.revision)

    def _evaluate(self, guard, revision):
        return holds(guard, next(iter(self.read(Get(guard.key))), None))

    def check(self):
        """Check what must be true after each step."""
        by_name = defaultdict(list)
        for holder in self.holders:
            if self.is_true(holder.guard):
                by_name[holder.name].append(holder)
            elif holder.listens and self._has_clocks and not holder.user.process.is_stopped:
                # After a pause, the holder learns it when it next reads its clock.
                has_slept = self.world.now <= holder.user.runs_since + self.ttl / 20
                self.require(has_slept, "lost in time", f"{holder.user.name} has lost {holder.name}, and was not told")
        for name, holders in by_name.items():
            allowed = min(holder.allowed for holder in holders)
            self.require(len(holders) <= allowed, "holders", f"{name} has {len(holders)} holders, {allowed} allowed")
        if self.store.revision != self._revision:
            self._revision = self.store.revision
            self.check_store()

    def check_store(self):
        """Check what must be true after each step that has changed the store."""
        for item in self.read(Range("written/")):
            self.require(
                int(item.value) >= self._written[item.key],
                "late write",
                f"{item} follows token {self._written[item.key]}",
            )
            self._written[item.key] = int(item.value)

    @contextmanager
    def holding(self, holder):
        name, token = holder.name, holder.guard.operand
        if self.is_true(holder.guard):
            before = (self._tokens if holder.allowed == 1 else self._exclusive_tokens)[name]
            self.require(
                token > before, "tokens grow", f"{holder.user.name} holds {name} with token {token}, after {before}"
            )
            self._tokens[name] = max(token, self._tokens[name])
            if holder.allowed == 1:
                self._exclusive_tokens[name] = token
        self.holders.append(holder)
        try:
            yield
        finally:
            self.holders.remove(holder)

    def work(self, user, held, name="it", allowed=1):
        """Work as a holder, possibly for long and under a fault. Then write with the guard, which may be too late."""
        guard, seconds = held.guard, self.chance.expovariate(1 / _WORK_SECONDS)
        fault, listens = self._first_faults.pop(0) if self._first_faults else ("", self.chance.random() < 0.7)
        listens &= hasattr(held, "lost")
        with self.holding(Holder(user, name, guard, allowed, listens)):
            if self.simulation.has_faults and (fault or self.chance.random() < 0.25):
                user.inject_fault(fault)
                seconds = 2.5 * self.ttl
            (held.lost.wait if listens else self.simulation.threads.sleep)(seconds)
        if allowed == 1 and not user.client.kv.txn([guard], [Put(f"written/{name}", b"%d" % guard.operand)]).succeeded:
            self.world.fired["client refused"] += 1
        self.world.fired["client held"] += 1
        return True

    def wait_seconds(self):
        return self.ttl * self.chance.choice((0, 0.1, 1, 5, 5))

    def options(self):
        return {"ttl": self.ttl, "wait": self.wait_seconds(), "confirm_release": self.chance.random() < 0.5}


class Lock(Recipe):
    def use(self, user):
        with user.client.lock("it", **self.options()) as lock:
            return self.work(user, lock)


class Leader(Recipe):
    """The work of a term is a holder, and `stop` notifies it of the loss."""

    def use(self, user):
        def work(term):
            with suppress(RedpaxosError):
                self.work(user, SimpleNamespace(guard=term.guard, lost=term.stop))

        with user.client.lead("it", work, ttl=self.ttl) as leader:
            leader.wait(self.ttl / 10 + self.wait_seconds())
            return leader.wait(5 * self.ttl if leader.is_leading else 0)


class Semaphore(Recipe):
    """The users disagree about the number of permits."""

    def use(self, user):
        permits = self.chance.choice((1, 2, 2, 2, 3, 3))
        with user.client.semaphore("it", permits, **self.options()) as permit:
            return self.work(user, permit, allowed=permits)


class ReadWriteLock(Recipe):
    def use(self, user):
        lock = user.client.read_write_lock("it", **self.options())
        side, allowed = self.chance.choice(((lock.read, math.inf), (lock.write, 1)))
        with side:
            return self.work(user, side, allowed=allowed)


class Once(Recipe):
    """All callers of a job get one result. A job that must not be repeated starts once."""

    def __init__(self, simulation):
        super().__init__(simulation)
        self._results, self._start_counts, self._number = {}, Counter(), 0

    def use(self, user):
        number = self._number
        key, if_died = f"job-{number}", ("raise", "repeat")[number % 2]

        @once(user.client, key=key, if_died=if_died, ttl=self.ttl, wait=5 * self.ttl)
        def job():
            guard = Condition(
                appended_key(f"lock/once/{key}/#", current_token()), Subject.REVISION, "=", current_token()
            )
            self._start_counts[key] += 1
            self.require(if_died == "repeat" or self._start_counts[key] == 1, "once", f"{key} starts again")
            self.require(
                key not in self._results or not self.is_true(guard), "once", f"{key} starts after it has returned"
            )
            # An exception would allow another start.
            with suppress(RedpaxosError, Interrupt):
                self.work(user, SimpleNamespace(guard=guard), key)
            return current_token()

        with suppress(WorkerDiedError):
            result = job()
            self.require(
                self._results.setdefault(key, result) == result,
                "once",
                f"{key} returns {result} and {self._results[key]}",
            )
        self._number = max(self._number, number + 1)
        return key in self._results


class Queue(Recipe):
    """Each item that was put is in the queue or done, and done only once. In the end all are done."""

    def __init__(self, simulation):
        super().__init__(simulation)
        self._put, self._done, self._count = set(), [], 0

    def use(self, user):
        queue = user.client.queue("it", ttl=self.ttl)
        if self.simulation.has_faults and self.chance.random() < 0.6:
            self._count += 1
            queue.put(value := b"%d" % self._count, priority=self.chance.randrange(2))
            self._put.add(value)
        with suppress(EmptyError), queue.get(timeout=self.ttl * self.chance.choice((0, 0.3))) as item:
            self.work(user, item, f"item-{item.id}")
            if self.chance.random() < 0.2:
                item.release(delay=self.chance.choice((0, 0.1)))
            else:
                item.done([Append("done/", item.value)])
        return self._put.issubset(self._done)

    def check_store(self):
        super().check_store()
        self._done = [item.value for item in self.read(Range("done/"))]
        self.require(len(set(self._done)) == len(self._done), "done once", f"these items are done: {self._done}")
        lost = self._put.difference(self._done, (item.value for item in self.read(Range("queue/it/#value/"))))
        self.require(not lost, "no item lost", f"neither in the queue nor done: {sorted(lost)}")


class Ids(Recipe):
    """Each number is given once, and is higher than all that were given before the call."""

    def __init__(self, simulation):
        super().__init__(simulation)
        self.given = set()

    def draw(self, client):
        return client.ids("it").next()

    def use(self, user):
        before = max(self.given, default=0)
        number = self.draw(user.client)
        self.require(
            number > before and number not in self.given,
            "given once",
            f"{user.name} gets {number}, after {sorted(self.given)}",
        )
        self.given.add(number)
        return True


def count_additions(total):
    """Return how many additions of 1 or AMOUNT_LIMIT give this total."""
    return sum(divmod(total, AMOUNT_LIMIT))


class AddingCounter(Ids):
    """The counter has all additions that were done, and none that was not done."""

    _possible_count = 0

    def draw(self, client):
        self._possible_count += 1
        try:
            # The store cannot add the larger amount, so the client compares and swaps.
            return count_additions(client.counter("it").add(self.chance.choice((1, AMOUNT_LIMIT))))
        except NotDoneError:
            self._possible_count -= 1
            raise

    def check(self):
        value = count_additions(sum(int(item.value) for item in self.read(Range("counter/it/"))))
        self.require(
            len(self.given) <= value <= self._possible_count,
            "sum",
            f"{value} after {len(self.given)} to {self._possible_count}",
        )


class Barrier(Recipe):
    """Callers pass in groups of three. A caller that has left is in no group."""

    _passed_count = _possible_count = 0

    def use(self, user):
        self._possible_count += 1
        try:
            user.client.barrier("it", 3, ttl=self.ttl).wait(self.wait_seconds())
        except NotDoneError:
            self._possible_count -= 1
            raise
        self._passed_count += 1
        return True

    def check(self):
        needed = 3 * math.ceil(self._passed_count / 3)
        self.require(
            needed <= self._possible_count,
            "whole groups",
            f"{self._passed_count} have passed, of {self._possible_count}",
        )


class Party(Recipe):
    """A list of the members has each that was there during the whole call, and none that was gone before."""

    def __init__(self, simulation):
        super().__init__(simulation)
        self._guards = {}

    def use(self, user):
        name = f"{user.name} {self.world.moment()}"
        with user.client.party("it", holder=name, ttl=self.ttl) as party:
            self._guards[name] = party.guard
            known, before = set(self._guards), self._present()
            members = set(party.members())
            is_right = before & self._present() <= members and members.isdisjoint(known - before)
            self.require(is_right, "members", f"{user.name} sees {sorted(members)}, before it had {sorted(before)}")
            self.work(user, party, allowed=math.inf)
        dead = {other.name for other in self.simulation.users if other.is_dead}
        return dead.isdisjoint(member.split()[0] for member in members)

    def _present(self):
        return {name for name, guard in self._guards.items() if self.is_true(guard)}


RECIPES = {
    "lock": Lock,
    "leader": Leader,
    "semaphore": Semaphore,
    "read_write_lock": ReadWriteLock,
    "once": Once,
    "queue": Queue,
    "counter": AddingCounter,
    "ids": Ids,
    "barrier": Barrier,
    "party": Party,
}
