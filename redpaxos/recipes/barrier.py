"""Let callers wait until a number of them have arrived, and then let these pass together.

Each waiting caller has a place, which ends with its session. One more key, the gate, has the revision of the last place that has passed.
A caller that counts enough places beyond the gate moves the gate behind them. A caller that gives up writes the gate too, so that no count
made before can open it. The last caller to leave removes the gate, since all later places are beyond it anyway.
"""

from contextlib import suppress

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.kv import Condition, Delete, Found, Get, Item, KeyValueStore, Operation, Put, Range, Subject
from redpaxos.locks.claims import Line
from redpaxos.locks.holding import ROUND_TRIP_SECONDS, Holding
from redpaxos.recipes.keys import Deadline, checked_count, prefix_of
from redpaxos.rpc.kv_messages import expect

_LOST = "the caller lost its place"


class Barrier:
    """A point that `parties` callers pass together, again and again; `client.barrier` makes one. Threads may share it.

    >>> from concurrent.futures import ThreadPoolExecutor
    >>> with ThreadPoolExecutor(3) as threads:
    ...     list(threads.map(cluster.barrier("start", 3).wait, [10, 10, 10]))
    [None, None, None]

    A caller that dies stops counting after `ttl` seconds. If callers disagree about `parties`, the largest number among them counts.
    """

    def __init__(self, store: KeyValueStore, name: str, parties: int) -> None:
        prefix = prefix_of("barrier", name)
        self._gate, self._places = f"{prefix}gate", f"{prefix}place/"
        self._store = store
        self.name = name
        self.parties = checked_count("parties", parties)

    def wait(self, timeout: float | None = None) -> None:
        """Return when `parties` callers wait, this one included. `timeout` limits the wait for them; by default there is no limit.

        Raises NotDoneError if the caller has left and was not counted. Raises OutcomeUnknownError if it may have been counted: the cluster
        did not hear from it for `ttl` seconds, or did not answer when `timeout` ended.
        """
        deadline = Deadline(self._store, timeout)
        # With a second place the call could be counted twice.
        line = Line(self._places, b"%d" % self.parties, lookahead=0, is_placed_once=True)
        place = Holding(self._store.session, line, f"the place in {self.name!r}")
        try:
            place.acquire(0.0, deadline.answer_seconds())
            has_passed = self._has_passed(place, deadline)
            self._tidy_up(place)
        except (NotDoneError, OutcomeUnknownError) as error:
            raise OutcomeUnknownError(
                f"barrier {self.name!r} may have counted this caller, and may have opened: {error}", ""
            ) from error
        finally:
            place.give_up()
        if not has_passed:
            raise NotDoneError(f"fewer than {self.parties} callers came to barrier {self.name!r} within {timeout} s")

    def _has_passed(self, place: Holding, deadline: Deadline) -> bool:
        """Wait until the gate is behind the place. Return False if the caller has left before that."""
        while True:
            try:
                if (outcome := self._step(place, deadline)) is not None:
                    return outcome
            except (NotDoneError, OutcomeUnknownError):
                # Until the deadline, wait for the cluster to come back.
                if not place.token or not deadline.left() or self._store.is_closed:
                    raise

    def _step(self, place: Holding, deadline: Deadline) -> bool | None:
        """Read the keys once, and pass, open, leave or wait. Return None if the keys have to be read again."""
        # The gate is read first: a place that is still there afterwards was there when the gate was moved.
        found = self._store.ls(self._gate, timeout=deadline.answer_seconds())
        items = list(self._store.items(self._places, timeout=deadline.answer_seconds()))
        gate = found.items[0] if found.items else Item(self._gate, b"0", 0, 0, 0)
        passed = int(gate.value)
        if place.token not in (item.revision for item in items):
            place.give_up()
            raise OutcomeUnknownError(_LOST, "")
        if place.token <= passed:
            return True
        if last := _last_of_group([item for item in items if item.revision > passed]):
            self._write(gate, last, deadline)
        elif deadline.left():
            deadline.await_change(self._gate, found.revision)
        elif self._write(gate, passed, deadline, Delete(place.guard.key)):
            return False
        return None

    def _write(self, gate: Item, passed: int, deadline: Deadline, *more: Operation) -> bool:
        """Write the gate, and return True, unless it has changed since it was read."""
        unchanged = Condition(gate.key, Subject.REVISION, "=", gate.revision)
        return self._store.txn(
            [unchanged], [Put(gate.key, b"%d" % passed), *more], timeout=deadline.answer_seconds()
        ).succeeded

    def _tidy_up(self, place: Holding) -> None:
        """Remove the place, and the gate too if no other place is left. If that fails, the barrier's next callers remove the gate."""
        with suppress(NotDoneError, OutcomeUnknownError):
            leaving: list[Operation] = [Delete(place.guard.key), Get(self._gate), Range(self._places, limit=1)]
            _, gates, places = self._store.txn([], leaving, timeout=ROUND_TRIP_SECONDS / 2).results
            if not expect(places, Found).items:
                for gate in expect(gates, Found).items:
                    self._store.cas(gate.key, None, revision=gate.revision, timeout=ROUND_TRIP_SECONDS / 2)


def _last_of_group(waiting: list[Item]) -> int:
    """Return the revision of the place that completes the first group, or 0 if too few callers wait."""
    needed = 0
    for count, item in enumerate(waiting, 1):
        needed = max(needed, int(item.value))
        if count >= needed:
            return item.revision
    return 0
