"""List the decrees of an acceptor. Any quorum of acceptors has a vote for every decided decree, which no single learner need know."""

from redpaxos.paxos.ballot import FORGOTTEN, ZERO
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import Effects, sending
from redpaxos.paxos.groups import decree_group, decree_name
from redpaxos.paxos.messages.decrees import NAME_COUNT, DecreesPage, ListDecrees, ListedDecree
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.values import value_digest


class DecreeLister:
    """Answers requests for a page of decrees, beside the log's acceptor."""

    handles = (ListDecrees,)

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._quorum = context.quorum
        self._store_reader = store_reader

    def handle(self, source: str, message: ListDecrees) -> Effects:
        """Send the next page. The first one begins with the name that is the prefix itself, with or without a vote."""
        prefix = decree_group(message.prefix)
        group = self._store_reader.next_group(decree_group(message.after)) if message.after else prefix
        decrees: list[ListedDecree] = []
        while group.startswith(prefix) and len(decrees) < NAME_COUNT:
            decrees.append(self._listed(group))
            group = self._store_reader.next_group(group)
        count = max(self._quorum.prepare_count, self._quorum.accept_count)
        return sending(source, DecreesPage(message.number, tuple(decrees), count, self._quorum.fingerprint))

    def _listed(self, group: str) -> ListedDecree:
        state = self._store_reader.acceptor_state(group)
        if state.promised == FORGOTTEN or not state.votes:
            return ListedDecree(decree_name(group), FORGOTTEN if state.promised == FORGOTTEN else ZERO, 0)
        vote = state.votes[0]
        return ListedDecree(decree_name(group), vote.ballot, 0 if vote.inherited else value_digest(vote.value))
