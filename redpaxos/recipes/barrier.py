"""A barrier, which blocks callers until enough of them have arrived and then releases them together.

Each waiting caller has a *place*: an ephemeral key whose value is the `parties` argument of that caller. Places are
ordered by revision. One more key, the *gate*, holds the revision of the last place that has passed.

When a caller counts enough places beyond the gate, it advances the gate past those places with a compare-and-swap. A
caller that times out rewrites the gate as it leaves. That fails the compare-and-swap of any other caller whose count is
now outdated. The last caller to leave deletes the gate, because all later places are beyond it anyway.
"""

from contextlib import suppress
from datetime import timedelta

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import Condition, Delete, Found, Get, Item, KeyValueStore, Operation, Put, Range, Subject
from redpaxos.locks.claims import Line
from redpaxos.locks.holding import ROUND_TRIP_SECONDS, Holding
from redpaxos.recipes.keys import Deadline, checked_count, prefix_of
from redpaxos.rpc.kv_messages import expect
from redpaxos.rpc.reprs import Described
from redpaxos.support.durations import to_seconds

_LOST = "the caller lost its place"


class Barrier(Described):
    """A reusable barrier for `parties` callers, created by `client.barrier`. Threads may share it.

    >>> from concurrent.futures import ThreadPoolExecutor
    >>> with ThreadPoolExecutor(3) as threads:
    ...     list(threads.map(cluster.barrier("start", 3).wait, [10, 10, 10]))
    [None, None, None]

    A caller that dies is no longer counted after `ttl` seconds. If callers disagree about `parties`, the largest of
    their values applies. A task is still counted while its event loop is blocked.
    """

    def __init__(self, store: KeyValueStore, name: str, parties: int) -> None:
        prefix = prefix_of("barrier", name)
        self._gate = f"{prefix}gate"
        self._places = f"{prefix}place/"
        self._store = store
        self.name = name
        self.parties = checked_count("parties", parties)

    def _describe(self) -> str:
        return f"{self.name!r}, {self.parties} parties, {self._store.session.thread.where}"

    def wait(self, timeout: float | timedelta | None = None) -> None:
        """Block until `parties` callers are waiting, including this one.

        `timeout` limits the wait for the other callers; by default there is no limit. Raises NotDoneError if the caller
        stopped waiting and was not counted. Raises OutcomeUnknownError if the caller might have been counted. That
        happens if the cluster did not hear from the caller for `ttl` seconds, or did not answer when `timeout` ended.
        """
        timeout = to_seconds(timeout)
        deadline = Deadline(self._store, timeout)
        # A caller that loses its place does not take a second one, because it could then be counted twice.
        line = Line(self._places, b"%d" % self.parties, lookahead=0, is_placed_once=True)
        place = Holding(self._store.session, line, f"the place in {self.name!r}")
        try:
            place.acquire(wait=0.0, timeout=deadline.request_timeout())  # Writes the key without waiting for others.
            has_passed = self._has_passed(place, deadline)
            self._clean_up(place)
        except (NotDoneError, OutcomeUnknownError, RejectedError) as error:
            # The quota may reject the place, or later the gate. Others can count this caller only if it had a place.
            if isinstance(error, RejectedError) and not place.token:
                raise
            raise OutcomeUnknownError(
                f"barrier {self.name!r} may have counted this caller, and may have opened: {error}", request_id=""
            ) from error
        finally:
            place.give_up()
        if not has_passed:
            problem = f"fewer than {self.parties} callers reached barrier {self.name!r} within {timeout} s"
            raise NotDoneError(f"{problem} ({self._store.session.thread.where})")

    def _has_passed(self, place: Holding, deadline: Deadline) -> bool:
        """Wait until the gate has advanced past the caller's place. Return False if the caller leaves first."""
        while True:
            try:
                has_passed = self._step(place, deadline)
            except NotDoneError, OutcomeUnknownError:
                # Until the deadline, a caller that still has its place waits for the cluster to come back.
                # A released place has the token 0.
                is_still_waiting = place.token and deadline.left()
                if not is_still_waiting or self._store.session.thread.is_closed:
                    raise
                continue
            if has_passed is not None:
                return has_passed

    def _step(self, place: Holding, deadline: Deadline) -> bool | None:
        """Read the keys once, and then pass the gate, move the gate, wait for a change, or leave.

        Returns True if the caller has passed, False if it has left, and None if the keys have to be read again.
        """
        # The gate is read first: a place that is still there afterwards was there when the gate was moved.
        found = self._store.ls(self._gate, timeout=deadline.request_timeout())
        items = list(self._store.items(self._places, timeout=deadline.request_timeout()))
        # A missing gate means that no place has passed.
        gate = found.items[0] if found.items else Item(self._gate, b"0", revision=0, created=0, version=0)
        passed = int(gate.value)  # The revision of the last place that has passed. A place's token is its revision.
        if place.token not in (item.revision for item in items):  # The place is gone, as when its session has expired.
            place.give_up()
            raise OutcomeUnknownError(_LOST, request_id="")
        if place.token <= passed:
            return True
        last = _last_of_group([item for item in items if item.revision > passed])
        if last:
            self._write_gate(gate, last, deadline)  # The next read shows which caller's write won.
            return None
        if deadline.left():
            deadline.await_change(self._gate, found.revision)
            return None
        # The wait has timed out, so delete the place, whose key is `guard.key`. Rewriting the gate with its old value
        # fails the write of any caller that has counted this place.
        has_left = self._write_gate(gate, passed, deadline, Delete(place.guard.key))
        return False if has_left else None

    def _write_gate(self, gate: Item, passed: int, deadline: Deadline, *more: Operation) -> bool:
        """Set the gate to `passed` and execute the operations in `more`, in one transaction.

        Returns True on success, and False if the gate changed after it was read.
        """
        unchanged = Condition(gate.key, Subject.REVISION, "=", gate.revision)
        writes = [Put(gate.key, b"%d" % passed), *more]
        return self._store.txn([unchanged], writes, timeout=deadline.request_timeout()).succeeded

    def _clean_up(self, place: Holding) -> None:
        """Remove the place, and the gate too if no other place is left.

        If that fails, the barrier's next callers remove the gate.
        """
        with suppress(NotDoneError, OutcomeUnknownError):
            # The caller's outcome is settled already, so the two requests together wait only one round trip.
            leaving: list[Operation] = [Delete(place.guard.key), Get(self._gate), Range(self._places, limit=1)]
            _, gates, places = self._store.txn([], leaving, timeout=ROUND_TRIP_SECONDS / 2).results
            if not expect(places, Found).items:
                for gate in expect(gates, Found).items:
                    # The value None deletes the gate, unless a new caller has written the gate meanwhile.
                    self._store.cas(gate.key, None, revision=gate.revision, timeout=ROUND_TRIP_SECONDS / 2)


def _last_of_group(waiting: list[Item]) -> int:
    """Return the revision of the place that completes the first group, or 0 if too few callers wait.

    A group is complete when it is as large as the largest `parties` among its own places.
    """
    needed = 0
    for count, item in enumerate(waiting, 1):
        needed = max(needed, int(item.value))
        if count >= needed:
            return item.revision
    return 0
