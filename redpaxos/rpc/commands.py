"""Have a value chosen, for the log or for a decree: find a proposer, and send it the command until there is an answer.

- Each sending is an attempt. It has a number and is meant for one incarnation of one proposer, so the client never
  takes an answer for that of another attempt.
- An attempt is open until it has a definite answer. While one is open the command may yet be chosen, so the call does
  not end as not done.
- A conflict above the revision that an append names settles all its attempts, because the log never shrinks. One below
  it settles only its own attempt, because another may be executed when the log has reached that revision.
- A decree goes first to the owner of first ballots, the one proposer that may skip phase 1. Clients that want the
  same name decided meet there, so their proposers do not compete.
- A proposer may hear clients and no quorum. The leader has one, so a decree goes there if another proposer fails it.
"""

import json
import math
from decimal import Decimal, InvalidOperation
from functools import partial
from typing import Any
from zlib import crc32

from redpaxos.decisions import Decision
from redpaxos.errors import (
    CLOSED,
    ConflictError,
    ForgottenError,
    NotDoneError,
    OutcomeUnknownError,
    RejectedError,
    UndecidedError,
)
from redpaxos.paxos.groups import LOG, is_decree
from redpaxos.paxos.messages.decrees import FORGOTTEN_REASON
from redpaxos.paxos.messages.wire import NO_QUORUM, Outcome, OutcomeKind, Query, Submit, SubmitAppend, WireMessage
from redpaxos.paxos.releases import APPEND_RELEASE
from redpaxos.paxos.values import Append, Command, Entry, LogCommand
from redpaxos.rpc.connection import Connection
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.leaders import LeaderFinder, ProposerId, answers, leads
from redpaxos.rpc.reads import Reads
from redpaxos.rpc.window import Guess, Room, Window

_SEARCH_SECONDS = 0.25
# The *patience* is how long an attempt waits for its answer. It doubles with each attempt of a call.
_FIRST_PATIENCE_SECONDS = 0.25
_LAST_PATIENCE_SECONDS = 2.0
# The pause after a redirection, which doubles too.
_FIRST_PAUSE_SECONDS = 0.02
_LAST_PAUSE_SECONDS = 0.25
_BUSY_SECONDS = 0.25
"""A proposer that has answered any command this recently is busy, and not away."""
_STAY_SECONDS = 3.0
"""How long a decree stays with a proposer that follows a leader, and does not get it decided."""
_OWNER_SECONDS = 10.0
"""How often the client looks for an owner of first ballots that was away."""
_EXACT_COUNT = 10_000
"""The client remembers this many unknown outcomes by their ids, and older ones by a bit each."""
_BIT_COUNT = 2**23
_INTEGER_DIGITS = 4000
"""By default Python converts no text of over 4300 digits to an int."""

_Key = tuple[str, str]
"""The group and the id of a call."""


class _UnknownCalls:
    """The calls that have ended with an open attempt. This takes bounded memory, and forgets none of them.

    An older call is a bit, which several ids share. So the client may take a call for unknown that is not done, which
    is safe.
    """

    def __init__(self) -> None:
        # The latest calls, the oldest first. Only these are known exactly.
        self.latest: dict[_Key, None] = {}
        self._bits = bytearray()  # Empty until it is needed.

    def __contains__(self, key: _Key) -> bool:
        if key in self.latest:
            return True
        index, mask = _bit_of(key)
        return bool(self._bits and self._bits[index] & mask)

    def add(self, key: _Key) -> None:
        """Remember a call, so that its repetition does not end as not done."""
        self.latest[key] = None
        if len(self.latest) <= _EXACT_COUNT:
            return
        oldest = next(iter(self.latest))
        del self.latest[oldest]
        self._bits = self._bits or bytearray(_BIT_COUNT // 8)
        index, mask = _bit_of(oldest)
        self._bits[index] |= mask


def _bit_of(key: _Key) -> tuple[int, int]:
    """Return the index of the byte that has this call's bit, and the bit's mask."""
    index, place = divmod(crc32(ascii(key).encode()) % _BIT_COUNT, 8)
    return index, 1 << place


class _Attempts:
    """The attempts of one call. `ended` gets the outcome."""

    def __init__(
        self, first: ProposerId | None = None, append: Append | None = None, *, retries_not_done: bool = False
    ) -> None:
        self._append = append
        self._retries_not_done = retries_not_done
        self.first = first  # The proposer to begin with; None for the usual one.
        self.ended: Reply[Outcome] = Reply()
        self.open: set[int] = set()  # The attempts whose command may have been chosen, or may be later.
        self.asked: ProposerId | None = None  # The proposer that got the last attempt.
        self.is_redirected = False  # Whether that proposer has said that it does not lead, or cannot help now.

    @property
    def is_answered(self) -> bool:
        """Whether a proposer's answer has ended the call, and not an error or the deadline."""
        if not self.ended.outcomes:
            return False
        _, error = self.ended.outcomes[0]
        return error is None

    @property
    def may_succeed_unseen(self) -> bool:
        """Whether the command may be chosen, or has been, although the caller has no answer."""
        return bool(self.open) and not self.is_answered

    def hear(self, source: str, message: WireMessage) -> None:
        """Close the attempts that a proposer has answered for good, and end the call if the answer settles it."""
        if not isinstance(message, Outcome) or self.ended.outcomes:
            return  # It is no answer, or the call has ended already.
        # DONE counts whichever attempt it answers, because the id has only one entry.
        if message.kind is not OutcomeKind.DONE and self.open.isdisjoint(message.attempts):
            return  # It answers another call with the same id, or an attempt that has been answered.
        if self._append is not None and message.entries and len(message.entries) < message.entries[0].count:
            return  # It answers a Submit with the same id, and has only the first entry of a batch.
        # After UNKNOWN the command may still be chosen, so those attempts stay open.
        if message.kind is not OutcomeKind.UNKNOWN:
            self.open -= set(message.attempts)
        is_retried = message.kind is OutcomeKind.NOT_DONE and self._retries_not_done
        if is_retried or message.kind in (OutcomeKind.UNKNOWN, OutcomeKind.REDIRECT):  # The call searches again.
            self.is_redirected = True
            return
        # Done, undecided and forgotten are true of the group as a whole. Any other answer is a refusal by one node,
        # and another node with other settings may still accept an open attempt.
        settles_all = message.kind in (OutcomeKind.DONE, OutcomeKind.UNDECIDED) or message.reason == FORGOTTEN_REASON
        is_final_conflict = message.kind is OutcomeKind.CONFLICT and self.is_passed(message.last_revision)
        if settles_all or is_final_conflict or not self.open:
            self.ended.finish(message)

    def is_passed(self, last_revision: int) -> bool:
        """Return whether a log that ends at this revision can never meet the call's condition again."""
        expected = self._append.if_last_revision if self._append is not None else None
        return expected is not None and last_revision > expected


class Commands:
    """The commands of one client. With `only_node`, it asks no other proposer."""

    def __init__(
        self, connection: Connection, leaders: LeaderFinder, window: Window, reads: Reads, only_node: str
    ) -> None:
        self._connection = connection
        self._loop = connection.loop
        self._leaders = leaders
        self._window = window
        self._guess = Guess()  # An answer has the chosen value, which may be another client's.
        self._reads = reads
        self._only_node = only_node
        # The proposer that was the last to answer, and when.
        self._answered: ProposerId | None = None
        self._answered_at = -math.inf
        self._owner_sought_at = -math.inf  # When the client last looked for an owner that was away.
        self._running: dict[_Key, list[_Attempts]] = {}  # Several calls at a time may have one id.
        self._unknown = _UnknownCalls()

    async def carry_out(self, group: str, request_id: str, command: Command | None, timeout: float) -> Entry:
        """Have a command chosen in a group, and return its entry. Without a command, only ask for that entry."""
        deadline = self._loop.now + timeout
        attempts = _Attempts()
        try:
            return (await self._call(group, request_id, command, timeout, attempts))[0]
        except NotDoneError as error:
            if str(error) != NO_QUORUM or self._only_node or not is_decree(group):
                raise
            # Not done means that no attempt is open, so a second call begins anew.
            self._doubt(attempts.asked)
            leader = await self._leaders.search(leads, min(deadline, self._loop.now + _SEARCH_SECONDS))
            left_seconds = round(deadline - self._loop.now, 2)  # Rounded, because errors name it.
            if leader in (None, attempts.asked) or left_seconds <= 0:
                raise
        return (await self._call(group, request_id, command, left_seconds, _Attempts(first=leader)))[0]

    async def append(self, append: Append, timeout: float, *, retries_not_done: bool = False) -> tuple[Entry, ...]:
        """Have an append executed, and return all entries of its id, which may be those of an earlier request.

        With `retries_not_done`, overload or a missing quorum does not end the call before the timeout.
        """
        if self._connection.release < APPEND_RELEASE:
            deadline = self._loop.now + timeout
            what = "appending several values" if append.if_last_revision is None else "if_last_revision"
            try:
                await self._leaders.require_release(APPEND_RELEASE, what, timeout)
            except NotDoneError as error:
                self._check_other_calls((LOG, append.id), error)
                raise
            timeout = max(0.0, round(deadline - self._loop.now, 2))  # Rounded, because errors name it.
        attempts = _Attempts(append=append, retries_not_done=retries_not_done)
        try:
            return await self._call(LOG, append.id, append, timeout, attempts)
        except ConflictError as error:
            if not attempts.is_passed(error.last_revision):
                self._check_other_calls((LOG, append.id), error)
            raise

    def _check_other_calls(self, key: _Key, error: Exception) -> None:
        """Raise OutcomeUnknownError in place of the error if another call with the same id has an open attempt."""
        if key in self._unknown or any(other.may_succeed_unseen for other in self._running.get(key, ())):
            _, request_id = key
            problem = f"{error}; but an earlier request with id {request_id} may have succeeded"
            raise OutcomeUnknownError(problem, request_id) from error

    async def _call(
        self, group: str, request_id: str, command: LogCommand | None, timeout: float, attempts: _Attempts
    ) -> tuple[Entry, ...]:
        """Make attempts until an answer or the timeout ends the call, and return the entries."""
        key = group, request_id
        value_bytes = sum(map(len, command.values)) if command is not None else 0
        flow_key = "entries" if group == LOG else "decrees"
        room = Room(flow_key, value_bytes, self._guess, least_bytes=value_bytes)
        answer_bytes = None
        self._window.take(room)
        asking = self._loop.start(self._keep_asking(group, request_id, command, attempts, room))
        # That task never returns. If it raises, its error ends the call. A reply calls the keys of `wakers` when done.
        asking.wakers[lambda: attempts.ended.finish(*asking.outcomes[0])] = None
        self._connection.listen(key, attempts.hear)
        namesakes = self._running.setdefault(key, [])
        namesakes.append(attempts)
        try:
            await self._loop.wait(attempts.ended, self._loop.now + timeout)
            if room.turn is not None and not attempts.ended.outcomes:
                raise self._connection.crowding(timeout)
            if not attempts.ended.outcomes:
                self._doubt(attempts.asked)
                raise self._connection.silence(f"no answer within {timeout} s")
            self._answered = attempts.asked
            self._answered_at = self._loop.now
            entries = _entries_in(attempts.ended.take(), command)
            answer_bytes = sum([len(entry.value) for entry in entries])
        except NotDoneError as error:
            # Not done promises that the value is never chosen. An open attempt, of any call with this id, forbids that.
            if command is not None and attempts.open:
                when = "before the client was closed" if str(error) == CLOSED else f"within {timeout} s"
                advice = f"the value may be chosen, now or later; retry with id {request_id}"
                raise self._connection.doubt(f"no answer {when}: {advice}", request_id) from None
            if command is not None:
                self._check_other_calls(key, error)
            raise
        finally:
            self._connection.stop_listening(key, attempts.hear)
            namesakes.remove(attempts)
            if not namesakes:
                del self._running[key]
            asking.wakers.clear()  # Or the cancellation would become the outcome in `attempts`.
            self._loop.cancel(asking)
            self._window.give_back(room, answer_bytes)
            if command is not None and attempts.may_succeed_unseen:
                self._unknown.add(key)
        self._unknown.latest.pop(key, None)  # The entry settles the earlier calls with this id too.
        if group == LOG:  # Later reads of the log have to include the entry.
            self._reads.told_revision = max(self._reads.told_revision, entries[-1].revision)
        return entries

    async def _keep_asking(
        self, group: str, request_id: str, command: LogCommand | None, attempts: _Attempts, room: Room
    ) -> None:
        """Ask one proposer after the other, until _call() cancels this task. `attempts` hears the answers."""
        loop = self._loop
        connection = self._connection
        if room.turn is not None:
            await self._window.wait(room, math.inf)
        proposer = attempts.first or self._first(group)
        stay_until = loop.now + _STAY_SECONDS
        patience = _FIRST_PATIENCE_SECONDS
        pause = 0.0
        while True:
            while proposer is None:
                proposer = await self._search(group, attempts.asked, may_stay=loop.now < stay_until)
            attempts.asked = proposer
            attempts.is_redirected = False
            number = next(connection.numbers)
            message: Submit | SubmitAppend | Query
            if command is None:
                message = Query(request_id, number, proposer.incarnation)
            elif isinstance(command, Append):
                message = SubmitAppend(command, number, proposer.incarnation)
            else:
                message = Submit((command,), number, proposer.incarnation)
            await connection.ask(
                proposer.node,
                message,
                loop.now + patience,
                group=group,
                # Only a redirection ends this wait early. After any final answer, _call() cancels the task.
                accept=lambda *_: attempts.is_redirected,
                on_sent=partial(attempts.open.add, number),
            )
            patience = min(2 * patience, _LAST_PATIENCE_SECONDS)
            is_busy = proposer == self._answered and loop.now - self._answered_at < _BUSY_SECONDS
            if attempts.is_redirected:  # The proposer does not lead.
                # Pause from the second redirection on, because two nodes may each take the other for the leader.
                await loop.sleep(loop.now + pause * connection.random.uniform(0.5, 1.0))
                pause = min(2 * pause, _LAST_PAUSE_SECONDS) if pause else _FIRST_PAUSE_SECONDS
            elif is_busy:
                # Thousands of commands may wait there. If each looked for another proposer, all would be slower.
                continue
            self._doubt(proposer)
            proposer = None

    def _doubt(self, proposer: ProposerId | None) -> None:
        """Note that a proposer has failed a call, so that the next call does not begin with that proposer."""
        self._leaders.doubt(proposer)
        if self._answered == proposer:
            self._answered = None

    def _first(self, group: str) -> ProposerId | None:
        """Return the proposer to ask first, or None if none is known."""
        if self._only_node:
            return self._answered
        leaders = self._leaders
        now = self._loop.now
        if not is_decree(group):
            return leaders.leader or self._answered
        other = self._answered or leaders.leader
        # A decree goes to the owner. While the owner is away, it goes to any other proposer that is known.
        if leaders.owner is not None or other is None:
            return leaders.owner  # If that is None too, the caller searches.
        if now - self._owner_sought_at >= _OWNER_SECONDS:
            # This call does not wait for the search. Later calls profit if the owner is back.
            self._owner_sought_at = now
            self._loop.start(leaders.search(answers, now + _SEARCH_SECONDS))
        return other

    async def _search(self, group: str, asked: ProposerId | None, *, may_stay: bool) -> ProposerId | None:
        """Return the proposer for the next attempt, or None if none will do.

        `asked` got the last attempt. With `may_stay`, it may keep a decree although another proposer leads.
        """

        def is_only_node(proposer: ProposerId, leader: str) -> bool:
            return proposer.node == self._only_node

        def was_asked(proposer: ProposerId, leader: str) -> bool:
            return proposer == asked

        def was_asked_and_follows(proposer: ProposerId, leader: str) -> bool:
            return proposer == asked and bool(leader)

        def knows_no_leader(proposer: ProposerId, leader: str) -> bool:
            return not leader

        def keeps_command(proposer: ProposerId, leader: str) -> bool:
            return proposer == asked and not leader

        # search() waits for a proposer that passes its first test. The tests after `until` are fallbacks, in order.
        until = self._loop.now + _SEARCH_SECONDS
        if self._only_node:
            return await self._leaders.search(is_only_node, until)
        if not is_decree(group):
            # Without a leader, any node that knows none will do, because it keeps the command until there is one.
            # The node that has the command already is preferred.
            return await self._leaders.search(leads, until, keeps_command, knows_no_leader)
        # Two proposers of one decree hinder each other, so the last one keeps it for a while. But one that knows no
        # leader, while another leads, is cut off from the quorum.
        wanted = was_asked_and_follows if asked is not None and may_stay else leads
        return await self._leaders.search(wanted, until, leads, was_asked, answers)


def _entries_in(outcome: Outcome, command: LogCommand | None) -> tuple[Entry, ...]:
    """Return the entries of a call that is done, or raise the error of any other."""
    match outcome.kind:
        case OutcomeKind.DONE:
            return outcome.entries
        case OutcomeKind.CONFLICT if isinstance(command, Append):
            problem = f"the log's last revision is {outcome.last_revision}, not {command.if_last_revision}"
            raise ConflictError(f"conflict: {problem}", outcome.last_revision)
        case OutcomeKind.UNDECIDED:
            raise UndecidedError(outcome.reason)
        case OutcomeKind.REJECTED if outcome.reason == FORGOTTEN_REASON:
            raise ForgottenError(outcome.reason)
        case OutcomeKind.REJECTED:
            raise RejectedError(outcome.reason)
        case _:
            raise NotDoneError(outcome.reason)


def to_decision(entry: Entry, *, mine: bool) -> Decision:
    """Return an entry in the form that callers get."""
    value = _DECODER.decode(entry.value.decode(errors="surrogatepass"))
    ballot = entry.ballot.round, entry.ballot.node
    return Decision(value, ballot, entry.slot, entry.revision, entry.id, mine, entry.value, entry.count)


def _to_integer(digits: str) -> int | Decimal:
    """Return the number.

    Python refuses to convert very long integers, and one of those must not make the log unreadable.
    """
    return int(digits) if len(digits) <= _INTEGER_DIGITS else Decimal(digits)


def _to_float(digits: str) -> float | Decimal:
    """Return the number as a float.

    If it is too large for that, return a Decimal, or infinity if it is too large for both.
    """
    number = float(digits)
    if math.isfinite(number):
        return number
    try:
        return Decimal(digits)
    except InvalidOperation:
        return number


_DECODER = json.JSONDecoder(parse_int=_to_integer, parse_float=_to_float)


def is_proposed(command: Command | None, entry: Entry) -> bool:
    """Return whether the entry is what the command proposed, and not the first of several values."""
    if command is None or command.id != entry.id or entry.count > 1:
        return False
    return is_same_json(command.value, entry.value)


def is_same_json(first: bytes, second: bytes) -> bool:
    """Return whether two texts are the same JSON value, even if they are written in different ways."""
    return first == second or _comparable(first) == _comparable(second)


def _comparable(text: bytes) -> Any:
    """Parse JSON for a comparison. Numbers stay text, since 1 and true would be equal otherwise."""
    return json.loads(text, parse_int=str.encode, parse_float=str.encode)
