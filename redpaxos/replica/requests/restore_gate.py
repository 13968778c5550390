"""Keeps clients away from a cluster into which a backup is being restored.

Until the restore has finished, the cluster has partial data. The event loop shows each message to the gate before any
role sees it. The gate declines a client's request in a way that makes the client retry until its timeout, and sends a
notice with which the client can explain that timeout. A published request gets a rejection that asks for a retry.

Requests that are already pending are not the gate's job. Their handlers drop them at `RestoreBegan`, and replicas skip
those in flight (replica/execution/restores.py). Queries of state machines are checked when they are served
(read_responses.py).
"""

from contextlib import suppress

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.effects import NOTHING, Announcement, Effects, Send, merge_effects
from redpaxos.protocol.groups import LOG, decides_members
from redpaxos.protocol.messages.keys import KEY_VALUE, Restore, decode_command
from redpaxos.protocol.messages.local import Following, JsonCommands, JsonRead, JsonRequest, Message, RestoreBegan
from redpaxos.protocol.messages.log import (
    CheckDelays,
    Delay,
    DelayMany,
    EraseEntries,
    ListStreams,
    LookUpId,
    ReadSelection,
    ReadSlots,
    RenewPolls,
    TrimLog,
)
from redpaxos.protocol.messages.reads import RESTORE_NOTICE, RESTORING
from redpaxos.protocol.messages.wire import (
    Call,
    CallDeclined,
    Outcome,
    OutcomeKind,
    Query,
    ReadLog,
    Submit,
    SubmitAppend,
    SubmitMerged,
    WireMessage,
)
from redpaxos.protocol.published.announcements import rejection, with_replies
from redpaxos.protocol.published.channels import CHOSEN
from redpaxos.protocol.slots.batch import commands_in, decode_skeleton
from redpaxos.protocol.store.damage import DamagedValueError
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import Command, LogCommand, Operations
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.restores import is_restored
from redpaxos.replica.requests.decrees import request_ids
from redpaxos.replica.requests.json_reads import refuse_read

_RETRY = f"unknown: {RESTORING}"


class RestoreGate:
    """Declines the requests that would see or change a partly restored backup on one node."""

    handles = (RestoreBegan, Following)

    def __init__(self, context: NodeContext, store_reader: StoreReader, replica: Replica) -> None:
        self._node = context.node
        self._incarnation = context.incarnation
        self._store_reader = store_reader
        self._replica = replica
        self._restore = replica.executor.restore_state
        self._leader = ""
        # All slots of a finished restore are below this one; END_SLOT until the gate has noticed its end.
        self._end_slot = END_SLOT
        # While this is false, the gate would pass everything, so the event loop need not ask it.
        self.is_active = self._restore.is_unfinished or replica.is_without_state

    def handle(self, source: str, message: RestoreBegan | Following) -> Effects:
        """Note that a restore has begun, or which node leads."""
        if isinstance(message, Following):
            self._leader = message.leader
        else:
            self.is_active = True
        return NOTHING

    def decline(self, group: str, source: str, message: Message) -> Effects | None:
        """Return the response to a request that has to wait for the restore, or None if the roles may handle it."""
        if self._restore.is_unfinished:
            return None if decides_members(group) else self._decline_request(group, source, message)
        is_log_read = group == LOG and _reads_entries(message)
        if self._replica.is_without_state:
            # Only the state shows whether a restore has finished, so the client has to ask another node.
            return NOTHING if is_log_read and self._may_show_restored(message) else None
        # The log is read from the store, which gets a slot only after the cycle that has executed it.
        self._end_slot = min(self._end_slot, self._replica.next_slot)
        self.is_active = self._store_reader.learned_end(LOG)[0] < self._end_slot
        return NOTHING if is_log_read and self.is_active else None

    def visible(self, announcements: tuple[Announcement, ...]) -> tuple[Announcement, ...]:
        """Return the announcements without those of restored data, which subscribers would take for new decisions."""
        if not self._restore.is_unfinished:
            return announcements
        return tuple(each for each in announcements if each.json_channel != CHOSEN)

    def _decline_request(self, group: str, source: str, message: Message) -> Effects | None:
        is_restorer = source in self._restore.clients
        match message:
            case Submit() | SubmitAppend() | SubmitMerged() | Query() | Call() if (
                message.incarnation != self._incarnation
            ):
                # Another incarnation may have executed the request, so it must not be reported as declined.
                return NOTHING
            case Submit() | SubmitAppend() | SubmitMerged() | Query() if group == LOG or not is_restorer:
                outcomes = [
                    Outcome(request_id, OutcomeKind.REDIRECT, (), RESTORING, self._leader, (message.attempt,))
                    for request_id in request_ids(message)
                ]
                return _with_notice(source, *outcomes)
            case Call() if not is_restorer and _uses_data(message):
                return _with_notice(source, CallDeclined(message.attempt, RESTORING, self._leader))
            case TrimLog() | EraseEntries() | Delay() | DelayMany() | CheckDelays() if not is_restorer:
                return _with_notice(source)
            case JsonCommands() | JsonRequest() if self._leader not in ("", self._node):
                # Every node receives a published request, and the leader responds.
                return NOTHING
            case JsonCommands():
                pairs = zip(message.commands, message.replies, strict=True)
                return merge_effects([_reject(group, command, reply) for command, reply in pairs])
            case JsonRequest():
                return _reject(group, message.command or Command(message.id, b""), message.reply)
            case JsonRead():
                return refuse_read(message, _RETRY)
            case _:
                return _with_notice(source) if _reads_entries(message) else None

    def _may_show_restored(self, read: Message) -> bool:
        """Return whether the last stored entry comes from a backup, or the read waits for a first entry, which might.

        The background check reports a damaged row.
        """
        last = None
        with suppress(DamagedValueError):
            last = self._store_reader.learned_at_revision(LOG, self._store_reader.learned_end(LOG)[1] - 1)
        if last is None:
            return isinstance(read, ReadLog | ReadSelection) and read.waits
        return any(map(is_restored, commands_in(decode_skeleton(last.value))))


def _reads_entries(message: Message) -> bool:
    """Return whether a message reads entries. A resumed restore asks where the slots end, which reveals none."""
    if isinstance(message, ReadSlots):
        return message.first_slot < END_SLOT
    return isinstance(message, ReadLog | ReadSelection | RenewPolls | LookUpId | ListStreams)


def _uses_data(call: Call) -> bool:
    """Return whether a call does more than maintain its session and send the steps of a restore."""
    runs = [action for action in call.actions if isinstance(action, Operations) and action.machine]
    return not all(_is_step(run.machine, body) for run in runs for body in run.bodies)


def _is_step(machine: str, body: bytes) -> bool:
    return machine == KEY_VALUE and isinstance(decode_command(body), Restore)


def _with_notice(client: str, *responses: WireMessage) -> Effects:
    return Effects(send=tuple(Send(client, response) for response in (RESTORE_NOTICE, *responses)))


def _reject(group: str, command: LogCommand, reply: str) -> Effects:
    return Effects(announce=with_replies(rejection(group, command, _RETRY), (reply,)))
