"""Validate a command for the log, and compare it with entries."""

from collections.abc import Sequence
from itertools import groupby

from msgspec.structs import replace

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.headers import MARK, bare, has_headers, headers_of
from redpaxos.protocol.published.json_text import check_stored_json, is_same_json
from redpaxos.protocol.published.parsing import check_id
from redpaxos.protocol.published.streams import check_parts
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.placeholders import DROPPED
from redpaxos.protocol.values import ERASED, Append, Command, Entry, LogCommand, Part


def has_values(command: LogCommand, entries: Sequence[Entry]) -> bool:
    """Return whether these entries have the command's values, in the same streams."""
    parts = command.parts if isinstance(command, Append) else ()
    has_streams = [Part(part.stream, part.count) for part in parts] == list(_parts_of(entries))
    stored = [entry.value for entry in entries]
    return (
        has_streams
        and len(command.values) == len(stored)
        and all(map(is_same_json, command.values, stored, strict=True))
    )


def is_entry_of(command: LogCommand, entry: Entry) -> bool:
    """Return whether a command has one value, and this entry has exactly that value, in the same stream."""
    if isinstance(command, Command):
        return entry.value == command.value and not entry.stream and not entry.count
    stream = command.parts[0].stream if command.parts else ""
    return command.values == (entry.value,) and entry.stream == stream and not entry.count and entry.value != ERASED


def is_retry(command: LogCommand, first: LogCommand) -> bool:
    """Return whether two commands are the same request. With an id, they may have different headers."""
    return command == first or (bool(command.id) and _without_headers(command) == _without_headers(first))


def _without_headers(command: LogCommand) -> LogCommand:
    if isinstance(command, Command):
        return Command(command.id, bare(command.value))
    return replace(command, values=tuple(map(bare, command.values)))


def outline_of(command: LogCommand) -> LogCommand:
    """Return what a trim leaves of any command: its id, streams, conditions and number of values."""
    if isinstance(command, Command):
        return Command(command.id, DROPPED)
    return replace(command, values=(DROPPED,) * len(command.values))


def _parts_of(entries: Sequence[Entry]) -> tuple[Part, ...]:
    """Return the parts, without conditions, of the append that became these entries."""
    streams = groupby([entry.stream for entry in entries if entry.stream])
    return tuple([Part(stream, len(list(own))) for stream, own in streams])


def unconditional_command(entries: Sequence[Entry]) -> LogCommand:
    """Return the command without an id or conditions that becomes these entries."""
    first = entries[0]
    if not first.count and not first.stream:
        return Command("", first.value)
    return Append("", tuple([entry.value for entry in entries]), bool(first.count), parts=_parts_of(entries))


def is_plain(command: LogCommand) -> bool:
    """Return whether the command has neither an id nor a condition on a revision or version."""
    if command.id or not isinstance(command, Append):
        return not command.id
    return command.if_last_revision is None and all(part.if_version is None for part in command.parts)


def value_bytes_of(command: LogCommand) -> int:
    """Return the total size of a command's values, which the `value_bytes` setting limits."""
    return len(command.value) if isinstance(command, Command) else sum(map(len, command.values))


def value_bytes_of_each(commands: Sequence[LogCommand]) -> list[int]:
    """Return the value_bytes_of() each command, without a Python function call for each."""
    return [len(each.value) if type(each) is Command else sum(map(len, each.values)) for each in commands]


def too_large(command: LogCommand, limit_bytes: int) -> str:
    """Return why a command exceeds this limit, or an empty string."""
    if (size_bytes := value_bytes_of(command)) > limit_bytes:
        subject = "the value has" if len(command.values) == 1 else "together, the values have"
        unit = "bytes with headers" if has_headers(command.values) else "bytes"
        return f"{subject} {size_bytes} {unit}, at most {limit_bytes} are allowed"
    return ""


def rejection_reason(command: LogCommand, settings: Settings, *, allows_headers: bool = False) -> str:
    """Return why a command can never be proposed, or an empty string.

    An `Append` may have erased values, because an import or a restore brings them from another log.
    """
    if reason := too_large(command, settings.value_bytes):
        return reason
    try:
        check_id(command.id)
        if isinstance(command, Append):
            check_id(command.after)
            check_parts(command)
        for value in command.values:
            if allows_headers and value[:2] == MARK and headers_of(value):
                check_stored_json(bare(value))
            elif value != ERASED or isinstance(command, Command):
                check_stored_json(value)  # Restored commands are validated here too.
    except MalformedError as error:
        return str(error)
    return ""
