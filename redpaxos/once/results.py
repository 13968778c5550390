"""Store a job's result in its record, so that other callers get an equal value or an error that explains why not.

A record holds the result as plain JSON, which is decoded according to the return annotation. If plain JSON would change
the result, the record also holds the result's *exact form*, which includes type names (exact.py).
"""

import inspect
import re
import reprlib
from annotationlib import Format, get_annotations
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
from redpaxos.once.record import JobRecord

WHY_AT_QUOTA = "the cluster has reached its quota"
"""The implied reason when a record has neither a result nor a reason, because the quota left no space."""
_NO_JSON = "JSON cannot hold it"
_PRINTED_EXCEPTION = re.compile(r"\w+\(")  # Release 3 gave the repr of an exception as its reason.


class ResultCodec:
    """Stores and reads the results of one function. `encode` and `decode` convert to and from plain JSON.

    With `may_change`, a result that has no exact form is stored as plain JSON anyway.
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

    def records_with(self, result: object, done: JobRecord) -> Iterator[JobRecord]:
        """Yield a copy of `done` that includes the result, then smaller fallbacks in case that copy is too large.

        The last fallback has no result. It only says why the result could not be stored.
        """
        plain, is_same = self._plain(result)
        exact, why_not = ("", "") if is_same else self._exact_or_why_not(result)
        is_good_enough = is_same or bool(exact) or self._may_change  # Otherwise readers would get a changed result.
        if plain and is_good_enough:
            yield replace(done, result=msgspec.Raw(plain), exact=exact)
        if exact:  # Omitting the plain form shortens the record.
            yield replace(done, exact=exact)
        has_both_forms = bool(plain and exact)
        if has_both_forms and self._may_change:  # The exact form was too large even alone, but the plain one may fit.
            yield replace(done, result=msgspec.Raw(plain))
        # Unless there is another reason, the cluster rejected all the records above as too large.
        yield replace(done, why_not_stored=why_not[:200] or "it is larger than 1 MiB")

    def result_in(self, record: JobRecord) -> Any:
        """Return the result of a job that is done. Raises UnstorableError if it is missing or cannot be decoded."""
        if not record.has_result:
            why_not = record.why_not_stored or WHY_AT_QUOTA
            if _PRINTED_EXCEPTION.match(why_not):
                why_not = f"{_NO_JSON}, or it is too large"
            raise UnstorableError(f"its result could not be stored: {why_not}")
        with suppress(Exception):  # A user's validator may raise anything.
            return self._exact.decode(record.exact) if record.exact else self._decode(bytes(record.result))
        found = reprlib.repr(record.exact or bytes(record.result).decode(errors="replace"))
        raise UnstorableError(f"its result was stored as another type, found {found}")

    def _plain(self, result: object) -> tuple[bytes, bool]:
        """Return the result as plain JSON, and whether a reader of that JSON would get an equal value.

        The JSON is empty if the result cannot be encoded, or cannot be decoded again.
        """
        with suppress(Exception):
            plain = self._encode(result)
            msgspec.json.decode(plain, type=msgspec.Raw)  # Python's JSON allows NaN, which would corrupt the record.
            return plain, bool(self._decode(plain) == result)
        return b"", False

    def _exact_or_why_not(self, result: object) -> tuple[str, str]:
        """Return the pair (exact form, ""), or ("", reason) if the result has no exact form."""
        try:
            return self._exact.encode(result), ""
        except UnstorableError as error:
            return "", str(error)
        except Exception:  # The result contains itself, for example.
            return "", _NO_JSON


def codec_of(function: Callable[..., Any]) -> ResultCodec:
    """Return the codec for a function's results.

    Raises RejectedError if the function's return annotation names a class that JSON cannot hold.
    """
    decoder = cache(partial(_decoder_of, _return_annotation(function)))  # Lazy, because msgspec may reject the type.
    return ResultCodec(
        lambda result: msgspec.json.encode(result, enc_hook=_encode_other),
        lambda plain: decoder().decode(plain),
        ExactJson(result_classes(function)),
    )


def _decoder_of(annotation: Any) -> msgspec.json.Decoder[Any]:
    """Return a decoder for this type, without leaving msgspec's caches in the user's classes."""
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
    """Return the function's return annotation, even if its other annotations cannot be resolved."""
    try:
        annotations = get_annotations(function, format=Format.FORWARDREF)
        only_return = SimpleNamespace(__annotations__={"return": annotations["return"]})
        return get_type_hints(only_return, getattr(inspect.unwrap(function), "__globals__", {}))["return"]
    except AttributeError, KeyError, NameError, SyntaxError, TypeError:
        # The function has no annotation, or the annotation names what only a type checker imports.
        return Any


def _types_in(annotation: Any, *, with_defaults: bool = False) -> list[Any]:
    """Return msgspec's type info for an annotation and for all types nested in it.

    Fields with a default are included only if `with_defaults` is set, because a result need not contain their types.
    """
    try:
        parts: list[Any] = [type_info(annotation)]
    except NameError, TypeError:  # Plain JSON cannot tell the members of some unions apart.
        return [part for argument in get_args(annotation) for part in _types_in(argument, with_defaults=with_defaults)]
    for part in parts:  # The list grows during the loop.
        if isinstance(part, Field) and not part.required and not with_defaults:
            continue
        for inner in _inside(part):
            if all(inner is not known for known in parts):  # A type may contain itself.
                parts.append(inner)
    return parts


def _inside(part: Any) -> tuple[Any, ...]:
    """Return the children of a msgspec type info, which is a Struct that may contain tuples of other type infos."""
    if isinstance(part, msgspec.Struct):
        return astuple(part)
    return part if isinstance(part, tuple) else ()


def _may_be_stored(kind: type) -> bool:
    """Return whether values of this class might be storable, although msgspec does not support the class.

    This is true for pydantic models, dicts and paths, and for general classes such as `object` and `Iterable`.
    """
    with suppress(TypeError):  # issubclass() rejects most protocols, which are then assumed to be storable.
        # A class is general if one that can be stored is a subclass of it.
        is_general = any(issubclass(stored, kind) for stored in (*COLLECTIONS, dict, str, int, float, PurePath))
        return is_general or is_model(kind) or issubclass(kind, dict | PurePath)
    return True


def _encode_other(value: Any) -> Any:
    """Convert a pydantic model or a path, which msgspec does not support, to JSON-compatible data."""
    if is_model(type(value)):
        return value.model_dump(mode="json", by_alias=True, round_trip=True, warnings=False)
    if isinstance(value, PurePath):
        return str(value)
    raise NotImplementedError


def _decode_other(kind: Any, plain: Any) -> Any:
    """Convert plain JSON to a class that msgspec does not support. The inverse of _encode_other()."""
    if is_model(kind):
        return kind.model_validate_json(msgspec.json.encode(plain))
    return kind(plain) if isinstance(kind, type) and issubclass(kind, PurePath) else plain
