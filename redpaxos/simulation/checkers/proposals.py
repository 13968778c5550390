"""Record the proposals of a simulated run with their answers, for the rules of answers.py.

The simulator also sees when each copy reaches each node. So it can tell whether a copy was delayed, and whether a node
owes an answer. A node is *responsive* while it runs, is not paused, and handles its messages without a lag.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping

from msgspec import Struct

from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.wire import Accept, Heartbeat, Prepare
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Entry, LogCommand
from redpaxos.simulation.checkers.answers import (
    Answer,
    AnswerHistory,
    Proposal,
    is_settled,
    lost_or_doubled,
    wrong_answers,
)
from redpaxos.simulation.checkers.facts import Group, as_append
from redpaxos.simulation.world.trace import render

# A copy is delayed if it takes longer than this to reach a responsive node.
_PROMPT_SECONDS = 0.05


class _Publication(Struct):
    """The copies of one payload."""

    group: str
    proposal: Proposal
    reply: str
    sent_times: list[float] = []
    arrival_times: dict[str, list[float]] = {}


class _Sent(Struct):
    """An answer, its sender and time, and the highest ballot that any node had used in the log by then."""

    answer: Answer
    node: str
    at: float
    ballot: Ballot


class ProposalChecker:
    """Collects the proposals and answers of all groups."""

    def __init__(self, group: Callable[[str], Group], now: Callable[[], float]) -> None:
        self._group = group
        self._now = now
        # Whether the proposers have different `value_bytes`.
        self.has_mixed_limits = False
        self._unresponsive_times: defaultdict[str, list[float]] = defaultdict(list)
        self._histories: dict[str, AnswerHistory] = {}
        self._by_payload: dict[bytes, _Publication] = {}
        self._by_reply: dict[str, Proposal] = {}
        self._replies: defaultdict[str, list[_Sent]] = defaultdict(list)
        # By group and id. A decision is under the id None, because it answers every proposal for its decree.
        self._broadcasts: defaultdict[tuple[str, str | None], list[_Sent]] = defaultdict(list)
        self._ballot = ZERO
        # When each node has received a message from another node that leads the log.
        self._led_times: defaultdict[str, list[float]] = defaultdict(list)

    def note_call(self, group: str, command: LogCommand) -> Proposal:
        """Record a client's call. The client adds the outcome to the returned proposal."""
        return self._add(group, command, is_call=True)

    def note_published(self, group: str, command: LogCommand, reply: str, payload: bytes) -> None:
        """Record a proposal that is about to be published. A reply name must belong to a single payload."""
        if payload not in self._by_payload:
            proposal = self._add(group, command, is_call=False)
            self._by_payload[payload] = _Publication(group, proposal, reply)
            self._by_reply[reply] = proposal
        self.note_copy(payload)

    def note_copy(self, payload: bytes) -> None:
        """Record that a known payload is about to be published."""
        publication = self._by_payload[payload]
        publication.sent_times.append(self._now())
        publication.proposal.copy_count = max(publication.proposal.copy_count, len(publication.sent_times))

    def note_delivery(self, node: str, payload: bytes, traced: object) -> None:
        """Record the arrival of a proposal, which a link may repeat, or of a message from a leader or candidate."""
        if isinstance(traced, Envelope):
            for message in (each.message for each in traced.messages if each.group == LOG):
                if isinstance(message, Heartbeat | Accept | Prepare):
                    self._ballot = max(self._ballot, message.ballot)
                if isinstance(message, Heartbeat | Accept) and traced.source != node:
                    self._led_times[node].append(self._now())
        elif publication := self._by_payload.get(payload):
            times = publication.arrival_times.setdefault(node, [])
            times.append(self._now())
            publication.proposal.copy_count = max(publication.proposal.copy_count, len(times))

    def note_unresponsive(self, node: str) -> None:
        """Record that a node stops being responsive, or is not responsive when a message arrives."""
        self._unresponsive_times[node].append(self._now())

    def note_answer(self, node: str, reply: str, answer: Answer) -> None:
        """Record an answer on the channel with this reply name, or on `chosen` or `rejected` if the name is empty."""
        sent = _Sent(answer, node, self._now(), self._ballot)
        if not reply and answer.group:
            is_decision = answer.group != LOG and answer.revision
            self._broadcasts[answer.group, None if is_decision else answer.id or ""].append(sent)
            self._history(answer.group).broadcasts.append(answer)
        elif reply and reply in self._by_reply:
            self._replies[reply].append(sent)
            self._by_reply[reply].answers.append(answer)

    def wrong_answers(self) -> Iterator[str]:
        """Yield a description of each answer that the chosen values contradict."""
        for group in self._histories:
            yield from wrong_answers(self._history(group), self._is_delayed)

    def lost_or_doubled(self) -> Iterator[str]:
        """Yield a description of each proposal that a run without a failed leader has lost or doubled."""
        return lost_or_doubled(self._history(LOG))

    def unsettled(self) -> list[bytes]:
        """Return the payloads with an id that a patient publisher would send again."""
        return [
            payload
            for payload, each in self._by_payload.items()
            if each.proposal.append.id
            and not any(is_settled(self._history(each.group), sent.answer) for sent in self._answers_to(each))
        ]

    def silences(self, settings: Mapping[str, Settings]) -> Iterator[str]:
        """Yield the proposals to the log that have an id, and got no answer from anyone although a node owed one.

        A responsive node owes an answer within a few of its timeouts, unless it can leave that to another leader.
        """
        for each in self._by_payload.values():
            if each.group != LOG or not each.proposal.append.id:
                continue
            arrivals = ((node, at) for node, times in each.arrival_times.items() for at in times)
            for node, at in arrivals:
                sent_at = max((time for time in each.sent_times if at - _PROMPT_SECONDS <= time <= at), default=0.0)
                own = settings[node]
                election_seconds = own.election_timeout_seconds + own.election_jitter_seconds
                end = at + 2 * (own.request_timeout_seconds + election_seconds)
                if end > self._now() or any(sent_at <= sent.at <= end for sent in self._answers_to(each)):
                    continue
                start = at - election_seconds
                is_led = any(start <= time <= end for time in self._led_times[node])
                if not is_led and self._was_responsive(node, start, end):
                    yield f"a proposal gets no answer: {node} received {render(each.proposal.append)} at {at:.3f}"

    def _was_responsive(self, node: str, start: float, end: float) -> bool:
        return not any(start <= time <= end for time in self._unresponsive_times[node])

    def _add(self, group: str, command: LogCommand, *, is_call: bool) -> Proposal:
        history = self._history(group)
        history.proposals.append(Proposal(as_append(command), len(history.entries), is_call))
        return history.proposals[-1]

    def _history(self, name: str) -> AnswerHistory:
        """Return the history of a group, with its current facts."""
        group = self._group(name)
        if name not in self._histories:
            self._histories[name] = AnswerHistory(group.entries, name, has_mixed_limits=self.has_mixed_limits)
        history = self._histories[name]
        history.erased = group.erased
        history.first_id_revision = group.first_id_revision
        return history

    def _answers_to(self, publication: _Publication) -> list[_Sent]:
        """Return what the publisher takes for its answers."""
        if publication.reply:
            return self._replies[publication.reply]
        group = publication.group
        broadcasts = self._broadcasts[group, publication.proposal.append.id] + self._broadcasts[group, None]
        return [sent for sent in broadcasts if sent.at >= publication.sent_times[0]]

    def _is_delayed(self, proposal: Proposal, refusal: Answer, entry: Entry) -> bool:
        """Return False if the entry's proposer had its copy in time, and took over after the refusal."""
        publication = next(each for each in self._by_payload.values() if each.proposal is proposal)
        node = entry.ballot.node
        start = publication.sent_times[0]
        end = start + _PROMPT_SECONDS
        arrived_at = min(publication.arrival_times.get(node, ()), default=math.inf)
        if arrived_at > end or not self._was_responsive(node, start, end):
            return True
        refusals = [sent for sent in self._answers_to(publication) if sent.answer == refusal]
        if not refusal.is_about_size:
            # A deposed leader's copy may wait in a minority's votes, until a later leader recovers its slot.
            return bool(refusals) and all(entry.ballot < sent.ballot for sent in refusals)
        # No slot orders a refusal for size, so only a leader's refusal can bind, and only its successors.
        is_by_predecessor = any(sent.node == sent.ballot.node and sent.ballot < entry.ballot for sent in refusals)
        return publication.group != LOG or not is_by_predecessor
