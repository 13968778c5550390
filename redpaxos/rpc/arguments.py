"""Check the values, ids and names that users propose."""

import json
import reprlib
import secrets
from collections.abc import Callable
from typing import Any

from msgspec import Raw

from redpaxos.errors import RejectedError
from redpaxos.invalid import why_invalid
from redpaxos.paxos.errors import MalformedError
from redpaxos.paxos.json_channels import check_id, check_json, why_not_text
from redpaxos.paxos.messages.codec import FRAME_BYTES
from redpaxos.paxos.settings import Settings

_SENT_BYTES = FRAME_BYTES // 2
"""The largest content that a client sends."""
SIZE_LIMIT = (
    f"a value has at most {Settings().value_bytes} bytes, or up to {_SENT_BYTES} if the nodes have a higher value_bytes"
)
"""The limit in words. A client does not know the nodes' settings, so it refuses only what no cluster takes."""


class WrongTypeError(RejectedError, TypeError):
    """An argument has the wrong type. Programs may catch either kind."""


def check_type(name: str, value: object, kind: Any) -> None:
    """Raise RejectedError, which names the argument, unless the value is of this plain type. A bool is no number."""
    is_unwanted_bool = type(value) is bool and kind is not bool
    if is_unwanted_bool or not isinstance(value, kind):
        raise WrongTypeError(why_invalid(name, value, kind))


def to_json(value: Any) -> bytes:
    """Return a value as JSON text; a msgspec.Raw is such a text already. Raises RejectedError if that is impossible."""
    if isinstance(value, str) and len(value) > _SENT_BYTES:  # Encoding would copy it twice.
        raise RejectedError(f"the value has more than {len(value)} bytes; {SIZE_LIMIT}")
    try:
        if isinstance(value, Raw):
            text = bytes(value)
        else:
            text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()
        check_size("value", text)
        check_json(text)
    except MalformedError as error:
        raise RejectedError(str(error)) from error
    except UnicodeEncodeError as error:
        raise RejectedError(f"the value is not JSON: {why_not_text(error)}") from error
    except (TypeError, ValueError, RecursionError) as error:
        raise RejectedError(f"the value is not JSON: {error}") from error
    return text


def check_size(name: str, content: bytes) -> None:
    """Raise RejectedError if the content is too large for any cluster."""
    if len(content) > _SENT_BYTES:
        raise RejectedError(f"the {name} has {len(content)} bytes; {SIZE_LIMIT}")


def checked_id(chosen: str | None) -> str:
    """Return the caller's id, or a random one for None.

    An empty id is refused, because it would not keep a repeated request from being executed twice.
    """
    if chosen is not None and not isinstance(chosen, str):
        raise RejectedError(f"an id must be text, found {reprlib.repr(chosen)}")
    if chosen == "":
        raise RejectedError("the id is empty: leave it out, or choose one")
    return secrets.token_hex(16) if chosen is None else checked(check_id, chosen)


def checked(check: Callable[[str], str], text: str) -> str:
    """Return what the check makes of the text. Raises RejectedError if the check refuses it."""
    check_type("a name", text, str)
    try:
        return check(text)
    except MalformedError as error:
        raise RejectedError(str(error)) from error
