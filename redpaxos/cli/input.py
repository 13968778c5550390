"""Read a value from an argument or from standard input: as bytes, as text, or as JSON."""

import errno
import json
import re
from typing import Any, BinaryIO

import click

from redpaxos.errors import RejectedError
from redpaxos.text import decode_text, read_all, shortened, trimmed

# Text is meant as JSON if it begins like JSON, even behind invisible characters or a quote that cmd.exe has left.
_LIKE_JSON = re.compile(r"""[\s\u200b\ufeff']*[{\["]""")
# What editors, exports and chats put around JSON: spaces, comments, and the fences of Markdown.
# Atomic groups, because possessive quantifiers on groups match wrongly before Python 3.11.5.
_AROUND = (
    r"(?>(?:[\s\u200b\ufeff]|(?://|#)[^\r\n]*|/\*.*?\*/|<!--.*?-->|(?:```+|~~~+) ?(?i:json[c5]?|[a-z]+(?=\s))?|`)*)"
)
_WRAPPING = re.compile(_AROUND, re.DOTALL)
_FIRST_KEY = re.compile(rf'(?>(?:\[{_AROUND})*)\{{{_AROUND}"', re.DOTALL)


def bytes_of(argument: str, standard_input: BinaryIO, *, name: str) -> bytes:
    """Return the bytes of the argument `name`, or those of standard input if the argument is `-`."""
    from redpaxos.rpc.arguments import SIZE_LIMIT

    try:
        return read_all(standard_input) if argument == "-" else argument.encode(errors="surrogateescape")
    except OSError as error:
        if error.errno == errno.EFBIG:
            raise RejectedError(f"standard input is too large: {SIZE_LIMIT}") from error
        raise click.BadParameter(f"cannot read standard input: {error.strerror}", param_hint=name) from error


def text_of(argument: str, standard_input: BinaryIO, *, name: str) -> str:
    """Return the text of the argument `name`, or that of standard input if the argument is `-`.

    Both lose their last line end.
    """
    text = argument
    if argument == "-":
        try:
            text = decode_text(bytes_of(argument, standard_input, name=name)).removesuffix("\n")
        except ValueError as error:
            raise click.BadParameter(f"cannot read standard input: {error}", param_hint=name) from error
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise click.BadParameter(f"{shortened(text)!a} is not UTF-8", param_hint=name) from error
    return trimmed(text)


def value_of(argument: str, standard_input: BinaryIO, *, as_string: bool = False) -> Any:
    """Return the argument's JSON unchanged, or its text as a string if it is not JSON.

    Empty text, and text that only looks like JSON, is refused: most often a file is missing, or the shell has removed a
    quote, and the log keeps mistakes for ever.
    """
    import msgspec

    from redpaxos.paxos.json_channels import why_not_json

    text = text_of(argument, standard_input, name="VALUE")
    if as_string:
        return text
    if not text.strip():
        reason = "it is empty: check the file or variable that it comes from, or use --string to send an empty string"
        raise click.BadParameter(reason, param_hint="VALUE")
    try:
        return msgspec.json.decode(text, type=msgspec.Raw)
    except RecursionError:
        # The client refuses it with the message for JSON that is nested too deep.
        return msgspec.Raw(text.encode())
    except msgspec.MsgspecError as error:
        if _LIKE_JSON.match(text):
            cause = why_not_json(text.encode())
        elif _is_wrapped_json(text):
            cause = "JSON has no comments and no code fences"
        else:
            return text
        reason = f"{shortened(text)} looks like JSON, but is not valid ({cause}); use --string to send it as a string"
        raise click.BadParameter(reason, param_hint="VALUE") from error


def _is_wrapped_json(text: str) -> bool:
    """Return whether JSON follows a comment or a code fence.

    A bracket is not enough, because Markdown and TOML have one there too. So the text has to go on with the first key
    of an object, or with a whole JSON value that only more wrapping follows.
    """
    wrapping = _WRAPPING.match(text)
    start = wrapping.end() if wrapping else 0
    if not text[:start].strip():
        return False  # No comment or fence comes first.
    if _FIRST_KEY.match(text, start):
        return True
    try:
        _, end = json.JSONDecoder().raw_decode(text, start)
    except (ValueError, RecursionError):
        return False
    return _WRAPPING.fullmatch(text, end) is not None
