"""Put a job's result into its note, so that other callers get an equal value, or an error that says why they cannot.

A note has the result as plain JSON, which the return annotation turns into its types again. Where that would change the
result, the note also has its exact form (exact.py). Release 3 reads only the plain one.
"""

import inspect
import re
import reprlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, partial
from pathlib import PurePath
from types import SimpleNamespace
from typing import Any, get_args, get_type_hints

import msgspec
from msgspec.inspect import CustomType, Field, type_info
from msgspec.structs import astuple, replace

from redpaxos.errors import RejectedError
from redpaxos.once.exact import COLLECTIONS, ExactJson, UnstorableError, drop_cache, is_model
from redpaxos.once.note import Note
from redpaxos.support.signatures import annotations_of

WHY_AT_QUOTA = "the cluster has reached its quota"
"""Why a note has neither a result nor a reason: there was no room for them."""
_NO_JSON = "JSON cannot hold it"
_PRINTED_EXCEPTION = re.compile(r"\w+\(")  # Release 3 gave the repr of an exception as its reason.


class ResultCodec:
    """Stores and reads the results of one function. `encode` and `decode` convert them to plain JSON and back.

    With `may_change`, a result that has no exact form is stored as plain JSON all the same.
    """

    def __init__(
        self,
        encode: Callable[[Any], bytes],
        decode: Callable[[bytes], Any],
        exact: ExactJson,
        *,
        may_change: bool = False,
    ) -> None:
        self._encode = encode
        self._decode = decode
        self._exact = exact
        self._may_change = may_change

    def notes_with(self, result: object, done: Note) -> Iterator[Note]:
        """Yield the note `done` with the result, and then shorter notes, for a cluster that finds a note too large.

        The last note has no result, only the reason for that.
        """
        plain, is_same = self._plain(result)
        exact, why_not = ("", "") if is_same else self._exact_or_why_not(result)
        is_good_enough = is_same or bool(exact) or self._may_change  # Otherwise readers would get a changed result.
        if plain and is_good_enough:
            yield replace(done, result=msgspec.Raw(plain), exact=exact)
        # Without the plain form the note is shorter, and the reason is what a host with release 3 then reports.
        if exact:
            yield replace(done, exact=exact, why_not_stored="only release 4 and later can read it")
        has_both_forms = bool(plain and exact)
        if has_both_forms and self._may_change:  # The exact form was too large even alone, but the plain one may fit.
            yield replace(done, result=msgspec.Raw(plain))
        # Without another reason, the caller has come this far because the cluster refused all notes above.
        yield replace(done, why_not_stored=why_not[:200] or "it is larger than 1 MiB")

    def result_in(self, note: Note) -> Any:
        """Return the result of a job that is done. Raises UnstorableError if this process cannot have it."""
        if not note.has_result:
            why_not = note.why_not_stored or WHY_AT_QUOTA
            if _PRINTED_EXCEPTION.match(why_not):
                why_not = f"{_NO_JSON}, or it is too large"
            raise UnstorableError(f"its result could not be stored: {why_not}")
        with suppress(Exception):  # A user's validator may raise anything.
            return self._exact.decode(note.exact) if note.exact else self._decode(bytes(note.result))
        found = reprlib.repr(note.exact or bytes(note.result).decode(errors="replace"))
        raise UnstorableError(f"its result was stored as another type, found {found}")

    def _plain(self, result: object) -> tuple[bytes, bool]:
        """Return the result as plain JSON, and whether a reader of that JSON would get an equal value.

        The JSON is empty if the result cannot be written, or cannot be read again.
        """
        with suppress(Exception):
            plain = self._encode(result)
            msgspec.json.decode(plain, type=msgspec.Raw)  # Python's own JSON has NaN, which would spoil the note.
            return plain, bool(self._decode(plain) == result)
        return b"", False

    def _exact_or_why_not(self, result: object) -> tuple[str, str]:
        """Return the result's exact form and no reason, or no form and the reason why the result has none."""
        try:
            return self._exact.encode(result), ""
        except UnstorableError as error:
            return "", str(error)
        except Exception:  # The result contains itself, for example.
            return "", _NO_JSON


def codec_of(function: Callable[..., Any]) -> ResultCodec:
    """Return how a function's results are stored.

    Raises RejectedError if the function's return annotation names a class that JSON cannot hold.
    """
    decoder = cache(partial(_decoder_of, _return_annotation(function)))  # Late, because msgspec may refuse the type.
    return ResultCodec(
        lambda result: msgspec.json.encode(result, enc_hook=_encode_other),
        lambda plain: decoder().decode(plain),
        ExactJson(result_classes(function)),
    )


def _decoder_of(annotation: Any) -> "msgspec.json.Decoder[Any]":
    """Return a decoder of this type, and leave the program's classes as they were."""
    try:
        return msgspec.json.Decoder(annotation, dec_hook=_decode_other)
    finally:
        for part in _types_in(annotation, with_defaults=True):
            drop_cache(getattr(part, "cls", None))


def result_classes(function: Callable[..., Any], is_allowed: Callable[[type], bool] = lambda _: False) -> list[type]:
    """Return the classes in a function's return annotation.

    Raises RejectedError for a class whose values cannot be stored, unless `is_allowed` accepts the class. By
    default it accepts none.
    """
    # msgspec's description of a class has that class as `cls`. Those of int, list and the like have none.
    named = [part for part in _types_in(_return_annotation(function)) if isinstance(getattr(part, "cls", None), type)]
    for part in named:
        if not isinstance(part, CustomType):
            continue  # msgspec knows the class.
        if not _may_be_stored(part.cls) and not is_allowed(part.cls):
            advice = "return its id, a dict, a dataclass or a pydantic model"
            raise RejectedError(
                f"the result of {function.__name__} has the class {part.cls.__name__}, which cannot be stored: {advice}"
            )
    return [part.cls for part in named]


def _return_annotation(function: Callable[..., Any]) -> Any:
    """Return the type that the function says it returns, even if its other annotations cannot be resolved."""
    try:
        only_return = SimpleNamespace(__annotations__={"return": annotations_of(function)["return"]})
        return get_type_hints(only_return, getattr(inspect.unwrap(function), "__globals__", {}))["return"]
    except (AttributeError, KeyError, NameError, SyntaxError, TypeError):
        # The function has no annotation, or the annotation names what only a type checker imports.
        return Any


def _types_in(annotation: Any, *, with_defaults: bool = False) -> list[Any]:
    """Return msgspec's descriptions of an annotation and of all types in it.

    Fields that have a default count only `with_defaults`, because a result need not have a value of their type.
    """
    try:
        parts: list[Any] = [type_info(annotation)]
    except (NameError, TypeError):  # Plain JSON cannot tell the members of some unions apart.
        return [part for argument in get_args(annotation) for part in _types_in(argument, with_defaults=with_defaults)]
    for part in parts:  # The list grows during the loop.
        if isinstance(part, Field) and not part.required and not with_defaults:
            continue
        for inner in _inside(part):
            if all(inner is not known for known in parts):  # A type may contain itself.
                parts.append(inner)
    return parts


def _inside(part: Any) -> tuple[Any, ...]:
    """Return what one of msgspec's descriptions holds. A description is a Struct, and may hold tuples of others."""
    if isinstance(part, msgspec.Struct):
        return astuple(part)
    return part if isinstance(part, tuple) else ()


def _may_be_stored(kind: type) -> bool:
    """Return whether a class that msgspec does not know may have values that can be stored.

    That is so for models of pydantic, dicts and paths, and for general classes such as `object` and `Iterable`.
    """
    with suppress(TypeError):  # issubclass() refuses most protocols, which then get the benefit of the doubt.
        # A class is general if one that can be stored is a subclass of it.
        is_general = any(issubclass(stored, kind) for stored in (*COLLECTIONS, dict, str, int, float, PurePath))
        return is_general or is_model(kind) or issubclass(kind, dict | PurePath)
    return True


def _encode_other(value: Any) -> Any:
    """Convert a value that msgspec does not know, a model of pydantic or a path, to what JSON can hold."""
    if is_model(type(value)):
        return value.model_dump(mode="json", by_alias=True, round_trip=True, warnings=False)
    if isinstance(value, PurePath):
        return str(value)
    raise NotImplementedError


def _decode_other(kind: Any, plain: Any) -> Any:
    """Convert plain JSON to a class that msgspec does not know, as the reverse of _encode_other()."""
    if is_model(kind):
        return kind.model_validate_json(msgspec.json.encode(plain))
    return kind(plain) if isinstance(kind, type) and issubclass(kind, PurePath) else plain
