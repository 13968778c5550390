"""Log each request's id and what became of it, at the debug level of the logger `redpaxos.requests`.

The lines are derived from the messages that an event loop receives and sends, so the roles know nothing of them. They
never contain a value, a key or a secret. Callers test `is_on` first, so the log costs no function call while it is off.
"""

from collections.abc import Callable, Iterable, Sequence

import msgspec
from msgspec import Struct

from redpaxos.channels.request_lines import (
    describe_outcome,
    describe_rejection,
    describe_success,
    log_operations,
    log_request,
)
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import Announcement, Send
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Executed, JsonCommands, JsonRequest, LocalMessage, Message, Refused
from redpaxos.protocol.messages.wire import (
    Appended,
    Call,
    CallDeclined,
    Outcome,
    Query,
    Results,
    Submission,
)
from redpaxos.protocol.published.announcements import refusal_of
from redpaxos.protocol.published.channels import CHOSEN, REJECTED

# How often a request that is still waiting is logged again.
_REMINDER_MILLISECONDS = 1000


class _Answer(Struct):
    """The fields of a message on the channel `chosen` or `rejected` that may be logged."""

    group: str = LOG
    id: str | None = None
    revision: int = 0
    count: int = 0
    repeated: bool = False
    reason: str = ""


def _decode_answer(payload: bytes) -> _Answer:
    """Return an announcement's fields. A chosen value that is not JSON must not stop the node that logs it."""
    try:
        return msgspec.json.decode(payload, type=_Answer)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        # The value follows the other fields, whose strings contain no unescaped quote.
        return msgspec.json.decode(payload.partition(b',"value":')[0] + b"}", type=_Answer)


class RequestLog:
    """The debug log of one event loop's requests. Only the thread that runs the event loop may use it."""

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._time = context.time
        # The event loop sets this in each cycle, so that a program can change the level of a running node.
        self.is_on = False
        # Returns what the log's request with an id is waiting for, or "" if it is not pending on this node.
        self.waits_for: Callable[[str], str] = lambda request_id: ""
        # The group and id of each unanswered request that has arrived since the last review.
        self._new: dict[tuple[str, str], None] = {}
        # When each unanswered request for the log was last logged as waiting, and when it arrived.
        self._waiting: dict[str, tuple[int, int]] = {}
        # What the replica has done with such requests since the last review. A follower sends no answer that shows it.
        self._executed: dict[str, str] = {}
        self._next_scan_milliseconds = 0

    def note_received(self, group: str, source: str, message: Message) -> None:
        """Log the requests in a message, if it has any."""
        if isinstance(message, Submission):
            self._note_arrivals(group, [command.id for command in message.commands], f"from {source}")
        elif isinstance(message, Query):
            self._note_arrivals(group, [message.id], f"from {source}")
        elif isinstance(message, JsonCommands):
            self._note_arrivals(group, [command.id for command in message.commands], "on the JSON channel")
        elif isinstance(message, JsonRequest):
            self._note_arrivals(group, [message.command.id if message.command else message.id], "on the JSON channel")
        elif isinstance(message, Call):
            log_operations(f"{self._node}: from {source}", message)

    def note_local(self, group: str, messages: Iterable[LocalMessage]) -> None:
        """Remember what the replica has done with the requests that this node has received."""
        if group != LOG:
            return
        for message in messages:
            if isinstance(message, Executed):
                for entry in message.entries:
                    self._executed[entry.id] = describe_success(LOG, entry.revision, is_repeat=False)
            elif isinstance(message, Refused):
                for refusal in message.refusals:
                    reason = _decode_answer(refusal_of(LOG, refusal).payload).reason
                    self._executed[refusal.append.id] = describe_rejection(reason)

    def note_sent(self, sends: Iterable[tuple[str, Send]], announcements: Sequence[Announcement] = ()) -> None:
        """Log the answers among the (group, message) pairs and the announcements that were just sent."""
        answered: set[tuple[str, str | None]] = set()
        for group, send in sends:
            message = send.message
            if isinstance(message, Outcome):
                answered.add((group, message.id))
                self._settle(group, message.id, describe_outcome(group, message))
            elif isinstance(message, Appended):
                for entry in message.entries:
                    answered.add((group, entry.id))
                    self._settle(group, entry.id, describe_success(group, entry.revision, is_repeat=False))
            elif isinstance(message, Results | CallDeclined):
                log_operations(f"{self._node}: to {send.target}", message)
        for announcement in announcements:
            if announcement.json_channel == REJECTED:
                answer = _decode_answer(announcement.payload)
                self._settle(answer.group, answer.id or "", describe_rejection(answer.reason))
            elif announcement.json_channel == CHOSEN:
                self._note_chosen((announcement.payload, *announcement.more), answered)

    def review(self) -> None:
        """Log what the new unanswered requests are waiting for, and repeat that for the slow ones."""
        now = self._time.milliseconds
        for group, request_id in list(self._new):
            if group != LOG:
                log_request(self._node, group, request_id, "waiting for the decree's decision")
            elif request_id:
                self._review(request_id, self._waiting.get(request_id, (now, now))[1])
        self._new.clear()
        for request_id in self._executed.keys() & self._waiting.keys():
            if not self.waits_for(request_id):
                self._settle(LOG, request_id, self._executed[request_id])
        if now >= self._next_scan_milliseconds:
            self._next_scan_milliseconds = now + _REMINDER_MILLISECONDS
            for request_id, (logged_at, arrived_at) in list(self._waiting.items()):
                if now - logged_at >= _REMINDER_MILLISECONDS:
                    self._review(request_id, arrived_at)
        self._executed.clear()

    def _review(self, request_id: str, arrived_at: int) -> None:
        awaited = self.waits_for(request_id)
        if not awaited:
            news = self._executed.get(request_id, "not kept by this node; the leader's log has its outcome")
            self._settle(LOG, request_id, news)
            return
        now = self._time.milliseconds
        self._waiting[request_id] = now, arrived_at
        duration = f", {(now - arrived_at) / 1000:.1f} s after it arrived" if now > arrived_at else ""
        log_request(self._node, LOG, request_id, f"waiting for {awaited}{duration}")

    def _note_arrivals(self, group: str, ids: Iterable[str], origin: str) -> None:
        for request_id in ids:
            # A request that opens a decree is dispatched twice.
            if group == LOG or (group, request_id) not in self._new:
                log_request(self._node, group, request_id, f"received {origin}")
            self._new[group, request_id] = None

    def _note_chosen(self, payloads: Sequence[bytes], answered: set[tuple[str, str | None]]) -> None:
        """Log each announced command once: a batch by its first entry, and none whose client was just answered."""
        index = 0
        while index < len(payloads):
            answer = _decode_answer(payloads[index])
            index += answer.count or 1
            if answer.repeated or (answer.group, answer.id) not in answered:
                news = describe_success(answer.group, answer.revision, is_repeat=answer.repeated)
                self._settle(answer.group, answer.id or "", news)

    def _settle(self, group: str, request_id: str, news: str) -> None:
        self._new.pop((group, request_id), None)
        if group == LOG:
            self._waiting.pop(request_id, None)
        log_request(self._node, group, request_id, news)
