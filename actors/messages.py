"""The Paxos messages that on_receive() is called with.

Each is a read-only view of a message that the node has decoded and authenticated. The roles receive the original, so a
subclass can decide whether and when a message arrives, but cannot change it or its sender.
"""

import copy
import json
from collections.abc import Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.groups import decree_name
from redpaxos.protocol.headers import bare
from redpaxos.protocol.messages import wire
from redpaxos.protocol.slots.batch import commands_in, decode_batch
from redpaxos.protocol.values import unpacked_size

_WithValue = wire.Accept | wire.Decided
WirePaxos = wire.Accepted | _WithValue | wire.Prepare | wire.Promise | wire.Nack


class Receipt(Struct, frozen=True):
    """Proves that a message came from the network, and refers to the event loop that received it."""

    recipient: object
    size_bytes: int
    deliver: Callable[[], None]
    original: WirePaxos


class _Receivable:
    """Keeps a message's receipt in a slot, where asdict(), vars() and replace() do not find it.

    A copy has the receipt too, and so stands for the original. A pickle has only the fields.
    """

    __slots__ = ("_receipt",)

    def __getstate__(self) -> dict[str, Any]:
        return vars(self)

    def __copy__(self) -> Self:
        return self._copy_with(vars(self))

    def __deepcopy__(self, memo: dict[int, Any]) -> Self:
        return self._copy_with(copy.deepcopy(vars(self), memo))

    def _copy_with(self, attributes: dict[str, Any]) -> Self:
        duplicate = object.__new__(type(self))
        for name, value in (attributes | {"_receipt": receipt_of(self)}).items():
            object.__setattr__(duplicate, name, value)
        return duplicate


@dataclass(frozen=True)
class Message(_Receivable):
    """A Paxos message from the actor named `sender`. Its `ballot` is a named tuple of `round` and `node`.

    `decree` is "value" for the value of propose(), and empty for the log. To drop all messages of one sender::

        def on_receive(self, message):
            if not (isinstance(message, Message) and message.sender == "p1"):
                super().on_receive(message)

    A message is a frozen dataclass. You may pass on a copy instead of the original, but the role ignores a message that
    was unpickled, changed with replace() or constructed. To log any message as JSON, use
    `json.dumps(dataclasses.asdict(message), default=list)`.
    """

    sender: str
    ballot: Ballot
    decree: str


# Returns a message's own dictionary, without decoding anything.
_fields_of: Callable[[object], dict[str, Any]] = vars(Message)["__dict__"].__get__
_LAZY_FIELDS = ("value", "votes")


class _Field:
    """A field of a message with lazy values. Python calls it only while the message's dictionary lacks the field."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, message: Message | None, kind: type) -> Any:
        if message is not None:  # On the class, a value would become the field's default in a dataclass.
            with suppress(KeyError):
                return vars(message)[self._name]
        raise AttributeError(f"{kind.__name__!r} object has no attribute {self._name!r}")


class _LazyValues:
    """Decodes `value` or `votes` when it is first read. Most actors never do, and a queued message stays small."""

    __slots__ = ()

    if not TYPE_CHECKING:  # A type checker would accept any attribute.
        # Without this method, msgspec would read the dictionary directly, and miss a value that is not decoded yet.
        def __getattr__(self, name: str) -> Any:
            return object.__getattribute__(self, name)

        @property
        def __dict__(self) -> dict[str, Any]:
            """Return all fields, for vars(), copies and pickles."""
            _complete(self)
            return _fields_of(self)

        @__dict__.setter
        def __dict__(self, fields: dict[str, Any]) -> None:
            vars(Message)["__dict__"].__set__(self, fields)


class Vote(NamedTuple):
    """An acceptor's last vote in a slot. `value` is as in Accept."""

    slot: int
    ballot: Ballot
    value: Any


@dataclass(frozen=True)
class Prepare(Message):
    """Phase 1a: a proposer asks an acceptor to promise its ballot.

    For example::

        Prepare(sender="p1", ballot=(1, "p1"), decree="value")
    """


@dataclass(frozen=True)
class Promise(_LazyValues, Message):
    """Phase 1b: an acceptor promises to reject lower ballots. Each of its `votes` has `slot`, `ballot` and `value`.

    For example::

        Promise(sender="a1", ballot=(1, "p1"), decree="value", votes=())
    """

    votes: tuple[Vote, ...]


@dataclass(frozen=True)
class Accept(_LazyValues, Message):
    """Phase 2a: a proposer asks an acceptor to vote for `value`. For the log, that is a list of the slot's values.

    The list may be empty. It omits erased entries, which a restore proposes without their values.

    For example::

        Accept("p1", (1, "p1"), "value", slot=0, value="blue")
    """

    slot: int
    value: Any


@dataclass(frozen=True)
class Accepted(Message):
    """Phase 2b: an acceptor has voted in these slots.

    For example::

        Accepted("a1", (1, "p1"), "value", slots=range(0, 1))
    """

    slots: range


@dataclass(frozen=True)
class Nack(Message):
    """An acceptor rejects the ballot, because it has promised a higher one.

    For example::

        Nack("a1", (1, "p1"), "value", promised=(1, "p2"))
    """

    promised: Ballot


@dataclass(frozen=True)
class Decided(_LazyValues, Message):
    """A proposer announces that a majority has voted for `value`, which is as in Accept.

    For example::

        Decided("p1", (1, "p1"), "value", slot=0, value="blue")
    """

    slot: int
    value: Any


# inspect.getattr_static(), which a runtime Protocol uses, ignores a __dict__ that is a property. So every field of
# these classes needs a descriptor, and not only the lazy one.
for _kind in (Promise, Accept, Decided):
    for _name in _kind.__dataclass_fields__:
        setattr(_kind, _name, _Field(_name))

_VIEWS: dict[type[WirePaxos], type[Message]] = {
    wire.Prepare: Prepare,
    wire.Promise: Promise,
    wire.Accept: Accept,
    wire.Accepted: Accepted,
    wire.Nack: Nack,
    wire.Decided: Decided,
}


def public_message(group: str, sender: str, receipt: Receipt) -> Message:
    """Return the view of a message that has passed the node's checks. It lacks its lazy field until that is read."""
    original = receipt.original
    message = object.__new__(_VIEWS[type(original)])
    fields = _fields_of(message)
    fields.update(sender=sender, ballot=original.ballot, decree=decree_name(group))
    if isinstance(original, wire.Accepted):
        fields["slots"] = range(original.first_slot, original.last_slot + 1)
    elif isinstance(original, _WithValue):
        fields["slot"] = original.slot
    elif isinstance(original, wire.Nack):
        fields["promised"] = original.promised
    object.__setattr__(message, "_receipt", receipt)
    return message


def receipt_of(message: object) -> Receipt | None:
    """Return the receipt of a message from the network, and None for anything else."""
    return getattr(message, "_receipt", None) if isinstance(message, Message) else None


def has_entries(original: object) -> bool:
    """Return whether a message of the log carries an appended value. The nodes' own slots have none."""
    return isinstance(original, _WithValue) and bool(_texts_in(original.value))


def value_bytes(original: WirePaxos) -> int:
    """Return the size of the values in a message."""
    if isinstance(original, wire.Promise):
        return sum(unpacked_size(vote.value) for vote in original.votes)
    return unpacked_size(original.value) if isinstance(original, _WithValue) else 0


def content_of(original: WirePaxos) -> Hashable:
    """Return what a message has in common with its resent copies, and with no other message.

    That includes the values, because a proposer with a stale store may use one ballot for two, which the roles detect.
    It excludes an Accept's `chosen_through`, a hint that grows between resends.
    """
    if isinstance(original, _WithValue):
        return type(original), original.ballot, original.slot, original.value
    return original


def _complete(message: Message) -> None:
    """Decode the values of a message from the network, once. Threads that race here all get the same object."""
    receipt = receipt_of(message)
    fields = _fields_of(message)
    if receipt is None or not fields.keys().isdisjoint(_LAZY_FIELDS):
        return
    original = receipt.original
    if isinstance(original, wire.Promise):
        votes = (Vote(vote.slot, vote.ballot, _decoded(vote.value, message.decree)) for vote in original.votes)
        fields.setdefault("votes", tuple(votes))
    elif isinstance(original, _WithValue):
        fields.setdefault("value", _decoded(original.value, message.decree))


def _decoded(batch: bytes, decree: str) -> Any:
    """Return a decree's value, or a list of a slot's values."""
    values = []
    for text in _texts_in(batch):
        try:
            values.append(json.loads(text))
        except ValueError, RecursionError:
            # Either an integer is too long for Python, or this is the placeholder of an entry without a value.
            with suppress(ValueError, RecursionError):
                values.append(json.loads(text, parse_int=_to_integer))
    return values[0] if decree and values else values


def _to_integer(digits: str) -> int | Decimal:
    """Parse an integer, as a Decimal if it is very long. Clients read it that way too."""
    try:
        return int(digits)
    except ValueError:
        return Decimal(digits)


def _texts_in(batch: bytes) -> list[bytes]:
    """Return the encoded values of a slot. An invalid slot has none, and stops any replica that executes it."""
    try:
        return [bare(text) for command in commands_in(decode_batch(batch)) for text in command.values]
    except InvariantViolation:
        return []
