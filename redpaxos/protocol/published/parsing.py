"""Parse and validate the requests that are published on the channel `propose`. channels.py describes their fields."""

import reprlib
from collections.abc import Collection, Sequence
from difflib import get_close_matches
from operator import attrgetter
from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Raw, Struct, UnsetType

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.headers import join_decoded, with_headers
from redpaxos.protocol.messages.local import JsonCommands, JsonDelay, JsonRead
from redpaxos.protocol.messages.log import END_DUE, FIRST_DUE, MAX_DELAY_MILLISECONDS, Delay, Selection
from redpaxos.protocol.published.address import REPLY_NAME
from redpaxos.protocol.published.json_text import check_json, may_be_deep, why_not_json, why_not_text
from redpaxos.protocol.published.streams import END_VERSION, STREAM_CHARACTERS, check_parts, check_stream
from redpaxos.protocol.values import MAX_VALUE_COUNT, Append, Command, LogCommand, Part

_END_REVISION = 2**62
_PAGE_LIMIT = 10_000
_ID_CHARACTERS = 128
_NAME_CHARACTERS = 128
_MACHINE_CHARACTERS = 64
_COMPARED_CHARACTERS = 200
_KINDS = {
    "values": "an array",
    "read": "an integer",
    "if_last_revision": "an integer",
    "limit": "an integer",
    "if_version": "an integer",
    "appends": 'an array of objects, each with "stream", "values" and optionally "if_version"',
    "backwards": "true or false",
    "with_erased": "true or false",
    "headers": "an object whose values are strings, or an array with one such object for each value",
    "delay_ms": "an integer of milliseconds",
    "at": "an integer of Unix milliseconds",
    "since": "an integer of Unix milliseconds",
}
# Every request has one of these.
_MAIN_FIELDS = frozenset(("value", "values", "appends", "decree", "read", "lookup", "cancel"))
_READ_FIELDS = ("limit", "with_erased", "backwards", "prefix", "since")
_APPEND_FIELDS = ("values", "if_last_revision", "after", "if_version", "appends")
_DELAY_FIELDS = ("delay_ms", "at", "cancel")
_optional_fields = attrgetter("read", "stream", "lookup", *_READ_FIELDS, *_APPEND_FIELDS, *_DELAY_FIELDS)
# An allowance for the rest of a proposal: an id or name with every character escaped, and whitespace.
_OVERHEAD_BYTES = 8192


class Proposal(Struct, gc=False):
    """A valid proposal or, if it has no command, a query for a decree."""

    group: str
    command: Command | None
    id: str = ""
    reply: str = ""


class AppendProposal(Struct, gc=False):
    """A valid proposal for the log with a list of values or a condition."""

    command: Append
    reply: str = ""


class _PartText(Struct, forbid_unknown_fields=True, gc=False):
    stream: str
    values: list[Raw]
    if_version: int | None = None


class _RequestText(Struct, forbid_unknown_fields=True, gc=False):
    value: Raw | UnsetType = UNSET
    id: str | UnsetType | None = UNSET
    decree: str | UnsetType | None = UNSET
    reply: str | UnsetType | None = UNSET
    read: int | UnsetType | None = UNSET
    values: list[Raw] | UnsetType | None = UNSET
    if_last_revision: int | UnsetType | None = UNSET
    after: str | UnsetType | None = UNSET
    limit: int | UnsetType | None = UNSET
    stream: str | UnsetType | None = UNSET
    if_version: int | UnsetType | None = UNSET
    appends: list[_PartText] | UnsetType | None = UNSET
    backwards: bool | UnsetType | None = UNSET
    prefix: str | UnsetType | None = UNSET
    since: int | UnsetType | None = UNSET
    lookup: str | UnsetType | None = UNSET
    with_erased: bool | UnsetType | None = UNSET
    headers: dict[str, str] | list[dict[str, str]] | UnsetType | None = UNSET
    delay_ms: int | UnsetType | None = UNSET
    at: int | UnsetType | None = UNSET
    cancel: str | UnsetType | None = UNSET

    def has(self, field: str) -> bool:
        """Return whether the request has this field, and the field is not null."""
        return getattr(self, field) not in (UNSET, None)


class PlainText(Struct, forbid_unknown_fields=True, gc=False):
    """A proposal with one value, an id, and at most a stream and headers."""

    value: Raw
    id: Annotated[str, Meta(min_length=1, max_length=_ID_CHARACTERS)]
    reply: Annotated[str, Meta(min_length=1)] = ""
    stream: Annotated[str, Meta(min_length=1, max_length=STREAM_CHARACTERS)] = ""
    if_version: Annotated[int, Meta(ge=0, lt=END_VERSION)] | None = None
    headers: dict[str, str] | None = None


_NO_OPTIONAL_FIELDS = _optional_fields(_RequestText())
_decode_plain = msgspec.json.Decoder(PlainText).decode
_decoder = msgspec.json.Decoder(_RequestText)


def check_size(payload: bytes, value_bytes: int) -> None:
    """Raise MalformedError if the proposal is too long to hold a valid value.

    Decoding such a proposal could stall every node for a second.
    """
    if len(payload) > value_bytes + _OVERHEAD_BYTES:
        raise TooLongError(
            "value", f"the proposal has {len(payload)} bytes, at most {value_bytes} are allowed for a value"
        )


def parse_proposal(payload: bytes) -> tuple[str, LogCommand | None]:
    """Return only the group and command of a request. A query, a read or a delay has no command."""
    request = parse_request(payload)
    if isinstance(request, JsonRead | JsonDelay):
        return LOG, None
    return (LOG if isinstance(request, AppendProposal) else request.group), request.command


def decode_plain(payloads: Sequence[bytes], limit_bytes: int) -> list[PlainText] | None:
    """Decode payloads for parse_plain(). Return None if any is too long, or is not a plain proposal."""
    if max(map(len, payloads)) > limit_bytes:
        return None
    try:
        # The decoder leaves values raw, so this checks that they are UTF-8.
        b"\n".join([payload for payload in payloads if not payload.isascii()]).decode()
        return list(map(_decode_plain, payloads))
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return None


def parse_plain(payloads: Sequence[bytes], value_bytes: int, decoded: Sequence[PlainText] = ()) -> JsonCommands | None:
    """Parse proposals that each have one value, an id, and at most a stream and headers, much faster than singly.

    Return None if any payload is another kind of request, or may be invalid. The caller must then pass each payload to
    parse_request(). `decoded` has the payloads that decode_plain() has already accepted.
    """
    texts = decoded if len(decoded) == len(payloads) else decode_plain(payloads, value_bytes)
    if texts is None or max(map(len, payloads)) > value_bytes:
        return None
    replies = tuple([text.reply for text in texts])
    if not all(REPLY_NAME.fullmatch(name) for name in set(replies) if name):
        return None
    values = [b"" + text.value for text in texts]  # This is twice as fast as bytes().
    if any(may_be_deep(values)):
        return None
    headers = [text.headers for text in texts]
    stored = join_decoded(headers, values) if any(headers) else values
    return None if stored is None else _stream_commands(texts, stored, replies)


def _stream_commands(texts: Sequence[PlainText], values: list[bytes], replies: tuple[str, ...]) -> JsonCommands | None:
    """Return the commands of plain proposals that may have streams, or None if one is invalid."""
    commands: list[LogCommand] = []
    for text, value in zip(texts, values, strict=True):
        if text.stream:
            commands.append(Append(text.id, (value,), parts=(Part(text.stream, 1, text.if_version),)))
        elif text.if_version is None:
            commands.append(Command(text.id, value))
        else:
            return None
    return JsonCommands(tuple(commands), replies)


def parse_request(payload: bytes) -> Proposal | AppendProposal | JsonRead | JsonDelay:
    """Parse a request. Raise MalformedError, with the reason, if it is invalid."""
    try:
        # The decoder leaves the value raw, so this checks that all of the payload is UTF-8.
        payload.decode()
        text = _decoder.decode(payload)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        reason = (why_not_json(payload) or _why_not_proposal(payload)) if payload else "it is empty"
        raise MalformedError("not a proposal", reason) from error
    if text.headers and (text.decree or text.lookup or text.has("read")):
        raise MalformedError("headers", 'they go with neither "decree", "read" nor "lookup"')
    # UNSET is false, like None.
    request_id = text.id or ""
    if text.id == "":
        raise MalformedError("id", "it is empty; a proposal without an id leaves it out")
    if len(request_id) > _ID_CHARACTERS:
        check_id(request_id)
    reply = "" if text.reply is UNSET or text.reply is None else _check_reply(text.reply)
    # Most requests have none of the fields that the rest of this block checks.
    if _optional_fields(text) != _NO_OPTIONAL_FIELDS:
        if any(map(text.has, _DELAY_FIELDS)):
            return JsonDelay(_check_delay(text, request_id), reply)
        if isinstance(text.lookup, str):
            return JsonRead(Selection(0), reply, request_id, _check_lookup(text, text.lookup, reply))
        field = next(filter(text.has, _READ_FIELDS), None)
        if field and not text.has("read"):
            raise MalformedError("not a proposal", f'"{field}" goes only with "read"')
        if any(map(text.has, _APPEND_FIELDS)) or (text.has("stream") and not text.has("read")):
            return AppendProposal(_check_append(text, request_id), reply)
        if isinstance(text.read, int):
            return JsonRead(_check_read(text, text.read, reply), reply, request_id, with_erased=bool(text.with_erased))
    group = LOG if text.decree is UNSET or text.decree is None else check_decree(text.decree)
    if text.value is UNSET:
        if group == LOG:
            raise MalformedError("not a proposal", 'it needs a "value"')
        return Proposal(group, None, request_id, reply)
    value = bytes(text.value)
    # The decoder has checked the syntax.
    if may_be_deep([value]):
        check_json(value)
    value = with_headers([value], text.headers)[0] if text.headers else value
    return Proposal(group, Command(request_id, value), request_id, reply)


class TooLongError(MalformedError):
    """A proposal is too long for this node's `value_bytes`."""


def _check_delay(text: _RequestText, request_id: str) -> Delay:
    field = next(filter(text.has, _DELAY_FIELDS))
    allowed = ("value", "reply", field, *(() if field == "cancel" else ("id", "stream", "headers")))
    if other := next((each for each in text.__struct_fields__ if each not in allowed and text.has(each)), None):
        raise MalformedError(field, f'it does not go with "{other}"')
    if isinstance(text.cancel, str):
        if _has_value(text):
            raise MalformedError("cancel", 'it does not go with "value"')
        if not 0 < len(text.cancel) <= _ID_CHARACTERS:
            raise MalformedError("cancel", f"expected an id of 1 to {_ID_CHARACTERS} characters")
        return Delay(0, text.cancel)
    if not request_id:
        raise MalformedError(field, 'it needs an "id", which makes a retry and "cancel" possible')
    if text.value is UNSET:
        raise MalformedError(field, 'it needs a "value"')
    if isinstance(text.at, int) and not FIRST_DUE <= text.at < END_DUE:
        problem = f"expected Unix milliseconds, not seconds or microseconds, found {reprlib.repr(text.at)}"
        raise MalformedError("at", problem)
    if isinstance(text.delay_ms, int) and abs(text.delay_ms) > MAX_DELAY_MILLISECONDS:
        problem = f'expected within ten years of 0, found {reprlib.repr(text.delay_ms)}; a time belongs in "at"'
        raise MalformedError("delay_ms", problem)
    (value,) = _check_append(text, request_id).values
    return Delay(0, request_id, value, text.stream or "", text.at or 0, max(0, text.delay_ms or 0))


def _check_append(text: _RequestText, request_id: str) -> Append:
    if isinstance(text.decree, str) or isinstance(text.read, int):
        if field := next(filter(text.has, ("if_version", "appends")), None):
            raise MalformedError("not a proposal", f'"{field}" goes with neither "decree" nor "read"')
        if text.has("stream") and text.has("decree"):
            raise MalformedError("not a proposal", 'a "decree" has no "stream"')
        raise MalformedError(
            "not a proposal", '"values", "if_last_revision" and "after" go with neither "decree" nor "read"'
        )
    revision = text.if_last_revision if isinstance(text.if_last_revision, int) else None
    if revision is not None and not 0 <= revision < _END_REVISION:
        raise MalformedError("if_last_revision", "expected a revision, which is at least 0 and below 2**62")
    after = text.after or ""
    if text.after == "" or len(after) > _ID_CHARACTERS:
        raise MalformedError("after", f"expected an id of 1 to {_ID_CHARACTERS} characters")
    if after and after == request_id:
        raise MalformedError("after", "a proposal cannot follow its own id")
    values, parts = _values_and_parts(text)
    stored = with_headers(values, text.headers or None)
    append = Append(request_id, stored, text.has("values") or text.has("appends"), revision, after, parts)
    check_parts(append)
    for value in may_be_deep(values):
        check_json(value)
    return append


def _values_and_parts(text: _RequestText) -> tuple[list[bytes], tuple[Part, ...]]:
    if not isinstance(text.appends, list):
        values = _values_of(text)
        if_version = text.if_version if isinstance(text.if_version, int) else None
        if isinstance(text.stream, str):
            return values, (Part(text.stream, len(values), if_version),)
        if if_version is not None:
            raise MalformedError("if_version", 'it needs a "stream"')
        return values, ()
    if _has_value(text) or any(map(text.has, ("values", "stream", "if_version"))):
        raise MalformedError("appends", 'it takes the place of "value", "values", "stream" and "if_version"')
    count = sum(len(part.values) for part in text.appends)
    if not 0 < count <= MAX_VALUE_COUNT:
        raise MalformedError("appends", f"expected 1 to {MAX_VALUE_COUNT} values in all, found {count}")
    values = [bytes(value) for part in text.appends for value in part.values]
    return values, tuple([Part(part.stream, len(part.values), part.if_version) for part in text.appends])


def _has_value(text: _RequestText) -> bool:
    """Return whether the request has a value other than null, which also stands for an absent field."""
    return text.value is not UNSET and bytes(text.value) != b"null"


def _values_of(text: _RequestText) -> list[bytes]:
    if not isinstance(text.values, list):
        if text.value is UNSET:
            raise MalformedError("not a proposal", 'it needs a "value" or "values"')
        return [bytes(text.value)]
    if _has_value(text):
        raise MalformedError("not a proposal", 'it takes "value" or "values", not both')
    if not 0 < len(text.values) <= MAX_VALUE_COUNT:
        raise MalformedError("values", f"expected 1 to {MAX_VALUE_COUNT} values, found {len(text.values)}")
    return list(map(bytes, text.values))


def _check_reply(name: str) -> str:
    if not REPLY_NAME.fullmatch(name):
        raise MalformedError("reply", f"expected 1 to 128 of A-Z a-z 0-9 _ . -, found {reprlib.repr(name)}")
    return name


def _check_lookup(text: _RequestText, command_id: str, reply: str) -> str:
    if _has_value(text) or any(map(text.has, ("decree", "read", "stream", *_READ_FIELDS, *_APPEND_FIELDS))):
        raise MalformedError("lookup", 'it takes only "reply" and "id"')
    if not reply:
        raise MalformedError("lookup", 'it needs a "reply", the name of the channel for the result')
    if not 0 < len(command_id) <= _ID_CHARACTERS:
        raise MalformedError("lookup", f"expected an id of 1 to {_ID_CHARACTERS} characters")
    return command_id


def _check_read(text: _RequestText, position: int, reply: str) -> Selection:
    if _has_value(text) or isinstance(text.decree, str):
        raise MalformedError("read", 'it takes neither "value" nor "decree"')
    if not reply:
        raise MalformedError("read", 'it needs a "reply", the name of the channel for the page')
    if not 0 <= position < _END_REVISION:
        unit = "version" if text.stream else "revision"
        raise MalformedError("read", f"expected a {unit} below 2**62, or 0 for the oldest entry")
    if isinstance(text.limit, int) and not 0 < text.limit <= _PAGE_LIMIT:
        raise MalformedError("read", f'expected a "limit" of 1 to {_PAGE_LIMIT} entries')
    if isinstance(text.stream, str):
        if field := next(filter(text.has, ("prefix", "since")), None):
            raise MalformedError("read", f'"{field}" goes with a read of the whole log, not with a "stream"')
        return Selection(position, text.limit or 0, check_stream(text.stream), bool(text.backwards))
    if text.backwards:
        raise MalformedError("read", '"backwards" needs a "stream"')
    since = text.since or 0
    if not 0 <= since < END_VERSION:
        raise MalformedError("since", "expected Unix milliseconds, which are at least 0 and below 2**62")
    prefix = check_stream(text.prefix, "prefix") if isinstance(text.prefix, str) else ""
    return Selection(position, text.limit or 0, prefix=prefix, since=since)


def check_decree(name: str) -> str:
    """Return the decree's group. Raise MalformedError if the name is invalid."""
    if not 0 < len(name) <= _NAME_CHARACTERS:
        raise MalformedError("decree", f"a decree's name has 1 to {_NAME_CHARACTERS} characters")
    return decree_group(_check_text("decree", name))


def check_id(command_id: str) -> str:
    """Return the id. Raise MalformedError if it is not a valid command id."""
    if len(command_id) > _ID_CHARACTERS:
        raise MalformedError("id", f"it has {len(command_id)} characters, at most {_ID_CHARACTERS} are allowed")
    return _check_text("id", command_id)


def check_machine(name: str) -> str:
    """Return the name. Raise MalformedError if it is not a valid state machine name."""
    if not 0 < len(name) <= _MACHINE_CHARACTERS:
        raise MalformedError("machine", f"a state machine's name has 1 to {_MACHINE_CHARACTERS} characters")
    return _check_text("machine", name)


def _check_text(kind: str, text: str) -> str:
    """Return the string unchanged. Raise MalformedError if UTF-8 cannot encode it, as with an unpaired surrogate."""
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise MalformedError(kind, f"{text!a} is not text that can be sent: {why_not_text(error)}") from error
    return text


def _why_not_proposal(payload: bytes) -> str:
    """Return why syntactically valid JSON is not a proposal."""
    try:
        keys = msgspec.json.decode(payload.decode(), type=dict[str, Raw])
    except UnicodeDecodeError as error:
        return f"byte {error.start + 1} is not UTF-8"
    except msgspec.MsgspecError, RecursionError:
        keys = {}
    for key, value in keys.items():
        if key not in _RequestText.__struct_fields__:
            return f"unknown key {reprlib.repr(key)}; {_advice_on(key, keys)}"
        try:
            _decoder.decode(b'{"%b":%b}' % (key.encode(), bytes(value)))
        except msgspec.MsgspecError:
            return f'"{key}" must be {_KINDS.get(key, "a string")}'
    return 'expected an object such as {"value": 1}'


def _advice_on(unknown_key: str, keys: Collection[str]) -> str:
    """Return the remedy for an unknown key. A request that asks for nothing is probably the user's bare value."""
    fields = _RequestText.__struct_fields__
    if not _MAIN_FIELDS.isdisjoint(keys):
        similar = get_close_matches(unknown_key[:_COMPARED_CHARACTERS], fields, n=1)
        return f'did you mean "{similar[0]}"?' if similar else "docs/json-channels.md lists the keys"
    similar = get_close_matches(unknown_key[:_COMPARED_CHARACTERS], _MAIN_FIELDS, n=1, cutoff=0.75)
    return f'did you mean "{similar[0]}"?' if similar else 'the value belongs in "value", as in {"value": {"a": 1}}'
