"""The entries that `Client.entries` yields."""

from typing import Any, cast

from msgspec import Struct
from msgspec.structs import astuple

from redpaxos.paxos import values
from redpaxos.paxos.ballot import Ballot


class Entry(Struct, frozen=True, array_like=True, dict=True):
    """An entry of the log, whose `value` is the JSON text that was proposed.

    Programs unpack, encode and compare these six fields. So `time`, `stream` and `version` are properties, as on a
    Decision, except that `time` is in Unix milliseconds, or 0.
    """

    revision: int
    slot: int
    ballot: Ballot
    id: str
    value: bytes
    count: int = 0

    @property
    def time(self) -> int:
        """Return when the entry was appended."""
        return as_stored(self).time

    @property
    def stream(self) -> str:
        """Return the name of the entry's stream, or an empty string."""
        return as_stored(self).stream

    @property
    def version(self) -> int:
        """Return the entry's position in its stream, or 0."""
        return as_stored(self).version

    def __reduce__(self) -> tuple[Any, ...]:
        return *cast("tuple[Any, ...]", super().__reduce__()), vars(self) or None

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Entry | values.Entry):
            return NotImplemented
        return astuple(self) == astuple(other)[: len(self.__struct_fields__)]

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(astuple(self))


def as_public(stored: values.Entry) -> Entry:
    """Convert an entry as the nodes send it."""
    entry = Entry(stored.revision, stored.slot, stored.ballot, stored.id, stored.value, stored.count)
    vars(entry)["stored"] = stored
    return entry


def as_stored(entry: Entry | values.Entry) -> values.Entry:
    """Undo as_public(). An entry that a program has built or replaced has no time and no stream."""
    if isinstance(entry, values.Entry):
        return entry
    return vars(entry).get("stored") or values.Entry(*astuple(entry))
