"""Accepts client commands for the log, and returns their outcomes.

Each request has one of three outcomes: done (with its entry), not done (this request did not and will not add the
command to the log), or unknown. A node that does not lead redirects clients to the leader. Every node receives the
proposals on the JSON channel, and keeps each proposal until it is executed. A new leader can therefore propose the
remaining ones (kept_proposals.py).

At most one request is pending per id. A published proposal with the same id that is not a plain retry is a *duplicate*.
A duplicate waits behind the pending request, and is then handled like a new arrival, so it gets its own response.

This module collects the evidence for each answer, and verdicts.py decides what it proves.

A *sweep* is the periodic scan of all pending commands.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import islice, starmap
from typing import assert_never, get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.command_checks import (
    has_values,
    is_plain,
    is_retry,
    rejection_reason,
    unconditional_command,
    value_bytes_of,
    value_bytes_of_each,
)
from redpaxos.protocol.effects import NOTHING, Effects, Send, StartTimer, merge_effects, sending, sending_local
from redpaxos.protocol.hooks import ObservingEntries
from redpaxos.protocol.messages.leadership import Resigned, TakeOver
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    BootstrapEnded,
    DamageFound,
    Deposed,
    Elected,
    Executed,
    Expired,
    Following,
    JsonCommands,
    JsonRequest,
    Propose,
    Refusal,
    RefusalCause,
    Refused,
    RestoreBegan,
    Withdraw,
    Withdrawn,
)
from redpaxos.protocol.messages.reads import RESTORING
from redpaxos.protocol.messages.wire import (
    DISK_FULL,
    NO_LOG,
    NO_QUORUM,
    OVERLOADED,
    FindLeader,
    Heartbeat,
    LeaderInfo,
    Outcome,
    OutcomeKind,
    ProbeReply,
    Submission,
    Submit,
    SubmitAppend,
    SubmitMerged,
)
from redpaxos.protocol.published.announcements import chosen_together, last_versions_of
from redpaxos.protocol.published.channels import reply_channel
from redpaxos.protocol.slots.batch import needs_own_slot
from redpaxos.protocol.slots.packed_entries import skeletons_of
from redpaxos.protocol.store.damage import DamagedValueError
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import Append, Command, Entry, LogCommand, VisibleEntry
from redpaxos.replica.execution.appender import Appender
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.requests.anonymous_copies import AnonymousCopies
from redpaxos.replica.requests.command_responses import CommandResponder, answer_merged, needs_no_outcome
from redpaxos.replica.requests.early_decisions import EarlyDecisions, refusal_checksum, values_checksum
from redpaxos.replica.requests.kept_proposals import SWEEPS_PER_TIMEOUT, KeptProposal, KeptProposals, Pending, has_value
from redpaxos.replica.requests.size_limit import excess_of, note_leader_limit, published_limit
from redpaxos.replica.requests.verdicts import DECIDED_BEFORE, Abandoned, Evidence, Unknown, decide
from redpaxos.replica.requests.waiting_commands import Duplicate, Key, WaitingCommand, WaitingCommands, request_bytes

_Request = FindLeader | Submission | JsonCommands | JsonRequest
_Leadership = Elected | Deposed | Following | TakeOver | Resigned | BootstrapEnded
CommandMessage = (
    _Request | _Leadership | Heartbeat | ProbeReply | Expired | Executed | Refused | Withdrawn | RestoreBegan
)

SWEEP = "sweep"
# The timer for processing the next slice of the backlog, which keeps each cycle short.
BACKLOG = "backlog"
_BACKLOG_PAUSE_SECONDS = 0.01
_SLICE_COUNT = 1000
# While this many commands or bytes are pending, a leader accepts no more published proposals, because they would delay
# all other requests. That is room for two full batches.
_IN_FLIGHT_COUNT = 2000
_IN_FLIGHT_BYTES = 3 * 1024 * 1024
# A node that does not lead keeps at most this many proposals without an id.
_ANONYMOUS_COUNT = 10_000
# The maximum number of duplicates per id.
_DUPLICATE_COUNT = 15
# The repeats in one request are reported up to this size, because the log may have far larger values than the request.
_REPEAT_BYTES = 1024 * 1024
# An allowance for the JSON text around each value of a published batch.
_PART_BYTES = 64
_NOT_TAKEN = "the leader has not taken the proposal in time"
_DAMAGED = "the entry with this id is damaged on this node and awaits its repair, try later"
_ID_IS_BUSY = "another request with this id is in progress"
_CHAIN_STOPPED = "the chain has stopped at an earlier append"
_SEND_ALONE = "the responses to its request are too large"
_WAITING_FOR_LEADER_COUNT = 1000
_CONTINUE_BACKLOG = Effects(timers=(StartTimer(BACKLOG, _BACKLOG_PAUSE_SECONDS),))


class CommandHandler(CommandResponder, ObservingEntries):
    """Handles the commands for the log on one node."""

    handles = get_args(CommandMessage)
    # While idle, the handler needs only the last of a series of slots without entries (paxos/role_group.py).
    observes = Executed

    def __init__(
        self,
        group: str,
        context: NodeContext,
        store_reader: StoreReader,
        appender: Appender,
        barrier: ErasureBarrier,
        *,
        is_without_state: bool = False,
    ) -> None:
        super().__init__(group, context.node, store_reader, appender, barrier, is_without_state=is_without_state)
        self._incarnation = context.incarnation
        self._members = tuple(sorted(context.quorum.members))
        self._context = context
        self._settings = context.settings
        self._room = context.room
        # An acceptor has deleted its votes below this slot.
        self._deleted_end = 0
        self._leads = False
        # The ballot of this node's last term, and whether this node filled the last executed slot in that term.
        self._ballot = ZERO
        self._is_own_slot = False
        # A leader proposes commands only after executing all slots below this one, so that it knows which ids were
        # chosen under earlier leaders.
        self._ready_slot = 0
        self._waiting = WaitingCommands(context.settings.waiting_bytes)
        self.anonymous = AnonymousCopies(context, self._waiting, lambda: self._next_slot)
        self._backlog = KeptProposals(context.settings.waiting_bytes)
        self._early_decisions = EarlyDecisions(context.time, context.settings.request_timeout_seconds)
        # Set by the event loop while its queue holds proposals that have waited for the node's start. Their decisions
        # may precede them by any time, and may be in slots that this node has recovered as leader.
        self.expects_delayed_proposals = False
        # Set by the event loop while it passes on proposals that may have been published before the leader subscribed.
        self.may_be_only_recipient = False
        # Clients that asked for the leader while there was none, in order.
        self._waiting_for_leader: dict[str, None] = {}
        self._is_sweep_planned = False
        # The next slot at the last sweep.
        self._swept_slot = self._next_slot
        # The reason for a timeout: overload if slots were executed between the last two sweeps, otherwise no quorum.
        self._give_up_reason = NO_QUORUM

    @property
    def waiting_count(self) -> int:
        """The number of commands that are waiting for their outcome."""
        return len(self._waiting.by_key)

    @property
    def backlog_count(self) -> int:
        """The number of published proposals kept for later."""
        return len(self._backlog.by_id)

    @property
    def stall_reason(self) -> str:
        """Why a command times out while no slot is executed."""
        lacks_entries = self._is_without_state or self._next_slot < self._deleted_end
        return NO_LOG if lacks_entries and self._deleted_end and not self.leader else NO_QUORUM

    def waits_for(self, command_id: str) -> str:
        """Return what the request with this id is waiting for, or an empty string if no such request is pending."""
        request = self._waiting.by_key.get(command_id)
        if request is None and command_id not in self._backlog.by_id:
            return ""
        if not self._leads:
            return "the election of a leader" if self.answers_json_channels() else f"the leader {self.leader}"
        if self._next_slot < self._ready_slot:
            return "the slots of earlier leaders"
        return "earlier proposals" if request is None else "a quorum of acceptors"

    def may_have(self, command: LogCommand) -> bool:
        """Return whether the command's id is in the log, or may be in a slot that this node knows it lacks."""
        return bool(command.id) and (self.is_behind() or bool(self._look_up(command)))

    def may_be_long_retry(self, command_id: str) -> bool:
        """Return whether a proposal that is too long to parse may repeat the request of an earlier entry."""
        command = Command(command_id, b"")
        if not self.may_have(command):
            return False
        entries = self._look_up(command)
        # Not even its size may reveal anything about a value that is erased.
        if isinstance(entries, Unknown) or self.is_behind() or self._barrier.open() is None:
            return True
        if self._barrier.has_erased(entries):
            return False
        size_bytes = sum(len(entry.value) + len(entry.stream) + _PART_BYTES for entry in entries)
        return self._is_trimmed(entries) or size_bytes > published_limit(self._context)

    def is_behind(self) -> bool:
        """Return whether this node knows of slots that it has not executed."""
        return self._next_slot < max([self._ready_slot if self._leads else 0, *self.reported_ends])

    def json_room(self) -> int:
        """Return how many new published proposals the leader can accept now. The backlog has priority."""
        return 0 if self._backlog.by_id else self._room_in_flight()

    def _room_in_flight(self) -> int:
        if self._waiting.size_bytes >= min(_IN_FLIGHT_BYTES, self._settings.waiting_bytes / 2):
            # Always admit one, so that large client commands cannot starve published proposals.
            latest = islice(reversed(self._waiting.by_key.values()), _IN_FLIGHT_COUNT)
            return 0 if any(request.is_published for request in latest) else 1
        return max(0, _IN_FLIGHT_COUNT - len(self._waiting.by_key))

    @property
    def is_idle(self) -> bool:
        """Whether this node is not leading, or has caught up and passed all its commands to the proposer.

        In either case, a slot without entries cannot give this handler anything to propose.
        """
        return not self._leads or (self._next_slot >= self._ready_slot and not self._waiting.unproposed)

    def handle(self, source: str, message: CommandMessage) -> Effects:
        """Handle a request, or a message that determines a request's outcome."""
        match message:
            case Submit() | SubmitAppend() | SubmitMerged():
                return self._submit(source, message)
            case Executed():
                has_report = self.anonymous.bookmarks.leftovers is not None and self._adopt_leftovers(message.slot)
                self._next_slot = message.slot + 1
                self._is_own_slot = message.ballot == self._ballot and message.slot >= self._ready_slot
                has_work = message.entries or message.trimmed_commands or self._waiting.by_key or self._backlog.by_id
                return self._executed(message) if has_work or has_report else NOTHING
            case JsonCommands():
                return self._json_commands(message.commands, message.replies)
            case JsonRequest():
                # A request without a command is a query, which only decrees support.
                return NOTHING if message.command is None else self._json_commands((message.command,), (message.reply,))
            case Refused():
                return merge_effects(list(map(self._refused, message.refusals))) + self._propose_queued()
            case FindLeader():
                return self._find_leader(source)
            case Elected() | Deposed() | Following() | TakeOver() | Resigned() | BootstrapEnded():
                return self._leadership_changed(message)
            case Heartbeat():
                self.reported_ends.append(message.chosen_through)
                return self._note_leader_limit(message.value_bytes)
            case ProbeReply():
                # An acceptor that has deleted the requested votes replies with the number 0.
                self._deleted_end = max(self._deleted_end, 0 if message.number else message.chosen_through)
                # An acceptor's report may be old, so it can only lower the limit, and makes no refusal final.
                is_lower = not self._leads and message.value_bytes < self._settings.value_bytes
                return self._note_leader_limit(message.value_bytes) if is_lower else NOTHING
            case Withdrawn():
                return self._withdrawn(message)
            case RestoreBegan():
                return self._drop_all()
            case Expired():
                return self._expired(message.timer)
            case _:
                assert_never(message)

    def _expired(self, timer: str) -> Effects:
        if timer == HEARTBEAT:
            return self._follow_room()
        if timer == BACKLOG:
            return self._expire_backlog() + self._propose_queued()
        return self._sweep() if timer == SWEEP else NOTHING

    # ---- requests ----------------------------------------------------------------------------------------------------

    def _submit(self, source: str, message: Submission) -> Effects:
        """Queue a client's commands, and respond to those whose outcome is already known."""
        # Ignore a request for another incarnation of this node, which may already have executed it.
        if message.incarnation != self._incarnation:
            return NOTHING
        caller = (source, message.attempt)
        is_merged = type(message) is SubmitMerged
        if is_merged and self._add_merged(message.commands, caller):
            return sending_local(Propose(message.commands)) + self._start_sweep_timer()
        answers: list[Send] = []
        found: list[DamageFound] = []
        is_chain = type(message) is SubmitAppend and bool(message.successors)
        is_stopped = False
        answer_bytes = 0
        for command in message.commands:
            try:
                if is_stopped:
                    outcome: Outcome | None = self._answer_repeat(command, message.attempt, answer_bytes)
                elif is_merged and answer_bytes >= _REPEAT_BYTES:
                    outcome = self._outcome(command.id, OutcomeKind.REDIRECT, _SEND_ALONE, (message.attempt,))
                else:
                    outcome = self._queue_or_answer(command, caller, is_merged=is_merged)
                    is_stopped = is_chain and (outcome is not None or not self._is_proposed_as_given(command))
            except DamagedValueError as error:
                found.append(DamageFound(error.damage))
                outcome = self._outcome(command.id, OutcomeKind.UNKNOWN, _DAMAGED, (message.attempt,))
                is_stopped = is_chain
            if outcome is not None:
                answers.append(Send(source, outcome))
                answer_bytes += sum([len(entry.value) for entry in outcome.entries])
        effects = Effects(send=tuple(answers), send_local=tuple(found))
        return effects + self._propose_queued() + self._start_sweep_timer()

    def _add_merged(self, commands: tuple[LogCommand, ...], caller: tuple[str, int]) -> bool:
        """Add the commands of a merged request as proposed, if all are valid and new. That is faster as a batch."""
        is_ready = self._leads and self._next_slot >= self._ready_slot and self._room.may_append
        if not is_ready or self._waiting.unproposed or any(map(self._client_rejection, commands)):
            return False
        return self._are_new(commands) and self._waiting.add_merged(commands, caller)

    def _is_proposed_as_given(self, command: LogCommand) -> bool:
        """Return whether this leader knows that nothing else takes the id of a pending command first.

        The append of a delayed value may be in flight without being pending here.
        """
        is_ready = self._leads and self._next_slot >= self._ready_slot
        return is_ready and self._waiting.by_key[command.id].command == command and not self.is_delayed(command.id)

    def _answer_repeat(self, command: LogCommand, attempt: int, answer_bytes: int) -> Outcome:
        """Return the outcome of an append that must not be queued until its client has checked its predecessor.

        The chain's earlier outcomes have values of `answer_bytes`.
        """
        entries = self._appender.find(command) if answer_bytes < _REPEAT_BYTES else ()
        if entries:
            return self._answer_found(command, entries, (attempt,))
        return self._outcome(command.id, OutcomeKind.NOT_DONE, _CHAIN_STOPPED, (attempt,))

    def _queue_or_answer(self, command: LogCommand, caller: tuple[str, int], *, is_merged: bool) -> Outcome | None:
        """Queue a client's command, or return its outcome if that is already known.

        `caller` is the client and its attempt number.
        """
        known = self._waiting.by_key.get(command.id)
        attempts = (caller[1],)
        if known is not None:
            is_conditional = isinstance(known.command, Append) and known.command.is_conditional
            if is_conditional and not is_retry(command, known.command):
                # A refusal of the first request would not apply to this one. The redirect makes the client retry.
                return self._outcome(command.id, OutcomeKind.REDIRECT, _ID_IS_BUSY, attempts)
            # The command is already pending, so this attempt joins it. On overload, "not done" applies only to this
            # attempt; the earlier attempts remain pending.
            if self._waiting.add_attempt(known, caller):
                return None
            return self._outcome(known.command.id, OutcomeKind.NOT_DONE, OVERLOADED, attempts)
        # Look up the id before validating, because an earlier leader with higher limits may have accepted the command.
        entries = self._appender.find(command)
        if entries:
            return self._answer_found(command, entries, attempts)
        if reason := self._client_rejection(command):
            may_be_retry = self.is_behind() and value_bytes_of(command) > self._settings.value_bytes
            kind = OutcomeKind.REDIRECT if may_be_retry else OutcomeKind.REJECTED
            return self._outcome(command.id, kind, reason, attempts)
        # If no other node is known to lead, the command waits here for the election.
        if not self._leads and self.leader not in ("", self._node):
            return self._outcome(command.id, OutcomeKind.REDIRECT, "another node leads", attempts)
        if not self._waiting.has_room(request_bytes(command)):
            return self._outcome(command.id, OutcomeKind.NOT_DONE, OVERLOADED, attempts)
        self._waiting.add(WaitingCommand(command.id, command, clients=(caller,), is_merged=is_merged))
        return None

    def _client_rejection(self, command: LogCommand) -> str:
        """Return why a client's command can never be proposed, or an empty string."""
        if isinstance(command, Append) and command.is_restored:
            return "only a restore may set the time or the version of an entry"
        if isinstance(command, Append) and command.due:
            return "only the leader may append a delayed value"
        reason = rejection_reason(command, self._settings, allows_headers=True)
        return reason or ("" if command.id else "a client's command needs an id")

    def _json_commands(self, commands: tuple[LogCommand, ...], replies: tuple[str, ...]) -> Effects:
        """Accept proposals from the JSON channel. Every node receives them, and the leader proposes them."""
        if not self.expects_delayed_proposals:
            self._early_decisions.expire()
        if self._are_new(commands):
            if not self._leads and self._backlog.add_all(commands, replies):
                return self._start_sweep_timer()
            is_first_in_line = not self._backlog.by_id and not self._waiting.unproposed
            is_ready = self._leads and self._next_slot >= self._ready_slot
            if (
                is_ready
                and is_first_in_line
                and self._room.may_append
                and self._waiting.add_proposed(commands, replies)
            ):
                return sending_local(Propose(commands)) + self._start_sweep_timer()
        answers = self._queue_all(zip(commands, replies, strict=True))
        return answers + self._propose_queued() + self._start_sweep_timer()

    def _are_new(self, commands: tuple[LogCommand, ...]) -> bool:
        """Return whether _queue_json() would simply keep each command. Checking them as a batch is faster."""
        early = self._early_decisions
        if early.counts and (early.has_plain_refusal or Append in map(type, commands)):
            return False
        if max(value_bytes_of_each(commands)) > published_limit(self._context):
            return False
        ids = [command.id for command in commands]
        is_any_known = not (self._waiting.by_key.keys().isdisjoint(ids) and self._backlog.by_id.keys().isdisjoint(ids))
        return not is_any_known and self._appender.are_new(ids)

    def _queue_all(self, proposals: Iterable[Duplicate]) -> Effects:
        answers = [self._queue_json(command, reply) for command, reply in proposals]
        return merge_effects([answer for answer in answers if answer is not NOTHING])

    def _queue_json(self, command: LogCommand, reply: str) -> Effects:
        """Queue a proposal, or return the announcement of its outcome if that is already known."""
        if not command.id:
            self.anonymous.note_arrival(command, reply)
        known = self._waiting.by_key.get(command.id) or self._backlog.by_id.get(command.id)
        if known is not None:
            return self._join(known, command, reply)
        evidence: Evidence | None = self._look_up(command) if command.id else None
        if not evidence and self._may_be_decided(command):
            # If the proposal is in fact new, either the leader has it too, or the publisher is asked to retry.
            evidence = DECIDED_BEFORE
        evidence = evidence or excess_of(self._context, command, self.may_have)
        if not evidence and self._keep(command, reply):
            return NOTHING
        if not evidence and not command.id:
            self.anonymous.note_overflow()
        evidence = evidence or Abandoned(OVERLOADED)
        return self._announce(command, reply, evidence, may_be_missed=self.may_be_only_recipient)

    def _look_up(self, command: LogCommand) -> tuple[Entry, ...] | Unknown:
        """Return the entries with the command's id, if there are any."""
        try:
            return self._appender.find(command)
        except DamagedValueError as error:
            return Unknown(_DAMAGED, damage=error.damage)

    def _note_leader_limit(self, limit: int) -> Effects:
        """Record a leader's `value_bytes`, and drop the copies that this leader may have refused."""
        is_lower = 0 < limit < published_limit(self._context)
        note_leader_limit(self._context, limit)
        if not is_lower:
            return NOTHING
        copies: list[Pending] = [*self._waiting.unproposed.values(), *self._backlog.by_id.values()]
        excesses = [(each, excess_of(self._context, each.command)) for each in copies if not each.clients]
        return merge_effects([self._settle(request, excess) for request, excess in excesses if excess])

    def _may_be_decided(self, command: LogCommand) -> bool:
        """Return whether a proposal whose id is not in the log may have arrived after its own decision."""
        early = self._early_decisions
        if early.counts and (early.has_plain_refusal or isinstance(command, Append)):
            checksums = refusal_checksum(command), refusal_checksum(command, is_trimmed=True)
            if any(map(early.take, checksums)):
                return True
        if command.id:
            return False
        if early.counts and early.take(values_checksum(command)):
            self.anonymous.note_late(command)
            return True
        # _keep() marks a plain proposal as doubtful instead. One that is too large must not get a final refusal.
        can_be_kept = is_plain(command) and value_bytes_of(command) <= published_limit(self._context)
        return early.is_incomplete and not can_be_kept

    def _keep(self, command: LogCommand, reply: str) -> bool:
        """Store a new published proposal. Return False if there is no room, or if its value was dropped earlier."""
        if not self._leads:
            if command.id:
                return self._backlog.add(command, reply)
            if len(self._waiting.by_key) >= _ANONYMOUS_COUNT:
                return False
        if not has_value(command) or not self._waiting.has_room(request_bytes(command)):
            return False
        key = self._key_of(command)
        request = WaitingCommand(key, command, (), True, reply, may_be_missed=self.may_be_only_recipient)
        self._waiting.add(request)
        if not command.id and self._early_decisions.is_incomplete:
            self.anonymous.doubt(request)
        return True

    def _key_of(self, command: LogCommand) -> Key:
        """Return the key of the published proposal that has just arrived."""
        return command.id or (self.anonymous.last_number,)

    def _join(self, known: Pending, command: LogCommand, reply: str) -> Effects:
        """Merge a retry into the pending proposal with the same id, or queue any other proposal as a duplicate."""
        if is_retry(command, known.command) and reply in ("", known.reply):
            if isinstance(known, WaitingCommand):
                known.is_published = True
            return NOTHING
        if any(reply == name and is_retry(command, other) for other, name in known.duplicates):
            return NOTHING
        if len(known.duplicates) >= _DUPLICATE_COUNT:
            has_room = False
        elif isinstance(known, WaitingCommand):
            has_room = self._waiting.add_duplicate(known, (command, reply))
        else:
            has_room = self._backlog.add_duplicate(known, (command, reply))
        return NOTHING if has_room else self._announce(command, reply, Unknown(OVERLOADED))

    def fits_fast_path(self, message: Submission | JsonCommands) -> bool:
        """Return whether this is a single new command that can be proposed immediately, on the fast path."""
        if len(message.commands) != 1 or not self._leads or self._next_slot < self._ready_slot or self._waiting.by_key:
            return False
        (command,) = message.commands
        if self._backlog.by_id or not self._room.may_append:
            return False
        if isinstance(message, JsonCommands):
            # Only a regular cycle matches and expires early decisions.
            may_be_decided = self._early_decisions.counts or self._early_decisions.is_incomplete
            if may_be_decided or value_bytes_of(command) > published_limit(self._context):
                return False
        elif message.incarnation != self._incarnation or self._client_rejection(command):
            return False
        try:
            return self._waiting.has_room(request_bytes(command)) and not self._appender.find(command)
        except DamagedValueError:
            return False

    def record_proposed(self, source: str, message: Submission | JsonCommands) -> Effects:
        """Register a command that the fast path has proposed. The only possible effect is starting a timer."""
        (command,) = message.commands
        if isinstance(message, JsonCommands):
            if not command.id:
                self.anonymous.note_arrival(command, message.replies[0])
            request = WaitingCommand(self._key_of(command), command, (), True, message.replies[0])
        else:
            request = WaitingCommand(command.id, command, ((source, message.attempt),))
            request.is_merged = type(message) is SubmitMerged
        request.is_proposed = True
        self._waiting.add(request)
        self._waiting.unproposed.clear()
        return self._start_sweep_timer()

    @property
    def _reported_leader(self) -> str:
        """The leader that clients are told of. A new cluster first decides its id and version, which they learn too."""
        return "" if self._context.cluster_id.is_awaited else self.leader

    def _find_leader(self, source: str) -> Effects:
        """Send the leader's name to a client. If no leader is known, remember the client and notify it later."""
        if not self._reported_leader:
            self._waiting_for_leader[source] = None
            if len(self._waiting_for_leader) > _WAITING_FOR_LEADER_COUNT:
                del self._waiting_for_leader[next(iter(self._waiting_for_leader))]
        return sending(source, LeaderInfo(self._reported_leader, self._incarnation, self._members))

    def _announce_leader(self) -> Effects:
        """Notify the clients that asked for the leader while there was none."""
        if not self._reported_leader:
            return NOTHING
        clients = self._waiting_for_leader
        self._waiting_for_leader = {}
        leader_info = LeaderInfo(self.leader, self._incarnation, self._members)
        return Effects(send=tuple(Send(client, leader_info) for client in clients))

    # ---- proposing ---------------------------------------------------------------------------------------------------

    def _leadership_changed(self, message: _Leadership) -> Effects:
        """Propose the pending commands if this node is now the leader. Otherwise fail or redirect their requests."""
        match message:
            case Elected():
                self._leads = True
                self._ballot = message.ballot
                note_leader_limit(self._context, self._settings.value_bytes)
                self._ready_slot = message.free_slot
                return self._propose_queued()
            case Following():
                if self.defers_to_leader():
                    # The former leader has probably committed the backlog, so an election alone must not reject it.
                    self._backlog.restart_timeout()
                self.leader = message.leader
                if not self.answers_json_channels():
                    self.anonymous.leader_checksum = None
                    self.anonymous.bookmarks.leftovers = None
                return self._announce_leader() + (NOTHING if self._leads else self._redirect_clients())
            case Deposed():
                self._leads = False
                return self._stop_leading()
            case BootstrapEnded():
                return self._announce_leader()
            case TakeOver() | Resigned():
                self.anonymous.leader_checksum = message.last_checksum
                self.anonymous.has_leader_drained = isinstance(message, TakeOver) and message.has_drained
                if message.ballot.node != self._node and not self._leads:
                    self.anonymous.bookmarks.note_report(message.leftovers, self._next_slot)
                return NOTHING
            case _:
                assert_never(message)

    def _adopt_leftovers(self, slot: int) -> bool:
        """Replace the copies without an id by those that the leader has left. Return whether its report was due."""
        left = self.anonymous.bookmarks.take_left(slot)
        if left is None:
            return False
        self.anonymous.drop_all()
        self._early_decisions.forget_anonymous()
        for command, reply in left:
            self.anonymous.note_arrival(command, reply)
            self._keep(command, reply)
        return True

    def _propose_queued(self) -> Effects:
        """Pass the queued commands to the proposer, once this node leads and has caught up."""
        if not self._leads or self._next_slot < self._ready_slot:
            return NOTHING
        if self.anonymous.bookmarks.leftovers is not None:
            self._adopt_leftovers(self._next_slot)
        answers = self._take_backlog() if self._backlog.by_id else NOTHING
        if self.anonymous.has_doubts:
            answers += merge_effects([self._settle(each, DECIDED_BEFORE) for each in self.anonymous.resolve()])
        if self._room.refuses_entries:
            return answers + self._refuse_queued()
        if not (self._waiting.unproposed and self._room.may_append):
            return answers
        queued = self._waiting.unproposed
        self._waiting.unproposed = {}
        for request in queued.values():
            request.is_proposed = True
        return answers + sending_local(Propose(tuple([request.command for request in queued.values()])))

    def _refuse_queued(self) -> Effects:
        """Answer the queued commands, because the disks have no room for them."""
        refusal = Abandoned(DISK_FULL, OutcomeKind.NOT_DONE)
        queued = list(self._waiting.unproposed.values())
        answers = [self._settle(request, self._look_up(request.command) or refusal) for request in queued]
        return merge_effects([*answers, _CONTINUE_BACKLOG] if self._backlog.by_id else answers)

    def _follow_room(self) -> Effects:
        """Take back what the proposer has not sent if the disks have no room, and reconsider what waits for room."""
        if self._room.may_append:
            return self._propose_queued() if self._waiting.unproposed else NOTHING
        proposed = tuple(request.command for request in self._waiting.by_key.values() if request.is_proposed)
        return self._propose_queued() + (sending_local(Withdraw(proposed)) if proposed else NOTHING)

    def _take_backlog(self) -> Effects:
        """Move proposals from the backlog to the queue, up to the in-flight limit."""
        answers: list[Effects] = []
        while self._backlog.by_id and self._room_in_flight():
            if len(answers) == _SLICE_COUNT:
                answers.append(_CONTINUE_BACKLOG)
                break
            kept = self._backlog.take()
            if kept.may_be_decided:
                answers.append(self._answer(kept, self._look_up(kept.command) or DECIDED_BEFORE))
            else:
                answers.append(self._queue_all(((kept.command, kept.reply), *kept.duplicates)))
        return merge_effects([answer for answer in answers if answer is not NOTHING])

    def _withdrawn(self, message: Withdrawn) -> Effects:
        """Requeue the commands that the proposer has withdrawn, or fail those that have timed out."""
        effects = NOTHING
        for command in message.commands:
            request = self._waiting.find_proposed(command) if isinstance(command, LogCommand) else None
            if request is not None:
                request.is_proposed = False
                self._waiting.unproposed[request.key] = request
                if request.age >= SWEEPS_PER_TIMEOUT:
                    # The command has timed out. If it were requeued, it would only be withdrawn again.
                    effects += self._settle(request, self._timeout(request))
        # Later commands may already wait for room, and must not overtake these.
        queued = self._waiting.unproposed
        self._waiting.unproposed = {key: each for key, each in self._waiting.by_key.items() if key in queued}
        return effects

    def _stop_leading(self) -> Effects:
        """Report an unknown outcome for the commands that may have been sent to the acceptors.

        Published proposals wait for the next term instead.
        """
        answers: list[Effects] = []
        for request in list(self._waiting.by_key.values()):
            if request.is_proposed and request.clients:
                answers.append(self._settle(request, Abandoned("the leader changed", OutcomeKind.UNKNOWN)))
            if request.is_proposed and request.is_unique:
                request.past_ballot = self._ballot
            request.may_be_chosen = request.may_be_chosen or request.is_proposed
            request.is_proposed = False
        # A deposed proposer drops its commands, so all pending ones must be resubmitted if this node leads again.
        self._waiting.unproposed = self._waiting.by_key.copy()
        return merge_effects(answers)

    def _drop_all(self) -> Effects:
        """Ask for a retry of every pending request, because a restore has begun.

        A proposed command is skipped if its slot comes before the restore's end, but that is not certain.
        """
        proposed = tuple(request.command for request in self._waiting.by_key.values() if request.is_proposed)
        parts = [sending_local(Withdraw(proposed))]
        requests: list[Pending] = [*self._waiting.by_key.values(), *self._backlog.by_id.values()]
        for request in requests:
            kind = OutcomeKind.UNKNOWN if request.is_proposed else OutcomeKind.REDIRECT
            parts.append(self._settle(request, Abandoned(RESTORING, kind)))
        return merge_effects(parts)

    def _redirect_clients(self) -> Effects:
        """Redirect the waiting clients to the new leader."""
        if self.leader in ("", self._node):
            return NOTHING
        redirect = Abandoned("another node leads", OutcomeKind.REDIRECT)
        requests = [request for request in self._waiting.by_key.values() if request.clients]
        return merge_effects([self._settle(request, redirect) for request in requests])

    # ---- outcomes of slots -------------------------------------------------------------------------------------------

    def _executed(self, message: Executed) -> Effects:
        """Respond to the requests whose commands became entries in this slot."""
        parts = list(map(self._trimmed, message.trimmed_commands)) if message.trimmed_commands else []
        by_reply: defaultdict[str, list[VisibleEntry]] = defaultdict(list)
        by_caller: defaultdict[tuple[str, int], list[VisibleEntry]] = defaultdict(list)
        last_versions: dict[int, dict[str, int] | None] = {}
        answers = self.answers_json_channels()
        entries = () if not answers and self._drop_kept(message.entries) else tuple(message.entries)
        erasures = self._barrier.open()
        shown = () if erasures is None else erasures.hide(entries, message.slot)
        end = message.tail_count
        while end < len(entries):
            start = end
            first = entries[start]
            end += first.count or 1
            request = self._take(first.id) if first.id else self._take_anonymous(message, entries[start:end])
            if request is None:
                continue
            if request.is_merged and shown and needs_no_outcome(request, shown[start]):
                by_caller[request.clients[0]].append(shown[start])
                continue
            if request.clients:
                is_new = request.is_proposed or request.may_be_chosen
                parts.append(self._answer_clients(request, entries[start:end], is_new=is_new))
            if not answers:
                continue
            is_own = self._is_own_slot if request.is_proposed else first.ballot == request.past_ballot
            is_own = is_own and (not self.has_released or has_values(request.command, entries[start:end]))
            # The JsonAnnouncer publishes the entries of this node's ballot. Another node's may precede the request.
            is_announced = request.reply or is_own or message.ballot == self._ballot
            if shown and is_announced and decide(request.command, shown[start:end], is_own) == "committed":
                if request.reply:
                    by_reply[request.reply].append(shown[start])
                    if first.count and first.stream:
                        last_versions[first.revision] = last_versions_of(*entries[start:end])
            elif request.is_published:
                parts.append(self._announce(request.command, request.reply, entries[start:end]))
            for command, reply in request.duplicates:
                parts.append(self._announce(command, reply, entries[start:end]))
        parts += starmap(answer_merged, by_caller.items())
        if by_reply:
            replies = [
                chosen_together(reply_channel(name), self.group, own, last_versions) for name, own in by_reply.items()
            ]
            parts.insert(0, Effects(announce=tuple(replies)))
        # A new leader may have caught up with this slot, and can then propose the queued commands. The slot's refusals
        # must be handled first, or they would fail a request whose own copy is in flight and may still succeed.
        return merge_effects(parts) + (NOTHING if message.has_refusals else self._propose_queued())

    def _take(self, command_id: str) -> Pending | None:
        return self._waiting.take(command_id) or self._backlog.remove(command_id)

    def _drop_kept(self, entries: Sequence[Entry]) -> bool:
        """Remove a slot's proposals from the backlog if that is all a follower has to do, as is usual.

        That needs no values, so a packed slot is not decompressed. Return whether it was done.
        """
        firsts = [entry for entry in skeletons_of(entries) if entry.id]
        have_ids = len(firsts) == len(entries) or sum([entry.count or 1 for entry in firsts]) == len(entries)
        if self._waiting.by_key or not have_ids:
            return False
        self._backlog.remove_all([entry.id for entry in firsts])
        return True

    def _take_anonymous(self, message: Executed, entries: tuple[Entry, ...]) -> WaitingCommand | None:
        """Remove and return the oldest request without an id that may have produced these entries, if there is one.

        Such a request can arrive after its own decision, so the decision is then remembered.
        """
        self._backlog.has_anonymous_progress = True
        # Equal values are not enough: a request with other conditions may be refused.
        command = message.single_append or unconditional_command(entries)
        request = self._waiting.find(command)
        self.anonymous.note_executed(command, request)
        if request is not None:
            self._waiting.drop(request.key)
        # A command that the leader proposed without a request, such as for a restore, was never published.
        elif self.expects_delayed_proposals or not (self._leads and entries[0].ballot.node == self._node):
            self._early_decisions.add(values_checksum(Append("", tuple([entry.value for entry in entries]))))
        return request

    def _trimmed(self, command: LogCommand) -> Effects:
        """Drop or doubt the copies that may be this executed command, whose values are trimmed."""
        if kept := self._backlog.by_id.get(command.id):
            kept.may_be_decided = True
        requests = self._waiting.match_trimmed(command)
        # A copy without an id may still arrive. Without a condition, it looks like any new proposal.
        self._early_decisions.has_gap |= self.expects_delayed_proposals and not command.id
        if is_plain(command):
            self.anonymous.is_last_trimmed = True
            for request in requests:
                self.anonymous.doubt(request)
            requests = [request for request in requests if request.is_proposed or request.may_be_chosen]
        elif not requests and isinstance(command, Append) and needs_own_slot(command):
            self._early_decisions.add(refusal_checksum(command, is_trimmed=True))
        if any(request.is_proposed for request in requests):
            # Only a successor trims what is in flight here. Slots can no longer be matched to requests by their order.
            self._ballot = ZERO
        return merge_effects([self._settle(each, self._look_up(each.command) or DECIDED_BEFORE) for each in requests])

    def _refused(self, refusal: Refusal) -> Effects:
        """Answer and drop this node's copy of a refused append, or remember the refusal until that copy arrives."""
        append = refusal.command
        request = self._waiting.find(append) or self._backlog.by_id.get(append.id)
        if request is not None:
            if is_retry(request.command, append):
                return self._settle(request, refusal, is_own=self._is_own_slot and request.is_proposed)
            for index, (command, reply) in enumerate(request.duplicates):
                if is_retry(command, append):
                    request.duplicates = request.duplicates[:index] + request.duplicates[index + 1 :]
                    return self._announce(command, reply, refusal)
        # After a missing predecessor the outcome is unknown anyway, and the next copy is usually the publisher's retry.
        if not self._is_own_slot and refusal.cause is not RefusalCause.MISSING_PREDECESSOR:
            self._early_decisions.add(refusal_checksum(append))
            self._early_decisions.has_plain_refusal |= refusal.plain is not None
        return NOTHING

    # ---- timeouts ----------------------------------------------------------------------------------------------------

    def _start_sweep_timer(self) -> Effects:
        if self._is_sweep_planned or not (self._waiting.by_key or self._backlog.by_id):
            return NOTHING
        self._is_sweep_planned = True
        return Effects(timers=(StartTimer(SWEEP, self._settings.request_timeout_seconds / SWEEPS_PER_TIMEOUT),))

    def _sweep(self) -> Effects:
        """Respond to pending requests whose commands are already in the log, and time out overdue requests.

        If the proposer has a timed-out command, the command must be withdrawn first. Only then is its outcome known to
        be "not done".
        """
        self._is_sweep_planned = False
        # If slots were executed since the last sweep, there is a quorum, and the commands are just queued behind
        # others.
        self._give_up_reason = OVERLOADED if self._next_slot > self._swept_slot else self.stall_reason
        self._swept_slot = self._next_slot
        self._backlog.sweep()
        parts = [self._expire_backlog()]
        stale: list[LogCommand] = []
        for request in list(self._waiting.by_key.values()):
            request.age += 1
            found = self._look_up(request.command)
            if isinstance(found, Unknown) and found.damage:
                # The command was executed, so it must not time out. A sweep after the repair responds to it.
                parts.append(sending_local(DamageFound(found.damage)))
            elif found:
                parts.append(self._settle(request, found))
            elif request.age >= SWEEPS_PER_TIMEOUT:
                if request.is_proposed:
                    stale.append(request.command)
                else:
                    parts.append(self._settle(request, self._timeout(request)))
        if stale:
            parts.append(sending_local(Withdraw(tuple(stale))))
        if self._backlog.by_id:
            parts.append(self._propose_queued())
        return merge_effects(parts) + self._start_sweep_timer()

    def _expire_backlog(self) -> Effects:
        """Reject a limited number of the proposals that expired before any leader accepted them."""
        expired = self._backlog.take_expired(_SLICE_COUNT)
        parts = [_CONTINUE_BACKLOG] if len(expired) == _SLICE_COUNT else []
        for kept in expired:
            doubt = DECIDED_BEFORE if kept.may_be_decided else self._timeout(kept)
            parts.append(self._answer(kept, self._look_up(kept.command) or doubt))
        return merge_effects(parts)

    def _timeout(self, request: Pending) -> Abandoned:
        """Return why this node stops waiting for a command that its proposer does not have."""
        reason = self._give_up_reason if request.clients or self.answers_json_channels() else _NOT_TAKEN
        if self.leader and self._room.is_cluster_full:
            reason = DISK_FULL
        return Abandoned(reason if has_value(request.command) else OVERLOADED, OutcomeKind.NOT_DONE)

    # ---- responses ---------------------------------------------------------------------------------------------------

    def _settle(self, request: Pending, evidence: Evidence, *, is_own: bool = False) -> Effects:
        """Remove a pending request, and answer it."""
        if isinstance(request, KeptProposal):
            self._backlog.remove(request.command.id)
        else:
            self._waiting.drop(request.key)
        return self._answer(request, evidence, is_own=is_own)

    def _answer(self, request: Pending, evidence: Evidence, *, is_own: bool = False) -> Effects:
        """Answer a removed request. Its duplicates share an unknown outcome, and otherwise arrive again."""
        # Trimmed entries are matched to the first client's values only, so each client must ask again.
        effects = self._answer_clients(request, DECIDED_BEFORE if self._is_trimmed(evidence) else evidence)
        if request.is_published:
            missed = request.may_be_missed
            effects += self._announce(request.command, request.reply, evidence, is_own=is_own, may_be_missed=missed)
        if isinstance(request, KeptProposal) and request.may_be_decided and not isinstance(evidence, tuple):
            evidence = DECIDED_BEFORE
        if isinstance(evidence, Unknown):
            return merge_effects([effects, *[self._announce(*each, evidence) for each in request.duplicates]])
        return effects + self._queue_all(request.duplicates)
