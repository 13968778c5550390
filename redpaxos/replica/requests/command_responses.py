"""Build the responses to commands: outcomes for clients, and announcements for the JSON channels."""

from collections import deque
from collections.abc import Callable, Iterable
from typing import assert_never

from msgspec.structs import replace

from redpaxos.protocol.command_checks import has_values, is_entry_of
from redpaxos.protocol.effects import NOTHING, Effects, Send, sending, sending_local
from redpaxos.protocol.messages.local import DamageFound, Refusal, RefusalCause
from redpaxos.protocol.messages.wire import NO_PREDECESSOR, OVERLOADED, Appended, Outcome, OutcomeKind
from redpaxos.protocol.published.announcements import (
    cancelled_reason,
    conflict_reason,
    refusal_of,
    rejection,
    repetition,
    waiting_reason,
    with_replies,
)
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import ERASED, ERASED_IN_OUTCOME, Entry, LogCommand, VisibleEntry
from redpaxos.replica.execution.appender import Appender
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.requests.kept_proposals import Pending
from redpaxos.replica.requests.verdicts import DECIDED_BEFORE, Abandoned, Evidence, Rejected, TooLarge, Unknown, decide

_CATCHING_UP = Unknown("this node is catching up with the log, try later")


class CommandResponder:
    """The part of a node's command handler that formats responses. It holds no pending command."""

    def __init__(
        self,
        group: str,
        node: str,
        store_reader: StoreReader,
        appender: Appender,
        barrier: ErasureBarrier,
        *,
        is_without_state: bool,
    ) -> None:
        # The replica's appender, which also knows the latest ids and trims that the store may lack.
        self._appender = appender
        self._barrier = barrier
        self.group = group
        self._node = node
        self._is_without_state = is_without_state
        self._next_slot = store_reader.learned_end(group)[0]
        # The end of the chosen slots, according to the last two heartbeats.
        self.reported_ends: deque[int] = deque(maxlen=2)
        # The node to which clients are redirected; empty if no leader is known.
        self.leader = ""
        # The number of published proposals that this node has rejected because of overload. The event loop adds those
        # dropped from its own queues.
        self.overloaded_count = 0
        # Whether this node has proposed a delayed value. If so, an entry of its own may have a request's id, but not
        # that request's value.
        self.has_released = False
        # Whether a delayed proposal has this id. The DelayHandler replaces this placeholder.
        self.is_delayed: Callable[[str], bool] = lambda command_id: False

    def answers_json_channels(self) -> bool:
        """Return whether this node responds on the JSON channels, because it leads or there is no leader."""
        return self.leader in ("", self._node)

    def is_log_empty(self) -> bool:
        """Return whether this node has executed no slot."""
        return self._next_slot == 0

    def defers_to_leader(self) -> bool:
        """Return whether another node leads, and this node cannot tell which proposals that leader has answered.

        Any follower may lack the latest slots for a moment, so the heartbeat before the last one counts. A replica
        without state does not see the appends that were refused, even if it has every slot.
        """
        if self.answers_json_channels():
            return False
        return self._is_without_state or self._next_slot < min(self.reported_ends, default=0)

    def _answer_clients(self, request: Pending, evidence: Evidence, *, is_new: bool = False) -> Effects:
        """Respond to the clients that wait for a command. Its entries are a repeat for all but the first."""
        sends = []
        for client, attempts in by_client(request.clients):
            if isinstance(evidence, tuple):
                outcome = self._done(evidence, attempts, is_repeat=not is_new)
            else:
                outcome = self._failure(request, evidence, attempts)
            sends.append(Send(client, outcome))
            is_new = False
        return Effects(send=tuple(sends))

    def _failure(self, request: Pending, evidence: Evidence, attempts: tuple[int, ...]) -> Outcome:
        command_id = request.command.id
        verdict = decide(request.command, evidence)
        if not isinstance(verdict, Refusal):
            unknown = verdict if isinstance(verdict, Unknown) else DECIDED_BEFORE
            kind = OutcomeKind.UNKNOWN if request.may_be_chosen else unknown.kind
            return self._outcome(command_id, kind, unknown.reason, attempts)
        if request.may_be_chosen and not verdict.is_final:
            return self._outcome(command_id, OutcomeKind.UNKNOWN, "the leader changed", attempts)
        if verdict.cause is RefusalCause.CONFLICT:
            reason = conflict_reason(verdict)
            found = verdict.last_revision, verdict.part.stream if verdict.part else "", verdict.last_version
            return Outcome(command_id, OutcomeKind.CONFLICT, (), reason, self.leader, attempts, *found)
        rejected = self._outcome(command_id, OutcomeKind.REJECTED, "", attempts)
        if verdict.cause is RefusalCause.WAITING_ID:
            return replace(rejected, reason=waiting_reason(command_id), id_status="waiting")
        if verdict.cause is RefusalCause.CANCELLED_ID:
            return replace(rejected, reason=cancelled_reason(command_id), id_status="cancelled")
        return self._outcome(command_id, OutcomeKind.NOT_DONE, NO_PREDECESSOR, attempts)

    def _outcome(self, command_id: str, kind: OutcomeKind, reason: str, attempts: tuple[int, ...]) -> Outcome:
        return Outcome(command_id, kind, (), reason, self.leader, attempts)

    def _done(self, entries: tuple[Entry, ...], attempts: tuple[int, ...], *, is_repeat: bool) -> Outcome:
        if (erasures := self._barrier.open(is_own=not is_repeat)) is None:
            return self._outcome(entries[0].id, OutcomeKind.UNKNOWN, _CATCHING_UP.reason, attempts)
        shown = erasures.hide(entries)
        if (is_repeat or erasures.count) and ERASED in [each.value for each in shown]:
            shown = tuple(replace(each, value=ERASED_IN_OUTCOME) if each.value == ERASED else each for each in shown)
            is_repeat = True
        return Outcome(entries[0].id, OutcomeKind.DONE, shown, "", self.leader, attempts, is_repeat=is_repeat)

    def _answer_found(self, command: LogCommand, entries: tuple[Entry, ...], attempts: tuple[int, ...]) -> Outcome:
        """Return the outcome for a client whose id is in the log. The client compares the values itself."""
        verdict = decide(command, entries, is_trimmed=True) if self._is_trimmed(entries) else None
        if isinstance(verdict, Unknown) and not self._barrier.has_erased(entries):
            return self._outcome(command.id, verdict.kind, verdict.reason, attempts)
        return self._done(entries, attempts, is_repeat=True)

    def _announce(
        self, command: LogCommand, reply: str, evidence: Evidence, *, is_own: bool = False, may_be_missed: bool = False
    ) -> Effects:
        """Answer a published proposal with what the evidence proves, unless that is left to the leader."""
        damage = evidence.damage if isinstance(evidence, Unknown) else None
        report = sending_local(DamageFound(damage)) if damage else NOTHING
        if not self._is_responsible(command, evidence, may_be_missed=may_be_missed):
            return report
        shown: tuple[VisibleEntry, ...] = ()
        is_trimmed = self._is_trimmed(evidence)
        if isinstance(evidence, tuple):
            if self._barrier.has_erased(evidence):
                evidence = (replace(evidence[0], value=ERASED),)
            elif (erasures := self._barrier.open()) is None:
                evidence = _CATCHING_UP
            else:
                shown = erasures.hide(evidence)
        verdict = decide(command, shown or evidence, is_own=is_own, is_trimmed=is_trimmed)
        match verdict:
            case "committed":
                announcement = repetition(self.group, *shown)
            case Refusal():
                announcement = refusal_of(self.group, verdict)
            case Rejected() | Unknown():
                self.overloaded_count += verdict.reason == OVERLOADED
                announcement = rejection(self.group, command, str(verdict))
            case _:
                assert_never(verdict)
        return Effects(announce=with_replies(announcement, (reply,))) + report

    def announce_retry(self, command: LogCommand, reply: str) -> Effects:
        """Answer a published proposal whose id is in the log."""
        return self._announce(command, reply, self._appender.find(command) or DECIDED_BEFORE)

    def is_retry_of_entry(self, command: LogCommand) -> bool:
        """Return whether the command's id has an entry with its value and stream, of which this node may tell."""
        entries = self._appender.find(command)
        is_visible = self._barrier.open() is not None and not self._barrier.has_erased(entries)
        return is_visible and has_values(command, entries)

    def _is_trimmed(self, evidence: Evidence) -> bool:
        return isinstance(evidence, tuple) and evidence[0].revision < self._appender.first_revision

    def _is_responsible(self, command: LogCommand, evidence: Evidence, *, may_be_missed: bool) -> bool:
        """Return whether this node answers a proposal.

        A follower does so if it might be the only node that received the proposal. One that is catching up does not,
        because it would reject all that is committed.
        """
        if self.answers_json_channels():
            return True
        if isinstance(evidence, Abandoned):
            return (bool(command.id) or may_be_missed) and not self.defers_to_leader()
        return may_be_missed and isinstance(evidence, TooLarge)


def needs_no_outcome(request: Pending, entry: VisibleEntry) -> bool:
    """Return whether this is the new entry of a merged command, for which nobody else waits."""
    is_alone = len(request.clients) == 1 and not request.is_published and not request.duplicates
    return is_alone and request.is_proposed and is_entry_of(request.command, entry)


def answer_merged(caller: tuple[str, int], entries: list[VisibleEntry]) -> Effects:
    """Report new entries to a client, as the answer to one of its attempts."""
    client, attempt = caller
    return sending(client, Appended(attempt, tuple([replace(entry, value=b"") for entry in entries])))


def by_client(callers: Iterable[tuple[str, int]]) -> list[tuple[str, tuple[int, ...]]]:
    """Group attempt numbers by client, in the order of each client's first request."""
    attempts: dict[str, list[int]] = {}
    for client, attempt in callers:
        attempts.setdefault(client, []).append(attempt)
    return [(client, tuple(numbers)) for client, numbers in attempts.items()]
