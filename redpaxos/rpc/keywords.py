"""Suggest the correct keyword when a keyword argument is misspelled or comes from another library."""

import inspect
from collections.abc import Callable, Sequence
from functools import wraps
from typing import Any, TypeVar, cast

from redpaxos.rpc.arguments import WrongTypeError

F = TypeVar("F", bound=Callable[..., Any])

_LIFETIMES = ("ttl", "ex", "px", "expire", "expires", "lease", "lease_time", "auto_release_time", "visibility_timeout")
# For each valid keyword: the keywords that users may write instead, and the advice to give.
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
    """Make a function reject unknown keywords with advice. `options` lists the keywords that its `**` accepts."""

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
    """Hide `**unknown` from a function's signature, so that a mock with `autospec` also rejects a wrong keyword."""
    signature = inspect.signature(function)
    *named, _ = signature.parameters.values()
    vars(function)["__signature__"] = signature.replace(parameters=named)
    return function


def unknown_keyword(function: Callable[..., object], keyword: str, options: Sequence[str] = ()) -> WrongTypeError:
    """Return the error for a keyword that the function does not accept.

    A function that acquires a resource takes `**unknown` and calls unknown_keyword() directly. Such a function cannot
    use a decorator, because a signal handler could raise in the decorator's wrapper after the acquisition, and nothing
    would then undo the acquisition.
    """
    known = [name for name in (*_keywords_of(function), *options) if name != "self"]
    problem = f"{function.__name__}() got an unexpected keyword argument {keyword!r}"
    return WrongTypeError(f"{problem}: {_advice(keyword, known)}")


def _keywords_of(function: Callable[..., object]) -> list[str]:
    return [each.name for each in inspect.signature(function).parameters.values() if each.kind is not each.VAR_KEYWORD]


def _advice(keyword: str, known: list[str]) -> str:
    from difflib import get_close_matches  # Imported lazily, because only this error path needs it.

    if choices := [text for name, (others, text) in _REPLACEMENTS.items() if name in known and keyword in others]:
        if keyword == "timeout" and "wait" not in known:
            choices.append("timeout= in the call that waits")
        return f"write {', or '.join(choices)}"
    if keyword in _EXPLANATIONS:
        return _EXPLANATIONS[keyword]
    guess = "".join(f"did you mean {name}=? " for name in get_close_matches(keyword, known, n=1))
    return f"{guess}{'It' if guess else 'it'} takes {', '.join(known)}"
