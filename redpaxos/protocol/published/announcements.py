"""Encode what nodes publish on the JSON channels: chosen entries, and rejections of requests."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import assert_never

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, Announcement, Effects
from redpaxos.protocol.groups import LOG, decree_group, decree_name
from redpaxos.protocol.headers import MARK, split
from redpaxos.protocol.hooks import ObservingEntries
from redpaxos.protocol.messages.local import Elected, Executed, Refusal, RefusalCause
from redpaxos.protocol.messages.wire import NO_PREDECESSOR, OVERLOADED
from redpaxos.protocol.published.address import Address, address_of
from redpaxos.protocol.published.channels import CHOSEN, REJECTED, reply_channel
from redpaxos.protocol.values import ERASED, Entry, LogCommand, VisibleEntry, key_of

# A rejection quotes this much of a malformed request.
_QUOTED_CHARACTERS = 200


class _ChosenText(Struct, omit_defaults=True, gc=False):
    group: str
    slot: int
    revision: int
    id: str | None
    value: Raw | UnsetType
    ballot: Ballot
    decree: str = ""
    count: int = 0
    time: int = 0
    stream: str = ""
    version: int = 0
    last_versions: dict[str, int] | None = None
    repeated: bool = False
    erased: bool = False
    headers: Raw | None = None
    key: str = ""


class _RejectedText(Struct, omit_defaults=True):
    reason: str
    group: str = ""
    id: str = ""
    decree: str = ""
    proposal: str = ""
    read: int | None = None
    last_revision: int | None = None
    after: str = ""
    stream: str = ""
    last_version: int | None = None
    cancel: str = ""


_encoder = msgspec.json.Encoder()


def chosen(group: str, entry: VisibleEntry) -> Announcement:
    """Return the announcement of an executed command."""
    return Announcement(CHOSEN, chosen_text(group, entry))


def chosen_together(
    json_channel: str,
    group: str,
    entries: Sequence[VisibleEntry],
    last_versions: Mapping[int, dict[str, int] | None] | None = None,
) -> Announcement:
    """Return one announcement that has a message for each entry. `last_versions` has that field by revision."""
    if last_versions:
        first, *more = [chosen_text(group, each, last_versions=last_versions.get(each.revision)) for each in entries]
    else:
        first, *more = chosen_texts(group, entries)
    return Announcement(json_channel, first, tuple(more))


def repetition(group: str, first: VisibleEntry, *more: Entry) -> Announcement:
    """Return the announcement for a command that was proposed again or queried, given all its entries."""
    last_versions = last_versions_of(first, *more)
    return Announcement(CHOSEN, chosen_text(group, first, repeated=True, last_versions=last_versions))


def last_versions_of(first: Entry, *more: Entry) -> dict[str, int] | None:
    """Return the version that each stream had after the batch with these entries; None unless it is such a batch."""
    return {entry.stream: entry.version for entry in (first, *more)} if first.count and first.stream else None


def rejection(group: str, command: LogCommand, reason: str) -> Announcement:
    """Return the announcement of a proposal that cannot be accepted."""
    return Announcement(REJECTED, _encoder.encode(_RejectedText(reason, group, command.id, decree_name(group))))


def addressed_rejection(address: Address, reason: str) -> tuple[Announcement, ...]:
    """Return the rejection of a proposal or a cancellation, and its copy for the reply channel."""
    group = decree_group(address.decree) if address.decree else LOG
    text = _RejectedText(reason, group, address.id, address.decree, cancel=address.cancel)
    return with_replies(Announcement(REJECTED, _encoder.encode(text)), (address.reply,))


def refusal_of(group: str, refusal: Refusal) -> Announcement:
    """Return the announcement of an append whose condition did not hold, or whose id a delayed value has.

    It must not have a `revision`, because that field indicates success.
    """
    append = refusal.append
    match refusal.cause:
        case RefusalCause.CONFLICT if refusal.part is not None:
            stream = refusal.part.stream
            reason = conflict_reason(refusal)
            text = _RejectedText(reason, group, append.id, stream=stream, last_version=refusal.last_version)
        case RefusalCause.CONFLICT:
            text = _RejectedText(conflict_reason(refusal), group, append.id, last_revision=refusal.last_revision)
        case RefusalCause.MISSING_PREDECESSOR:
            reason = f"unknown: {NO_PREDECESSOR}; resend from the oldest request that is not committed"
            text = _RejectedText(reason, group, append.id, after=append.after)
        case RefusalCause.EXPIRED_PREDECESSOR:
            reason = 'the id that it must follow has expired; send it without "after"'
            text = _RejectedText(reason, group, append.id, after=append.after)
        case RefusalCause.WAITING_ID:
            text = _RejectedText(waiting_reason(append.id), group, append.id)
        case RefusalCause.CANCELLED_ID:
            text = _RejectedText(cancelled_reason(append.id), group, append.id)
        case _:
            assert_never(refusal.cause)
    return Announcement(REJECTED, _encoder.encode(text))


def conflict_reason(refusal: Refusal) -> str:
    """Return the reason for a failed `if_last_revision` or `if_version`."""
    if (part := refusal.part) is not None:
        return f"conflict: the last version of {part.stream!r} is {refusal.last_version}, not {part.if_version}"
    return f"conflict: the last revision is {refusal.last_revision}, not {refusal.append.if_last_revision}"


def waiting_reason(command_id: str) -> str:
    """Return the reason for a proposal without a delay, if a delayed value waits under its id."""
    advice = "a retry needs its delay or time, and anything else needs another id"
    return f"a delayed value waits under the id {command_id!r}, so nothing was added: {advice}"


def cancelled_reason(command_id: str) -> str:
    """Return the reason for a proposal that is no retry of the cancelled value with its id."""
    advice = "only a new or rescheduled reminder needs a new id, so drop a retry of the cancelled one"
    return f"cancelled: the delayed value with the id {command_id!r} is cancelled, and nothing was added; {advice}"


def as_replies(announcement: Announcement, names: Iterable[str]) -> tuple[Announcement, ...]:
    """Return a copy of the announcement for each reply name. An empty name means no reply."""
    return tuple([Announcement(reply_channel(name), announcement.payload) for name in names if name])


def with_replies(announcement: Announcement, names: Iterable[str]) -> tuple[Announcement, ...]:
    """Return the announcement, and its copies for the reply channels."""
    return (announcement, *as_replies(announcement, names))


def overload(addresses: Sequence[Address], more_count: int = 0) -> tuple[Announcement, ...]:
    """Return rejections for proposals dropped because of overload, and one summary for `more_count` others.

    Their outcome is unknown, because other nodes also received them and may have accepted them.
    """
    reason = f"unknown: {OVERLOADED}"
    announcements: list[Announcement] = []
    for address in addresses:
        announcements += addressed_rejection(address, reason)
    if more_count:
        summary = _RejectedText(f"{reason}; {more_count} more proposals found no room")
        announcements.append(Announcement(REJECTED, _encoder.encode(summary)))
    return tuple(announcements)


def malformed(payload: bytes, reason: str) -> tuple[Announcement, ...]:
    """Return the rejection of an invalid request, including whichever of its fields can be read."""
    address = address_of(payload)
    quoted = payload[:_QUOTED_CHARACTERS].decode(errors="replace")
    text = _RejectedText(
        reason, id=address.id, decree=address.decree, proposal=quoted, read=address.read, cancel=address.cancel
    )
    return with_replies(Announcement(REJECTED, _encoder.encode(text)), (address.reply,))


def chosen_text(
    group: str,
    entry: Entry,
    *,
    repeated: bool = False,
    last_versions: dict[str, int] | None = None,
    with_key: bool = False,
) -> bytes:
    """Return the JSON text of an entry, which is the same on every node.

    Unless `with_key` is set, only a delayed entry has its key, because any other key follows from the text.
    """
    headers, value = split(entry.value) if entry.value[:2] == MARK else (b"", entry.value)
    text = _ChosenText(
        group,
        entry.slot,
        entry.revision,
        entry.id or None,
        UNSET if entry.value == ERASED else Raw(value),
        entry.ballot,
        decree_name(group),
        entry.count,
        entry.time,
        entry.stream,
        entry.version,
        last_versions,
        repeated,
        entry.value == ERASED,
        Raw(headers) if headers else None,
        key_of(entry.time, entry.revision, entry.id, entry.due) if with_key or entry.due else "",
    )
    return _encoder.encode(text)


def chosen_texts(group: str, entries: Iterable[VisibleEntry]) -> list[bytes]:
    """Return what chosen_text() would for each entry, but avoid one Python function call per entry."""
    decree = decree_name(group)
    texts = []
    for each in entries:
        value = each.value
        text = _ChosenText(
            group,
            each.slot,
            each.revision,
            each.id or None,
            Raw(value),
            each.ballot,
            decree,
            each.count,
            each.time,
            each.stream,
            each.version,
        )
        if value == ERASED:
            text.value = UNSET
            text.erased = True
        elif value[:2] == MARK:
            headers, value = split(value)
            text.headers = Raw(headers)
            text.value = Raw(value)
        if each.due:
            text.key = key_of(each.time, each.revision, each.id, each.due)
        texts.append(text)
    return list(map(_encoder.encode, texts))


class JsonAnnouncer(ObservingEntries):
    """Announces the entries of one group that were chosen at this node's ballot."""

    handles = (Elected, Executed)
    # This role does not need slots without entries, and never waits for one (paxos/role_group.py).
    observes = Executed
    is_idle = True

    def __init__(self, group: str, visible: Callable[[Executed], tuple[VisibleEntry, ...]]) -> None:
        """`visible` returns those entries of a slot that are not erased."""
        self.group = group
        self._visible = visible
        # The ballot that this node last led with. No other node and no earlier run of this one used it.
        self._ballot = ZERO

    def handle(self, source: str, message: Elected | Executed) -> Effects:
        """Announce each entry that was chosen at this node's ballot."""
        if isinstance(message, Elected):
            self._ballot = message.ballot
            return NOTHING
        # Every node executes the slot. Only the ballot's owner announces it, so that subscribers get no duplicates.
        if message.ballot != self._ballot or not message.entries:
            return NOTHING
        entries = self._visible(message)
        return Effects(announce=(chosen_together(CHOSEN, self.group, entries),)) if entries else NOTHING
