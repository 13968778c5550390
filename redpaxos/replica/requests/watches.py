"""Serves watches: queries that wait until a state machine has a change to report.

If the machine can identify the watches that a change affects, only those watches are checked. A watch that has waited
for more than a second gets a progress response, and the client renews it. Renewal removes the watches of dead clients,
and lets clients detect a dead node. Watches are limited in number and size, and the oldest is evicted first.

A watch is *affected* while it needs to be checked: when it is new, and after a change that may match it.
"""

from collections import OrderedDict
from collections.abc import Iterator, Mapping
from itertools import islice

from msgspec import Struct

from redpaxos.paxos.context import CycleTime, NodeContext
from redpaxos.paxos.machines.port import Machine, Waiter, WatchRegistry, watched
from redpaxos.protocol.effects import NOTHING, Effects, Send, sending, sending_local
from redpaxos.protocol.hooks import Flushing
from redpaxos.protocol.messages.local import WatchesAffected
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.requests.read_responses import (
    Answers,
    Caller,
    cannot_answer,
    during_restore,
    failed,
    no_such_machine,
)

_WATCHER_COUNT = 10_000
_WAIT_MILLISECONDS = 1500
"""This must be shorter than the client's response timeout."""
_LATE_COUNT = 100
"""At most this many old watches get a progress response at a time.

This staggers their clients' renewals, so that they do not delay other messages.
"""


class Watcher(Struct):
    """A client's watch on one machine."""

    machine: WatchRegistry
    # Returns the query's result, or b"" while there is no change.
    waiter: Waiter
    size_bytes: int
    # When the watch arrived, in milliseconds on this node's clock.
    asked_at: float
    # The largest response that the client accepts; 0 means unlimited.
    room_bytes: int


class Watchers:
    """All pending watches on one node."""

    def __init__(self, machines: Mapping[str, Machine], limit_bytes: int, time: CycleTime) -> None:
        self._machines = {name: watched(machine) for name, machine in machines.items()}
        self._limit_bytes = limit_bytes
        # Oldest first.
        self._watchers: OrderedDict[Caller, Watcher] = OrderedDict()
        # The client and the number of the query that each waiter belongs to.
        self._callers: dict[Waiter, Caller] = {}
        # The size of all watches. It is 0 only if there are none.
        self.size_bytes = 0
        # The callers whose watches may be affected by a change.
        self._affected: dict[Caller, None] = {}
        self._time = time

    def add(self, caller: Caller, machine: str, question: bytes, size_bytes: int, room_bytes: int = 0) -> list[Caller]:
        """Add a watch, or replace the client's watch with the same number.

        Return the callers whose watches were evicted. Exceptions from the machine propagate.
        """
        self.remove(caller)
        registry = self._machines[machine]
        waiter = registry.waiter(question)
        self._watchers[caller] = Watcher(registry, waiter, size_bytes, self._time.milliseconds, room_bytes)
        self._callers[waiter] = caller
        self._affected[caller] = None
        self.size_bytes += size_bytes
        evicted: list[Caller] = []
        while len(self._watchers) > _WATCHER_COUNT or self.size_bytes > self._limit_bytes:
            evicted.append(next(iter(self._watchers)))
            self.remove(evicted[-1])
        return evicted

    def remove(self, caller: Caller) -> None:
        """Remove a watch, if it exists."""
        if (watcher := self._watchers.pop(caller, None)) is not None:
            self.size_bytes -= watcher.size_bytes
            self._affected.pop(caller, None)
            del self._callers[watcher.waiter]
            watcher.machine.dismiss(watcher.waiter)

    def find_affected(self) -> bool:
        """Collect the watches that recent changes may affect, and return whether any watch needs to be checked."""
        for machine in self._machines.values():
            # A machine returns the waiters that its changes since the last call may affect.
            for waiter in machine.roused():
                self._affected[self._callers[waiter]] = None
        return bool(self._affected)

    def next_affected(self) -> tuple[Caller, Watcher] | None:
        """Return the next affected watch. It stays registered until it is removed."""
        if not self._affected:
            return None
        caller = next(iter(self._affected))
        del self._affected[caller]
        return caller, self._watchers[caller]

    def late(self) -> Iterator[tuple[Caller, bytes]]:
        """Remove and yield a limited number of timed-out watches, each with the machine's progress result."""
        for caller, watcher in list(islice(self._watchers.items(), _LATE_COUNT)):
            # Watches are ordered by age, so all remaining ones are newer.
            if watcher.asked_at > self._time.milliseconds - _WAIT_MILLISECONDS:
                return
            yield caller, watcher.machine.so_far(watcher.waiter)
            self.remove(caller)


class WatchTrigger(Flushing):
    """Checks for affected watches once per event loop iteration, so that the query handler need not see every slot."""

    handles = ()

    def __init__(self, watchers: Watchers, executor: Executor) -> None:
        self.watchers = watchers
        self._executor = executor
        self._change_count = executor.change_count

    def handle(self, source: str, message: object) -> Effects:
        """Do nothing, because this role receives no messages."""
        return NOTHING

    def flush(self) -> Effects:
        """Wake the query handler if a change may affect a watch."""
        if not self.watchers.size_bytes or self._change_count == self._executor.change_count:
            return NOTHING
        self._change_count = self._executor.change_count
        return sending_local(WatchesAffected()) if self.watchers.find_affected() else NOTHING


class WatchHandler:
    """Manages watches for the query handler, and responds to a watch after a change or a timeout."""

    def __init__(self, context: NodeContext, executor: Executor, answers: Answers) -> None:
        self._executor = executor
        self._answers = answers
        # If a watch is evicted, its client retries.
        self.watchers = Watchers(executor.machines, context.settings.waiting_bytes, context.time)
        # Whether a machine may have changed since the watches were last checked, or some responses are still unsent.
        self.needs_check = False
        self._change_count = executor.change_count

    def record_executed(self) -> None:
        """Record whether the slots that were just executed may have changed a machine."""
        if self._change_count != self._executor.change_count:
            self.needs_check = True
        self._change_count = self._executor.change_count

    def add(self, source: str, message: Read, size_bytes: int) -> Effects:
        """Register a client's watch, and respond immediately if the machine has something to report."""
        if message.machine not in self._executor.machines:
            return sending(source, no_such_machine(message))
        caller = source, message.number
        try:
            evicted = self.watchers.add(caller, message.machine, message.question, size_bytes, message.room_bytes)
        except BaseException as error:
            # The machine is user code, and even SystemExit must not stop the node. failed() re-raises Ctrl-C.
            return sending(source, failed(message.number, error))
        # A new watch counts as affected, so it is checked here. If this cycle's response limit has been reached,
        # answer_changed() checks it in a later cycle.
        return self._answer_affected() + cannot_answer(evicted)

    def answer_changed(self) -> Effects:
        """Respond to the watches that a change affects, up to the limit for this event loop iteration."""
        if not self.needs_check:
            return NOTHING
        self.needs_check = False
        self.watchers.find_affected()
        return self._answer_affected()

    def _answer_affected(self) -> Effects:
        """Check each affected watch, until the response limit for this event loop iteration is reached."""
        sends: list[Send] = []
        while self._answers.has_room:
            affected = self.watchers.next_affected()
            if affected is None:
                break
            (source, number), watcher = affected
            if self._executor.restore_state.is_unfinished:
                self.watchers.remove((source, number))
                sends.append(during_restore(source, number))
                continue
            answer = self._answers.ask_machine(number, watcher.waiter)
            # An empty body means that nothing has changed for this watch, so it keeps waiting.
            if answer.body:
                self.watchers.remove((source, number))
                sends.append(self._answers.send(source, answer, watcher.room_bytes))
        # Affected watches may remain, so the next cycle must continue.
        if not self._answers.has_room:
            self.needs_check = True
        return Effects(send=tuple(sends)) if sends else NOTHING

    def answer_late(self, *, has_leader: bool) -> Effects:
        """Send timed-out watches a progress response with the current slot. Their clients then renew them.

        Without a leader, this replica may miss changes, so the clients are redirected to another node.
        """
        late = list(self.watchers.late())
        if not has_leader or self._executor.restore_state.is_unfinished:
            return cannot_answer([caller for caller, _ in late])
        end_slot = self._executor.end_slot
        sends = [
            self._answers.send(source, Answer(number, known=True, body=body, end_slot=end_slot))
            for (source, number), body in late
        ]
        return Effects(send=tuple(sends)) if sends else NOTHING
