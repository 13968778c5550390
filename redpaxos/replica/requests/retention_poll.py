"""Find out which nodes are running and can lead, and what their retention settings are.

While the leader has something to trim, it asks the proposers for their reports once in each *round*. A *vote* holds
one node's limits, and counts only in the round in which it arrives.

Silence is not consent. Each of the following casts a vote to keep everything:
- a known node that may be able to lead, until it has been silent for `_DOWN_ROUNDS`
- a node whose acceptor responds but whose proposer does not, for as long as that lasts
- during the first rounds of a poll, one node that the leader has never heard of, since a proposer need not be a member
"""

import json
from collections.abc import Iterable
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import PROPOSERS, Effects, Send
from redpaxos.protocol.ephemeral import is_ephemeral
from redpaxos.protocol.messages.wire import AskReport, Report
from redpaxos.protocol.store.reader import StoreReader

# A known node counts as down after this many unanswered requests in a row.
_DOWN_ROUNDS = 10
# An unknown proposer gets this many requests to make itself known.
_DISCOVERY_ROUNDS = 3
# The suffix of the name under which a store remembers a former leader's store.
_LOG_STORE = "/log"
_UNKNOWN_NODE = ""

type _Limit = Annotated[int, Meta(ge=0)] | Annotated[float, Meta(ge=0)]


class Limits(Struct, frozen=True):
    """One node's retention settings. 0 means no limit."""

    retention_entries: _Limit
    retention_bytes: _Limit
    retention_days: _Limit
    duplicate_window_days: _Limit


KEEP_EVERYTHING = Limits(0, 0, 0, 0)


class _Reply(Struct, frozen=True):
    """The keys of an event loop's report that the poll uses."""

    kind: str
    actors: tuple[str, ...]
    priority: int = 1
    settings: Limits = KEEP_EVERYTHING


class _Peer(Struct):
    """What the leader knows about another node."""

    # The limits that its proposer has reported in this round.
    vote: Limits | None = None
    # Whether it cannot lead.
    abstains: bool = False
    # The requests since any of its event loops last responded.
    silent_rounds: int = 0

    @property
    def is_awaited(self) -> bool:
        """Whether the node may be running and able to lead, and has not voted in this round."""
        return self.vote is None and not self.abstains and self.silent_rounds < _DOWN_ROUNDS


class RetentionPoll:
    """Collects the other nodes' votes during one term of leadership."""

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._context = context
        self._store_reader = store_reader
        self._peers: dict[str, _Peer] = {}
        # The rounds since the poll was opened; 0 while it is closed.
        self._round_count = 0

    @property
    def is_open(self) -> bool:
        """Whether a round is in progress."""
        return self._round_count > 0

    @property
    def is_complete(self) -> bool:
        """Whether further rounds would add no vote."""
        return self._round_count >= _DISCOVERY_ROUNDS and not any(peer.is_awaited for peer in self._peers.values())

    def ask(self) -> Effects:
        """Begin a round, and discard the votes of the previous one."""
        for name in self._known_nodes():
            self._peers.setdefault(name, _Peer())
        # A request by name also reaches the acceptor, which shows whether the node runs and whether it has a proposer.
        doubtful = [name for name, peer in self._peers.items() if self._is_doubtful(name, peer)]
        self._round_count += 1
        for peer in self._peers.values():
            peer.vote = None
            peer.silent_rounds += 1
        return Effects(send=tuple(Send(target, AskReport()) for target in (PROPOSERS, *doubtful)))

    def close(self) -> None:
        """End the poll, so that the next trim needs new votes."""
        self._round_count = 0

    def note_report(self, source: str, report: Report) -> None:
        """Record an event loop's report. An unreadable one counts as lost."""
        try:
            reply = msgspec.convert(json.loads(report.json), _Reply)
        except ValueError, msgspec.ValidationError, RecursionError:
            return
        peer = self._peers.setdefault(source, _Peer())
        peer.silent_rounds = 0
        if reply.kind == "proposer":
            peer.vote = reply.settings if reply.priority > 0 else None
            peer.abstains = peer.vote is None
        elif "proposer" not in reply.actors:
            peer.abstains = True

    def votes(self) -> dict[str, Limits]:
        """Return the other nodes' votes in this round, including those that stand in for silent nodes."""
        cast = {name: peer.vote for name, peer in self._peers.items() if peer.vote is not None}
        silent = [name for name, peer in self._peers.items() if peer.is_awaited]
        if not silent and self._round_count < _DISCOVERY_ROUNDS:
            silent = [_UNKNOWN_NODE]
        return cast | dict.fromkeys(silent, KEEP_EVERYTHING)

    def _is_doubtful(self, name: str, peer: _Peer) -> bool:
        """Return whether to ask a node by name. A member that is down is asked too, since it is expected to return."""
        is_member = name in self._context.quorum.members
        return peer.is_awaited or (is_member and peer.vote is None and not peer.abstains)

    def _known_nodes(self) -> Iterable[str]:
        """Return the other members, the nodes from which a message has arrived, and the former leaders."""
        stores = self._store_reader.peer_stores()
        leaders = (name.removesuffix(_LOG_STORE) for name in stores if _is_log_store(name))
        # Most ephemeral nodes are gone. One that runs and can lead answers the request to all proposers.
        heard = (node for node in self._context.releases.offered if not is_ephemeral(node))
        return sorted({*self._context.quorum.members, *heard, *leaders} - {self._context.node})


def _is_log_store(name: str) -> bool:
    """Return whether a record names a node's log store. Names that begin with a slash hold other facts."""
    return name.endswith(_LOG_STORE) and not name.startswith("/")
