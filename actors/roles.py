"""The three roles of Paxos as Pykka actors."""

from datetime import timedelta
from functools import partial
from typing import Any

import pykka

from redpaxos.actors.textbook.feed import Feed
from redpaxos.actors.textbook.member import Member
from redpaxos.decisions import Decision


class Acceptor(Member):
    """An acceptor: it votes for a proposal unless it has promised to reject its ballot.

    It receives Prepare and Accept::

        acceptor = Acceptor.start(network, 1, acceptors=[1, 2, 3])
    """

    role = "acceptor"


class Proposer(Member):
    """A proposer: it runs Paxos until a value is chosen, either its own or an earlier one.

    It receives Promise, Accepted, Nack and Decided, even while it is blocked in one of its methods::

        proposer = Proposer.start(network, 1, acceptors=[1, 2, 3])
        future = proposer.proxy().propose("blue")
    """

    role = "proposer"

    def propose(self, value: Any, *, id: str | None = None, timeout: float | timedelta = 10.0) -> Decision:
        """Propose a JSON value, and return the chosen value. The result's `mine` is true if this proposal won.

        Raises NotDoneError if the proposal failed, usually for lack of a quorum, and OutcomeUnknownError if the value
        may still be chosen. In that case, retry with the error's `request_id` as `id`, so that the value counts only
        once.
        """
        return self._call_while_receiving(partial(self._paxos_runtime.decide, value, id, timeout))

    def append(self, value: Any, *, id: str | None = None, timeout: float | timedelta = 10.0) -> Decision:
        """Append a JSON value to the log, and return its entry. `id` and errors are as in propose().

        Any proposer can append. It sends the value to the leader, and waits for a new leader if there is none.
        """
        return self._call_while_receiving(partial(self._paxos_runtime.append, value, id, timeout))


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

    def subscribe(self, receiver: pykka.ActorRef[Any], *, from_revision: int | None = None) -> None:
        """Send a Decision to an actor for each chosen value, past and future, until either actor stops.

        Log entries are delivered once and in order, starting at `from_revision` or else at the oldest entry. The value
        of propose() is not part of the log, and has revision 0. At most about 100 values or 1 MiB are queued in the
        receiver's inbox. If the log is trimmed past a slow receiver, the learner fails with TrimmedError.
        """
        if not isinstance(receiver, pykka.ActorRef):
            raise TypeError(f"the receiver must be an ActorRef, as start() returns, found {type(receiver).__name__}")
        if from_revision is not None and from_revision < 1:
            raise ValueError(f"from_revision must be 1 or more, found {from_revision!r}")
        if self._paxos_closing.is_set():
            raise pykka.ActorDeadError(self._paxos_runtime.explain_failure() or f"learner {self.name} has stopped")
        decision = self._paxos_runtime.follow_decision(receiver.is_alive)
        entries = self._paxos_runtime.follow_log(from_revision)
        # While the log is idle, its feed cannot notice that the receiver has stopped, so the other feed stops it.
        for decisions, stop_other in ((decision, entries.stop), (entries, None)):
            self._join_at_close(Feed(decisions, receiver, self._paxos_closing, self._fail_actor, stop_other).thread)
