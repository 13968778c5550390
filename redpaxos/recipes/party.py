"""Group membership: track which members of a party are alive.

Each member has a *place*: a key that is created like a lock's claim, but is granted immediately. The key expires with
the member's session. It is managed by a Holding (locks/holding.py), which has a `token` only from the join until the
key is released.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from types import TracebackType
from typing import Self

from redpaxos.errors import LockLostError
from redpaxos.iteration import never_ends_silently
from redpaxos.kv import Condition, KeyValueStore
from redpaxos.locks import Event
from redpaxos.locks.callers import Block, ends_block
from redpaxos.locks.claims import Line, holder_value
from redpaxos.locks.holding import Holding
from redpaxos.locks.losses import Losses
from redpaxos.recipes.keys import Deadline, prefix_of
from redpaxos.rpc.futures import CLIENT_TIMEOUT
from redpaxos.rpc.outages import read_within
from redpaxos.rpc.reprs import Described


class Party(Described):
    """A group of live processes, which this one may join; `client.party` creates one.

    >>> with cluster.party("workers", holder="10.0.0.7:8000") as party:
    ...     party.members()
    ['10.0.0.7:8000']

    A member is gone when it leaves, when its client is closed, or when the cluster has not heard from it for `ttl`
    seconds.
    """

    def __init__(self, store: KeyValueStore, name: str, holder: str = "") -> None:
        self._line = Line(prefix_of("party", name), holder_value(holder), lookahead=0)
        self._store = store
        self._what = f"the place in {name!r}"
        # All callers of this object share one place. Threads that join concurrently each create one, and the first
        # wins. The dict serves as an ordered set whose updates are atomic, so it needs no lock. Its first entry is a
        # placeholder that is never acquired, so that _place() always finds one.
        self._places = {Holding(store.session, self._line, self._what): None}
        self._losses = Losses()
        self.name = name

    def _describe(self) -> str:
        return f"{self.name!r}, membership {self._place().state}, {self._store.session.thread.where}"

    @property
    def lost(self) -> Event:
        """Return an event that is set when the membership is lost, like `Lock.lost`.

        The event is set before other members can see this member leave. To rejoin after a loss, call join() again.
        """
        return self._losses.of(self._place())

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while this object is a member.

        Raises RejectedError before join().
        """
        return self._place().guard

    def join(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> None:
        """Join the party, unless this object is already a member.

        Raises NotDoneError if there is no answer within `timeout` seconds.
        """
        self._join(timeout, Block())  # A placeholder: no `with` will end this membership.

    def leave(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> None:
        """Leave the party, if this object is a member.

        After OutcomeUnknownError the membership ends when `ttl` expires, at the latest.
        """
        if (place := self._place()).token:
            with suppress(LockLostError):  # A member that has lost its place is gone too.
                place.release(self._store.seconds(timeout))

    def members(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> list[str]:
        """Return the `holder` of each member, the oldest first. The caller need not be a member."""
        return [item.value.decode(errors="replace") for item in self._store.items(self._line.prefix, timeout=timeout)]

    @never_ends_silently
    def observe(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> Iterator[list[str]]:
        """Yield the list of members now, and again after each change.

        Raises NotDoneError if the cluster is unreachable for `timeout` seconds, by default the client's timeout. With
        `timeout=math.inf` the iterator survives any outage. Any thread can end the iteration by calling the iterator's
        `stop()`.
        """

        def read(seconds: float) -> tuple[int, list[str]]:
            # The revision is read before the members, so that the wait below misses no change.
            return self._store.ls(self._line.prefix, limit=0, timeout=seconds).revision, self.members(timeout=seconds)

        known: list[str] | None = None
        while True:
            revision, members = read_within(self._store.session.thread, timeout, read)
            if members != known:
                known = members.copy()
                yield members
            Deadline(self._store, timeout=None).await_change(self._line.prefix, revision)

    def __enter__(self) -> Self:
        self._join(CLIENT_TIMEOUT, Block.of(self))
        return self

    @ends_block
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
        *,
        block: Block | None = None,
    ) -> None:
        if error is None:
            self.leave()
        elif (place := self._place()).token:
            place.leave(error)  # Unlike leave(), this raises nothing that would hide the body's exception.

    def _place(self) -> Holding:
        """Return the Holding of this object's membership: the first one that has a token, or else the newest."""
        places = list(self._places.copy())  # Other threads may change the dict meanwhile.
        return next((place for place in places if place.token), places[-1])

    def _join(self, timeout: float | timedelta, block: Block) -> None:
        """Join unless this object is already a member. A new membership ends when `block` exits."""
        former = self._place()
        seconds = self._store.seconds(timeout)
        is_member = former.token and not former.is_set()  # A Holding is set once it counts as lost.
        if is_member:
            return
        place = Holding(self._store.session, self._line, self._what)
        former.give_up()  # A place that counts as lost may still be in the cluster, and would be listed twice.
        try:
            place.acquire(wait=0.0, timeout=seconds)  # A place never waits, so this succeeds or raises.
            self._losses.settle(place)  # An event that `lost` returned earlier now tracks this place.
            self._places[place] = None
            self._places.pop(former, None)
            if place is not self._place():  # Another thread joined concurrently, and its place won.
                place.give_up()
                self._places.pop(place, None)
            block.end = self._place().give_up
        except BaseException:  # Including Ctrl-C: a caller whose join() raised must not remain a member.
            place.give_up()
            raise
