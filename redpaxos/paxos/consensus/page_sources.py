"""Whom a learner that is behind asks next for the missing slots (catch_up.py)."""

from redpaxos.protocol.effects import ACCEPTORS

_NODES_AHEAD_COUNT = 8


class PageSources:
    """The nodes that are ahead. They are tried in rounds, so a dead one costs one timeout.

    Learners come before the acceptors' votes, because each acceptor sends its own copy of every value. Nodes that may
    have no learner come last.
    """

    def __init__(self) -> None:
        # Whether each node is known to have a learner, the most recent node last.
        self._ahead: dict[str, bool] = {}
        self._asked_in_round: set[str] = set()
        self._unanswered = ""
        # A learner that has shown that it is alive and ahead since the last request, if there is one.
        self.live_learner = ""

    @property
    def learners(self) -> list[str]:
        """The nodes that are known to have a learner."""
        return [node for node, has_learner in self._ahead.items() if has_learner]

    def note_ahead(self, node: str, *, has_learner: bool) -> None:
        """Record that a node has reported slots that this one lacks."""
        self._ahead[node] = self._ahead.pop(node, False) or has_learner
        if len(self._ahead) > _NODES_AHEAD_COUNT:
            del self._ahead[next(iter(self._ahead))]
        if has_learner:
            self.live_learner = node

    def note_asked(self, target: str) -> None:
        """Record a request to a node, or to ACCEPTORS."""
        self._unanswered = target
        self.live_learner = ""

    def begin_round(self) -> None:
        """Start again from the best source."""
        self._unanswered = ""
        self._asked_in_round.clear()

    def take_next(self) -> str:
        """Return the best node that was not asked in this round, or ACCEPTORS."""
        nodes = list(reversed(self._ahead))
        # A node that has just failed to answer comes after the others of its kind.
        nodes.sort(key=lambda node: node == self._unanswered)
        targets = [*filter(self._ahead.get, nodes), ACCEPTORS, *nodes]
        if self._asked_in_round.issuperset(targets):
            self.begin_round()
        target = next(each for each in targets if each not in self._asked_in_round)
        self._asked_in_round.add(target)
        return target
