"""The learner, as a Pykka actor.

    receives   sends
    Decided    a Decision for each chosen value, to the application's actors

If it misses a Decided, it fetches the value from the other actors. Its rules of Paxos are in
paxos/consensus/learner.py, and its on_receive() is in member.py.
"""

import logging
from datetime import timedelta
from functools import partial
from typing import Any

import pykka

from redpaxos.actors.feed import OnError
from redpaxos.actors.member import Member
from redpaxos.decisions import Decision
from redpaxos.errors import AddressError
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.storage.cluster_id import EMPTY_ID_WARNING, checked_cluster_id

_log = logging.getLogger("redpaxos")


class Learner(Member):
    """A learner: it knows the chosen value once a quorum of acceptors has voted for it.

    It receives Decided. If it misses one, it asks the other actors::

        learner = Learner.start(network, 1, acceptors=[1, 2, 3])
        learner.subscribe(my_actor_ref)
    """

    role = "learner"

    def value(self, *, timeout: float | timedelta = 0.0) -> Any:
        """Return the chosen value. Raises UndecidedError if this learner knows none within `timeout` seconds.

        This is the value of propose(). Entries of the log, from append() or a published `{"value": …}`, arrive through
        subscribe() instead.

        No timeout is needed once a propose() on the same network object has returned: a learner that started late or
        lost messages then catches up first. If it cannot reach a quorum, it gives up after one to five seconds.
        """
        return self.decision(timeout=timeout).value

    def decision(self, *, timeout: float | timedelta = 0.0) -> Decision:
        """Return the chosen value with its ballot. Raises UndecidedError as value() does."""
        return self._call_while_receiving(partial(self._paxos_runtime.decision, timeout), may_nest=False)

    def subscribe(
        self,
        receiver: pykka.ActorRef[Any],
        *,
        from_revision: int | None = None,
        cluster_id: str | None = None,
        on_error: OnError | None = None,
    ) -> None:
        """Send a Decision to an actor for each chosen value, past and future, until either actor stops.

        Log entries are delivered once and in order, starting at `from_revision` or else at the oldest entry. The value
        of propose() is not part of the log, and has revision 0. At most about 100 values or 1 MiB are queued in the
        receiver's inbox.

        A stored revision means nothing in a cluster that was restored or reset. So store `report()["cluster_id"]` with
        it, and pass that as `cluster_id`: any other cluster then ends the subscription with OtherClusterError before
        the first value. A start beyond the end of the log is logged as a warning, once a quorum confirms that end.

        An error ends only this subscription. It is logged, and passed to `on_error` on a background thread;
        `on_error=receiver.tell` sends it to the receiver. Without `on_error`, the learner fails with TrimmedError if
        the log is trimmed past a slow receiver, or if it has only one subscription and that one starts at a trimmed
        revision.
        """
        if not isinstance(receiver, pykka.ActorRef):
            raise TypeError(f"the receiver must be an ActorRef, as start() returns, found {type(receiver).__name__}")
        if from_revision is not None and from_revision < 1:
            raise ValueError(f"from_revision must be 1 or more, found {from_revision!r}")
        if on_error is not None and not callable(on_error):
            raise TypeError(f"on_error must be a function, such as receiver.tell, found {type(on_error).__name__}")
        if cluster_id == "" and from_revision not in (None, 1):
            _log.warning(EMPTY_ID_WARNING, from_revision)
        try:
            cluster_id = checked_cluster_id("" if cluster_id is None else cluster_id)
        except ConfigurationError as error:
            raise AddressError(str(error)) from error
        if self._paxos_closing.is_set():
            raise pykka.ActorDeadError(self._paxos_runtime.explain_failure() or f"learner {self.name} has stopped")
        self._paxos_runtime.when_started(partial(self._paxos_feeds.add, receiver, from_revision, cluster_id, on_error))
