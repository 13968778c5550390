"""Answer a keyword argument that is misspelled, or comes from another library, with what to write instead."""

import inspect
from collections.abc import Callable, Sequence
from functools import wraps
from typing import Any, TypeVar, cast

from redpaxos.rpc.arguments import WrongTypeError

F = TypeVar("F", bound=Callable[..., Any])

_LIFETIMES = ("ttl", "ex", "px", "expire", "expires", "lease", "lease_time", "auto_release_time", "visibility_timeout")
# For a keyword that a function has: the keywords that may stand for it, and what to write.
_REPLACEMENTS = {
    "keep": (("ex", "expire", "expires"), "keep= for how long the result is kept"),
    "ttl": (("timeout", *_LIFETIMES), "ttl= for how long it stays held after its holder dies"),
    "wait": (("timeout", "acquire_timeout", "blocking_timeout", "block", "blocking"), "wait= for how long to wait"),
    "holder": (("id", "identifier", "owner", "token"), "holder= for the name that others see"),
    "permits": (("value", "limit", "max_leases"), "permits= for the number of holders"),
}
# For a keyword that has no replacement in the same function.
_EXPLANATIONS = {
    **dict.fromkeys(_LIFETIMES, "pass ttl= to the client method that creates this object"),
    **dict.fromkeys(("block", "blocking", "wait"), "pass timeout= to the call that waits; with 0 it does not wait"),
    "sleep": "leave it out, because waiters do not poll",
    "thread_local": "leave it out, because each caller has its own token",
    "auto_renewal": "leave it out, because the client always renews what it holds",
    "token": "leave it out, because the cluster chooses the token",
}


def checks_keywords(*options: str) -> Callable[[F], F]:
    """Make a function raise an error with advice for an unknown keyword. `options` are those that its `**` takes."""

    def decorate(function: F) -> F:
        known = [*_keywords_of(function), *options]

        @wraps(function)
        def call(*args: Any, **kwargs: Any) -> Any:
            for keyword in kwargs:
                if keyword not in known:
                    raise unknown_keyword(function, keyword, options)
            return function(*args, **kwargs)

        return cast(F, call)

    return decorate


def hides_unknown(function: F) -> F:
    """Leave `**unknown` out of a function's signature, so that a mock with `autospec` refuses a wrong keyword too."""
    signature = inspect.signature(function)
    *named, _ = signature.parameters.values()
    vars(function)["__signature__"] = signature.replace(parameters=named)
    return function


def unknown_keyword(function: Callable[..., object], keyword: str, options: Sequence[str] = ()) -> WrongTypeError:
    """Return the error for a keyword that the function does not take.

    A function that acquires something takes `**unknown` and calls this itself. In a wrapper, an exception from a
    signal handler could come after the acquisition, where nothing would undo it.
    """
    known = [name for name in (*_keywords_of(function), *options) if name != "self"]
    problem = f"{function.__name__}() got an unexpected keyword argument {keyword!r}"
    return WrongTypeError(f"{problem}: {_advice(keyword, known)}")


def _keywords_of(function: Callable[..., object]) -> list[str]:
    return [each.name for each in inspect.signature(function).parameters.values() if each.kind is not each.VAR_KEYWORD]


def _advice(keyword: str, known: list[str]) -> str:
    from difflib import get_close_matches  # Only a mistake pays for this import.

    if choices := [text for name, (others, text) in _REPLACEMENTS.items() if name in known and keyword in others]:
        if keyword == "timeout" and "wait" not in known:
            choices.append("timeout= in the call that waits")
        return f"write {', or '.join(choices)}"
    if keyword in _EXPLANATIONS:
        return _EXPLANATIONS[keyword]
    guess = "".join(f"did you mean {name}=? " for name in get_close_matches(keyword, known, n=1))
    return f"{guess}{'It' if guess else 'it'} takes {', '.join(known)}"
